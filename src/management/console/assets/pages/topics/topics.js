// The lists of SNS topics and of all their subscriptions.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { count } from '../../format.js'
import { need } from '../../permissions.js'
import { badge, status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { tabs } from '../../ui/tabs.js'
import { subscriptionList } from './subscriptions.js'
import { createTopic } from './topic-form.js'

/** @param {Api.TopicSummary} topic */
export const typeBadge = ({ fifo }) => fifo ? badge('FIFO', 'info') : badge('Standard')

/** @param {Api.TopicSummary} topic */
export const topicStatus = ({ subscriptions_failing: failing, subscriptions_confirmed: confirmed }) =>
  failing > 0 ? status(`${count(failing)} failing`, 'danger')
    : confirmed > 0 ? status('Active', 'ok') : status('No subscribers', 'neutral')

/** @returns {import('../../routes.js').Page} */
export function topics() {
  const { node, refresh } = tabs([
    { name: 'topics', label: 'Topics', open: topicList },
    { name: 'subscriptions', label: 'Subscriptions', open: () => subscriptionList() },
  ])
  return { title: 'SNS topics', content: [node], refresh,
    description: 'A topic delivers each message to its subscribed queues, webhooks, mailboxes and devices.',
    actions: [button('Create topic', createTopic, { kind: 'primary', icon: 'plus', needs: [need('configure_exchange')] })] }
}

function topicList() {
  return serverList({
    what: 'topics', sort: 'name', hasVhosts: true, path: (vhost) => vhost ? path`topics/${vhost}` : 'topics',
    key: (/** @type {Api.TopicSummary} */ topic) => topic.arn,
    kinds: [
      { name: 'standard', label: 'Standard', query: 'without=fifo' },
      { name: 'fifo', label: 'FIFO', query: 'having=fifo' },
      { name: 'failing', label: 'Failing', query: 'having=subscriptions_failing' },
    ],
    columns: [
      { label: 'Name', sort: 'name', text: (t) => t.name, href: (t) => link('topics', t.vhost, t.name),
        note: (t) => t.display_name ?? '' },
      { label: 'Virtual host', sort: 'vhost', isWide: true, text: (t) => t.vhost },
      { label: 'Type', sort: 'fifo', isWide: true, content: typeBadge },
      { label: 'Status', sort: 'subscriptions_failing', content: topicStatus },
      { label: 'Subscriptions', sort: 'subscriptions_confirmed', isNumber: true, isWide: true,
        text: (t) => count(t.subscriptions_confirmed) },
      { label: 'Pending confirmation', sort: 'subscriptions_pending', isNumber: true, isWide: true,
        text: (t) => count(t.subscriptions_pending) },
    ],
    empty: emptyState({ icon: 'topic', title: 'No topics yet',
      text: 'Create a topic here, or point an AWS SDK at this broker and call CreateTopic.',
      actions: [button('Create topic', createTopic, { icon: 'plus', needs: [need('configure_exchange')] })] }),
  })
}
