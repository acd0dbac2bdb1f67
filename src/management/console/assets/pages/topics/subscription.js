// The page of one subscription of an SNS topic.

import { path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { count, counted, date, duration } from '../../format.js'
import { parseJson } from '../../json.js'
import { need, needOnTopic } from '../../permissions.js'
import { badge } from '../../ui/badge.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { card, emptyState, notice, properties, slot, stats } from '../../ui/card.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { objectPage } from '../../ui/object-page.js'
import { userName } from '../../user.js'
import { sentence } from './filter-test.js'
import { deadLetterQueue, deleteSubscription, editSubscription, endpointOf, protocolName, requestConfirmation,
  startReplay, stopReplay } from './subscription-form.js'
import { subscriptionStatus } from './subscriptions.js'
import { indented } from './topic-form.js'

/** The broker deletes a subscription that has been inactive for this long. */
const INACTIVE_MS = 2 * 86_400_000

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function subscription({ names: [vhost, topic, id] }) {
  const back = `${link('topics', vhost, topic)}?tab=subscriptions`
  const endpoint = el('span')

  /** @param {() => Api.TopicSubscriptionDetails} current */
  function build(current) {
    const [notices, totals, details, filter, retries] = [slot(), stats(), properties(), slot(), properties()]

    async function refresh() {
      const now = current()
      const { FilterPolicy: policy } = now.attributes
      setText(endpoint, ` to ${endpointOf(now)}`)
      notices.update(...problems(now))
      totals.update(headlines(now))
      details.update(detailsOf(now))
      filter.update(policy ? codeBlock(indented(policy), 'filter policy')
        : emptyState({ title: 'No filter policy', text: 'The subscription receives all messages of the topic.' }))
      if (now.effective_delivery_policy) retries.update(retriesOf(parseJson(now.effective_delivery_policy)))
    }
    return { refresh, content: [notices.node, totals.node, card({ title: 'Details' }, details.node),
      current().effective_delivery_policy !== null && card({ title: 'Effective delivery policy' }, retries.node),
      card({ title: 'Filter policy' }, filter.node)] }
  }

  return {
    title: 'Subscription',
    description: el('span', {}, 'Delivers from ', el('a', { href: back }, topic), endpoint),
    ...objectPage({
      what: 'Subscription', path: path`topics/${vhost}/${topic}/subscriptions/${id}`, back: ['View topic', back], build,
      badges: (/** @type {Api.TopicSubscriptionDetails} */ now) => [badge(protocolName(now.protocol)), subscriptionStatus(now)],
      actions: (current) => [
        button('Delete', () => deleteSubscription(current(), back), { kind: 'danger', icon: 'trash',
          needs: () => [needToChange(current())] }),
        ...topic.endsWith('.fifo') ? [button('Replay', () => startReplay(current()), { icon: 'refresh',
          needs: () => [needToChange(current()), needOnTopic('read', { vhost, name: topic })] })] : [],
        button('Edit', () => editSubscription(current()), { kind: 'primary', icon: 'edit',
          needs: () => [needToChange(current())] }),
      ],
    }),
  }
}

/** @param {Api.TopicSubscriptionDetails} now */
function problems(now) {
  const { state, blocked, last_error: error } = now
  const end = date(now.state_since + INACTIVE_MS)
  const fate = now.attributes.RedrivePolicy ? 'Messages that cannot be delivered go to the dead-letter queue.'
    : 'Messages that cannot be delivered are parked, because there is no dead-letter queue.'
  return [
    state === 'pending' && notice('warning', el('b', {}, 'Pending confirmation'),
      el('p', {}, 'The endpoint receives no messages until it opens the link in the confirmation request. ',
        `Otherwise the subscription is deleted on ${end}.`),
      actions(button('Resend confirmation request', () => requestConfirmation(now), { needs: [needToChange(now)] }))),
    state === 'unsubscribed' && notice('info', el('b', {}, 'The endpoint has unsubscribed'),
      el('p', {}, `It can restore the subscription with its link until ${end}.`)),
    replayNotice(now),
    now.parked > 0 && now.parking_queue !== null && notice('warning', el('b', {}, counted(now.parked, 'parked message')),
      el('p', {}, 'Each has the reason why it could not be delivered. Fix the cause, and then redrive or delete them.'),
      actions(linkButton('View parked messages', `${link('queues', now.vhost, now.parking_queue)}?tab=messages`))),
    blocked !== null && notice('danger', el('b', {}, 'Deliveries are blocked'), el('p', {}, sentence(blocked)),
      el('p', { class: 'muted' }, 'The endpoint receives no messages until the cause is fixed.')),
    blocked === null && error !== null && notice('danger', el('b', {}, 'The last delivery attempt failed'),
      el('p', {}, sentence(error.replace(' (dead-letter queue: none is set)', ''))),
      state === 'confirmed' && el('p', { class: 'muted' }, fate)),
  ]
}

/** Users can change their own subscriptions, and all of a topic that they may configure. @param {Api.TopicSubscriptionDetails} now */
const needToChange = ({ vhost, topic, user }) => user !== userName() && need('configure_exchange', { vhost, name: topic })

/** @param {Api.TopicSubscriptionDetails} now */
function replayNotice(now) {
  const stop = (/** @type {string} */ label) => actions(button(label, () => stopReplay(now), { needs: [needToChange(now)] }))
  if (now.replay_status === 'Pending' || now.replay_status === 'In progress') {
    return notice('info', el('b', {}, 'Replaying archived messages'),
      el('p', {}, now.paused ? 'The subscription stays paused afterwards.' : 'New messages follow them.'),
      stop('Stop replay'))
  }
  return Boolean(now.paused) && notice('warning', el('b', {}, 'The subscription is paused'),
    el('p', {}, 'Its replay has an end, so it receives no new messages.'), stop('Resume'))
}

/** @param {Api.TopicSubscriptionDetails} now @returns {import('../../ui/card.js').Stat[]} */
const headlines = ({ direct, waiting, delivered, failed_attempts: failed, dead_lettered: dead, parked, dropped }) => [
  { label: 'Backlog', value: count(waiting ?? 0) },
  direct ? { label: 'Delivered', value: '–', note: 'Counted by the queue' }
    : { label: 'Delivered', value: count(delivered) },
  { label: 'Failed attempts', value: count(failed), tone: failed > 0 && 'warning' },
  { label: 'Dead-lettered', value: count(dead), tone: dead > 0 && 'warning' },
  { label: 'Parked', value: count(parked), tone: parked > 0 && 'warning' },
  { label: 'Dropped', value: count(dropped), tone: dropped > 0 && 'danger' },
]

/** @param {Api.TopicSubscriptionDetails} now @returns {import('../../ui/card.js').Property[]} */
function detailsOf(now) {
  const { vhost, queue, attributes } = now
  const queueLink = (/** @type {string} */ name) => el('a', { href: link('queues', vhost, name) }, name)
  const dead = deadLetterQueue(now)
  return [
    ['ARN', copyable(now.arn, 'ARN')],
    ['Endpoint', copyable(now.endpoint, 'endpoint')],
    queue !== null && ['Queue', queueLink(queue)],
    ['Delivery', now.direct ? 'Directly to the queue' : 'Through an outbox, with retries'],
    ['Raw message delivery', attributes.RawMessageDelivery ? 'Enabled' : 'Disabled'],
    ['Dead-letter queue', dead && !dead.startsWith('arn:') ? queueLink(dead) : dead],
    Boolean(attributes.FilterPolicy) &&
      ['Filter policy scope', attributes.FilterPolicyScope ? 'Message body' : 'Message attributes'],
    Boolean(now.replay_status) && ['Replay status', now.replay_status],
    Boolean(attributes.ReplayPolicy) && ['Replay policy', el('code', {}, attributes.ReplayPolicy)],
    Boolean(attributes.SubscriptionRoleArn) && ['Subscription role', attributes.SubscriptionRoleArn],
    ['Subscribed by', now.user],
  ]
}

/** @param {any} policy an effective delivery policy @returns {import('../../ui/card.js').Property[]} */
function retriesOf({ healthyRetryPolicy: retry, throttlePolicy: throttle, requestPolicy: request }) {
  const [min, max] = [retry.minDelayTarget, retry.maxDelayTarget].map(duration)
  return [
    ['Retries', count(retry.numRetries)],
    ['Retry delay', min === max ? min : `${min} to ${max}, ${retry.backoffFunction}`],
    retry.numNoDelayRetries > 0 && ['Retries without delay', count(retry.numNoDelayRetries)],
    retry.numMinDelayRetries > 0 && ['Retries at minimum delay', count(retry.numMinDelayRetries)],
    retry.numMaxDelayRetries > 0 && ['Retries at maximum delay', count(retry.numMaxDelayRetries)],
    ['Maximum delivery rate', throttle?.maxReceivesPerSecond ? `${count(throttle.maxReceivesPerSecond)}/s` : 'Unlimited'],
    ['Content type', request?.headerContentType],
  ]
}
