// The list of subscriptions, of one topic or of all.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { count } from '../../format.js'
import { needOnTopic } from '../../permissions.js'
import { badge, badges, status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { endpointOf, protocolName } from './subscription-form.js'

/** @param {Api.TopicSubscription} subscription */
export function subscriptionStatus({ state, blocked, last_error: error, replay_status: replay, paused }) {
  if (state === 'unsubscribed') return status('Unsubscribed', 'neutral')
  if (state === 'pending') return status('Pending confirmation', 'warning')
  if (blocked || error) return status(blocked ? 'Blocked' : 'Failing', 'danger')
  if (replay === 'Pending' || replay === 'In progress') return status('Replaying', 'info')
  return paused ? status('Paused', 'warning') : status('Confirmed', 'ok')
}

/** @param {Api.TopicSubscription} subscription */
export const subscriptionOptions = ({ attributes }) => badges(attributes.FilterPolicy && badge('Filter'),
  attributes.RawMessageDelivery && badge('Raw'), attributes.RedrivePolicy && badge('DLQ'))

/** @typedef {Api.TopicSubscription & { name?: never }} Row `name` is only a sort key, for the endpoint */

/** @param {{ vhost: string, name: string, subscribe: () => void }} [topic] without one, those of all topics */
export function subscriptionList(topic) {
  return explained(serverList({
    what: 'subscriptions', sort: 'name', hasVhosts: !topic, key: (/** @type {Row} */ s) => s.arn,
    path: (vhost) => topic ? path`topics/${topic.vhost}/${topic.name}/subscriptions`
      : vhost ? path`topic-subscriptions/${vhost}` : 'topic-subscriptions',
    placeholder: topic ? 'Filter by endpoint or ID' : 'Filter by endpoint, topic or ID',
    kinds: [
      { name: 'failing', label: 'Failing', query: 'having=problem' },
      { name: 'pending', label: 'Pending', query: 'having=pending_confirmation' },
    ],
    columns: [
      { label: 'Endpoint', sort: 'name', text: endpointOf, href: (s) => link('topics', s.vhost, s.topic, s.id) },
      !topic && { label: 'Topic', sort: 'topic', isWide: true, text: (s) => s.topic,
        href: (s) => link('topics', s.vhost, s.topic), note: (s) => s.vhost === '/' ? '' : `in ${s.vhost}` },
      { label: 'Protocol', sort: 'protocol', isWide: true, text: (s) => protocolName(s.protocol) },
      { label: 'Status', sort: 'problem', content: subscriptionStatus },
      { label: 'Options', isWide: true, content: subscriptionOptions },
      { label: 'Backlog', isNumber: true, isWide: true, text: (s) => count(s.waiting ?? 0) },
      { label: 'Parked', isNumber: true, isWide: true, text: (s) => count(s.parked) },
      { label: 'Dropped', sort: 'dropped', isNumber: true, isWide: true, text: (s) => count(s.dropped) },
    ],
    empty: emptyState({ icon: 'inbox', title: 'No subscriptions yet',
      text: topic ? 'Subscribe a queue, a webhook or another endpoint to receive this topic’s messages.'
        : 'Open a topic to subscribe a queue, a webhook or another endpoint to it.',
      actions: topic ? [button('Create subscription', topic.subscribe, { icon: 'plus',
        needs: [needOnTopic('read', topic)] })] : [] }),
  }))
}
