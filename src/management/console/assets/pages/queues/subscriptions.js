// The SNS subscriptions tab of a queue.

import { link } from '../../dom.js'
import { need } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { subscribeQueue } from '../topics/subscription-form.js'
import { subscriptionOptions, subscriptionStatus } from '../topics/subscriptions.js'

/**
 * @param {import('./queue.js').Context} context
 * @param {string} arn of the queue
 * @returns {import('../../ui/tabs.js').View}
 */
export function subscriptionsTab({ vhost, name }, arn) {
  const subscribe = () => button('Subscribe to a topic', () => subscribeQueue({ vhost, name }, arn, refreshNow),
    { icon: 'plus', needs: [need('read_exchange', { vhost, name: 'amq.topic' })] })
  return explained(serverList({
    path: () => `topic-subscriptions?${new URLSearchParams({ queue_arn: arn })}`,
    what: 'subscriptions', sort: 'topic', placeholder: 'Filter by topic or ID', actions: [subscribe()],
    key: (/** @type {Api.TopicSubscription} */ s) => s.arn,
    columns: [
      { label: 'Topic', sort: 'topic', text: (s) => s.topic, href: (s) => link('topics', s.vhost, s.topic),
        note: (s) => s.vhost === vhost ? '' : `in ${s.vhost}` },
      { label: 'Subscription', text: (s) => s.id, href: (s) => link('topics', s.vhost, s.topic, s.id), isWide: true },
      { label: 'Status', sort: 'problem', content: subscriptionStatus },
      { label: 'Options', isWide: true, content: subscriptionOptions },
    ],
    empty: emptyState({ icon: 'inbox', title: 'No SNS subscriptions',
      text: 'Subscribe this queue to an SNS topic to receive the topic’s messages.', actions: [subscribe()] }),
  }))
}
