// Dialogs that create, edit and delete a subscription of an SNS topic.

import { path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { ask } from '../../ui/dialog.js'
import { changesOf, checkbox, choice, optional, picker } from '../../ui/form.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { draftTest } from './filter-test.js'
import { documentField } from './topic-form.js'

const CONFIRMS = 'The endpoint must confirm the subscription before it receives messages.'

/** @type {Record<string, { label: string, field: string, example?: string, hint?: string }>} */
export const PROTOCOLS = {
  sqs: { label: 'SQS', field: 'Queue' },
  https: { label: 'HTTPS', field: 'URL', example: 'https://example.com/hook', hint: CONFIRMS },
  http: { label: 'HTTP', field: 'URL', example: 'http://example.com/hook', hint: CONFIRMS },
  email: { label: 'Email', field: 'Email address', example: 'ops@example.com', hint: CONFIRMS },
  'email-json': { label: 'Email (JSON)', field: 'Email address', example: 'ops@example.com', hint: CONFIRMS },
  lambda: { label: 'Lambda', field: 'Function ARN', example: 'arn:aws:lambda:us-east-1:000000000000:function:resize' },
  firehose: { label: 'Firehose', field: 'Delivery stream',
    hint: 'The name of a delivery stream with direct puts in this virtual host, or the ARN of any.' },
  sms: { label: 'SMS', field: 'Phone number', example: '+15555550123' },
  application: { label: 'Mobile push', field: 'Platform endpoint ARN' },
}

/** @param {string} protocol */
export const protocolName = (protocol) => PROTOCOLS[protocol]?.label ?? protocol

/** @param {Api.TopicSubscription} subscription */
export const endpointOf = ({ queue, endpoint }) =>
  queue ?? endpoint.replace(/^arn:.*?:(endpoint\/|function:|deliverystream\/)/, '')

/**
 * The name of the dead-letter queue, or its ARN if it is in another account. Regions are not compared.
 * @param {Pick<Api.TopicSubscriptionDetails, 'attributes' | 'queue_arn_prefix'>} subscription
 * @returns {string}
 */
export function deadLetterQueue({ attributes, queue_arn_prefix: prefix }) {
  const arn = JSON.parse(attributes.RedrivePolicy ?? '{}').deadLetterTargetArn ?? ''
  const parts = arn.split(':')
  return parts[4] === prefix.split(':')[4] ? parts.slice(5).join(':') : arn
}

/** @param {string} vhost */
const queuesOf = (vhost) => () => path`queues/${vhost}?without=internal`

/**
 * The fields for a subscription's attributes. Without a topic, the filter policy cannot be tested.
 * @param {Pick<Api.TopicSubscriptionDetails, 'vhost' | 'topic' | 'attributes' | 'queue_arn_prefix'>} old
 * @param {string} initial the protocol
 */
function settings(old, initial) {
  const { vhost, topic, attributes: set, queue_arn_prefix: prefix } = old
  const raw = checkbox('Raw message delivery', { value: Boolean(set.RawMessageDelivery),
    hint: 'Deliver the message body alone, without the JSON envelope.' })
  const scope = choice('Filter policy scope', [{ name: 'MessageAttributes', label: 'Message attributes' },
    { name: 'MessageBody', label: 'Message body' }], set.FilterPolicyScope ? 'MessageBody' : 'MessageAttributes')
  const filter = documentField('Filter policy', { value: set.FilterPolicy, rows: 5, placeholder: '{"region": ["eu"]}',
    hint: 'Without one, the subscription receives all messages.' })
  const dead = picker('Dead-letter queue', queuesOf(vhost), { value: deadLetterQueue(old),
    hint: 'A name or an ARN. Without one, messages that cannot be delivered are parked.' })
  const delivery = documentField('Delivery policy', { value: set.DeliveryPolicy, rows: 5,
    placeholder: '{"healthyRetryPolicy": {"numRetries": 10}}', hint: 'It overrides the topic’s delivery policy.' })
  const retries = optional('Delivery retries', Boolean(set.DeliveryPolicy), delivery.node)

  /** @param {string} protocol */
  function setProtocol(protocol) {
    retries.hidden = !protocol.startsWith('http')
    raw.node.hidden = retries.hidden && !['sqs', 'firehose'].includes(protocol)
  }
  setProtocol(initial)
  const attributes = changesOf(() => {
    const target = dead.value()
    return {
      FilterPolicy: filter.value(), FilterPolicyScope: scope.value(),
      RawMessageDelivery: String(!raw.node.hidden && raw.value()),
      DeliveryPolicy: retries.hidden ? '' : delivery.value(),
      RedrivePolicy: target &&
        JSON.stringify({ deadLetterTargetArn: target.startsWith('arn:') ? target : prefix + target }),
    }
  })
  const draft = () => ({ policy: filter.value() || '{}', scope: scope.value() })
  return { setProtocol, attributes, content: [raw.node,
    optional('Message filtering', Boolean(set.FilterPolicy), scope.node, filter.node,
      ...topic ? [draftTest(vhost, topic, draft)] : []),
    optional('Redrive policy', Boolean(set.RedrivePolicy), dead.node), retries] }
}

/** @param {Api.TopicDetails} topic @param {() => void} then */
export function createSubscription({ vhost, name, fifo, queue_arn_prefix }, then) {
  const fields = settings({ vhost, topic: name, attributes: {}, queue_arn_prefix }, 'sqs')
  const protocol = select({ onchange: showEndpoint }, (fifo ? ['sqs'] : Object.keys(PROTOCOLS)).map(
    (key) => /** @type {[string, string]} */ ([key, protocolName(key)])))
  const queue = picker('Queue', queuesOf(vhost), { isRequired: true, placeholder: 'Select or type a queue',
    hint: 'A queue of this virtual host, or the ARN of any queue.' })
  const other = el('input', { required: true, autocapitalize: 'none', spellcheck: 'false' })
  const endpoint = el('div', {}, queue.node)

  function showEndpoint() {
    const { field: label, example = '', hint } = PROTOCOLS[protocol.value]
    other.placeholder = example
    other.removeAttribute('aria-describedby')
    fill(endpoint, protocol.value === 'sqs' ? queue.node : field(label, other, hint))
    fields.setProtocol(protocol.value)
  }
  ask({
    title: `Subscribe to ${name}`, action: 'Create subscription', done: 'Subscription created.', then,
    content: [field('Protocol', protocol), endpoint, ...fields.content],
    requests: () => [{ method: 'POST', path: path`topics/${vhost}/${name}/subscriptions`,
      body: /** @satisfies {Api.SubscribeToTopic} */ ({
        protocol: protocol.value, endpoint: protocol.value === 'sqs' ? queue.value() : other.value.trim(),
        attributes: fields.attributes(), create_only: true }) }],
  })
}

/** @param {{ vhost: string, name: string }} queue @param {string} arn of the queue @param {() => void} then */
export function subscribeQueue({ vhost, name }, arn, then) {
  const prefix = arn.slice(0, -name.length)
  const fields = settings({ vhost, topic: '', attributes: {}, queue_arn_prefix: prefix }, 'sqs')
  const topic = picker('Topic', () => path`topics/${vhost}`, { isRequired: true, placeholder: 'Select or type a topic',
    hint: 'An SNS topic of this virtual host.' })
  ask({
    title: `Subscribe ${name} to a topic`, action: 'Create subscription', done: 'Subscription created.', then,
    content: [topic.node, ...fields.content],
    requests: () => [{ method: 'POST', path: path`topics/${vhost}/${topic.value().trim()}/subscriptions`,
      body: /** @satisfies {Api.SubscribeToTopic} */ ({
        protocol: 'sqs', endpoint: arn, attributes: fields.attributes(), create_only: true }) }],
  })
}

/** @param {Api.TopicSubscription} subscription */
const pathOf = ({ vhost, topic, id }) => path`topics/${vhost}/${topic}/subscriptions/${id}`

/** @param {Api.TopicSubscriptionDetails} subscription */
export function editSubscription(subscription) {
  const { content, attributes } = settings(subscription, subscription.protocol)
  ask({
    title: `Edit the subscription of ${endpointOf(subscription)}`, action: 'Save', done: 'Subscription saved.', content,
    requests: () => [{ method: 'PUT', path: pathOf(subscription),
      body: /** @satisfies {Api.UpdateSubscription} */ ({ attributes: attributes() }) }],
  })
}

/** @param {Api.TopicSubscription} subscription of a FIFO topic */
export function startReplay(subscription) {
  const [start, end] = [el('input', { type: 'datetime-local', step: 1, required: true }),
    el('input', { type: 'datetime-local', step: 1 })]
  const point = (/** @type {HTMLInputElement} */ { value }) => value ? new Date(value).toISOString() : undefined
  const policy = () => ({ PointType: 'Timestamp', StartingPoint: point(start), EndingPoint: point(end) })
  ask({
    title: `Replay to ${endpointOf(subscription)}`, action: 'Start replay', done: 'Replay started.',
    content: [field('Start', start, 'In your time zone. It must lie within the topic’s archive.'),
      field('End', end, 'Optional. With an end, the subscription is paused: it receives no new messages.')],
    requests: () => [{ method: 'PUT', path: pathOf(subscription),
      body: /** @satisfies {Api.UpdateSubscription} */ ({ attributes: { ReplayPolicy: policy() } }) }],
  })
}

/** @param {Api.TopicSubscription} subscription */
export function stopReplay(subscription) {
  const [title, action] = subscription.paused ? ['Resume the subscription?', 'Resume'] : ['Stop the replay?', 'Stop']
  ask({
    title, action, done: 'The subscription receives new messages.',
    content: [el('p', {}, 'It will receive new messages, and no more archived ones. ',
      subscription.paused && 'To also get what it has missed, start a replay without an end instead.')],
    requests: () => [{ method: 'PUT', path: pathOf(subscription),
      body: /** @satisfies {Api.UpdateSubscription} */ ({ attributes: { ReplayPolicy: '' } }) }],
  })
}

/** @param {Api.TopicSubscription} subscription */
export function requestConfirmation(subscription) {
  ask({
    title: 'Resend the confirmation request?', action: 'Resend', done: 'Confirmation requested.',
    content: [el('p', {}, `The link will be sent to ${subscription.endpoint} again.`,
      subscription.protocol.startsWith('email') && ' An address gets at most one request per minute.')],
    requests: () => [{ method: 'POST', path: `${pathOf(subscription)}/request-confirmation` }],
  })
}

/** @param {Api.TopicSubscription} subscription @param {string} next the address to open afterwards */
export async function deleteSubscription(subscription, next) {
  const trash = await trashChoiceOf('subscription', { vhost: subscription.vhost, name: `${subscription.topic}:${subscription.id}` })
  ask({
    title: `Delete the subscription of ${endpointOf(subscription)}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, `It will receive no new messages from ${subscription.topic}. `,
      ['sqs', 'firehose'].includes(subscription.protocol) ? 'It still receives what was already published.'
        : 'Its backlog is dead-lettered, or dropped if there is no dead-letter queue.',
      subscription.parked > 0 && ' Its parked messages are deleted.'), ...trash.content],
    requests: () => [{ method: 'DELETE', path: pathOf(subscription) + trash.query() }],
    done: 'Subscription deleted.', then: () => { location.hash = next },
  })
}
