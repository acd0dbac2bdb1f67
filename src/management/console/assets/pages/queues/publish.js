// Publishing a message with AMQP's properties.

import { path } from '../../api.js'
import { el, field } from '../../dom.js'
import { plain } from '../../format.js'
import { ask } from '../../ui/dialog.js'
import { argumentsField, checkbox, millisecondsField, numberField, optional, picker, row } from '../../ui/form.js'

/**
 * What a new message begins with.
 * @typedef {object} Draft
 * @property {string} [exchange]
 * @property {string} [routingKey]
 * @property {string} [body]
 * @property {Api.PayloadEncoding} [encoding]
 * @property {Partial<Api.MessageProperties>} [properties]
 * @property {HTMLElement | false} [warning]
 */

/** Headers that record a message's deliveries. They are not true of a new one with the same body. */
export const BROKER_HEADERS = /^x-(death|first-death-.*|last-death-.*|delivery-count|acquired-count)$/

export const TEXTS = { content_type: 'Content type', type: 'Subject (type)', message_id: 'Message ID',
  correlation_id: 'Correlation ID', reply_to: 'Reply to' }

/** @param {Draft} [draft] */
export function bodyField({ body = '', encoding } = {}) {
  const input = el('textarea', { rows: 6, spellcheck: 'false', class: 'code' }, body)
  // Browsers change line ends, whatever the message has.
  const untouched = input.value
  return { node: field(encoding === 'base64' ? 'Body, in Base64' : 'Body', input), input,
    value: () => input.value === untouched ? body : input.value }
}

/**
 * @param {Partial<Api.MessageProperties>} [initial]
 * @param {{ isForStream?: boolean }} [options] streams ignore priority, TTL and persistence
 */
export function propertyFields(initial = {}, { isForStream } = {}) {
  // Another user's name would be refused, and what has expired would expire again.
  const { headers: given, user_id: _, expiration: __, ...kept } = initial
  const texts = Object.entries(TEXTS).map(([name, label]) => {
    const input = el('input', { value: name in kept ? plain(kept[/** @type {keyof typeof TEXTS} */ (name)]) : '',
      autocapitalize: 'none', spellcheck: 'false' })
    return { name, input, node: field(label, input) }
  })
  const priority = numberField('Priority', { value: kept.priority, max: 255 })
  const ttl = millisecondsField('TTL', { placeholder: 'None' })
  const persistent = checkbox('Persistent', { value: (kept.delivery_mode ?? 2) === 2, hint: 'The message survives a restart.' })
  const own = Object.entries(given ?? {}).filter(([name]) => !BROKER_HEADERS.test(name))
  const headers = argumentsField('header', Object.fromEntries(own), { keepsDecimals: true })

  function value() {
    const all = { ...kept, ...Object.fromEntries(texts.map(({ name, input }) => [name, input.value || null])),
      priority: priority.value(), expiration: ttl.value(), delivery_mode: persistent.value() ? 2 : 1, headers: headers.value() }
    return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== null))
  }
  return { value, content: [
    optional('Properties', false, row(...texts.map(({ node }) => node), ...isForStream ? [] : [priority.node, ttl.node]),
      !isForStream && persistent.node),
    optional('Headers', own.length > 0, headers.node)] }
}

/**
 * @param {string} vhost
 * @param {string} exchange
 * @param {Api.PublishMessage} body
 * @returns {import('../../ui/dialog.js').Request}
 */
export const publishRequest = (vhost, exchange, body) =>
  ({ method: 'POST', path: path`exchanges/${vhost}/${exchange || 'amq.default'}/publish`, body })

/** @param {Api.PublishOutcome[]} answers */
export const checkRouted = ([answer]) => answer?.routed === false
  ? 'The message reached no queue and was dropped: no binding matches its routing key.' : null

/**
 * The dialog that publishes to an exchange.
 * @param {string} vhost
 * @param {Draft} [draft]
 * @param {() => void} [then]
 */
export function publish(vhost, draft = {}, then) {
  const exchange = picker('Exchange', () => path`exchanges/${vhost}?without=internal`,
    { value: draft.exchange, placeholder: 'Default exchange' })
  const key = el('input', { value: draft.routingKey ?? '', autofocus: true, autocapitalize: 'none', spellcheck: 'false' })
  const [body, properties] = [bodyField(draft), propertyFields(draft.properties)]
  ask({
    title: 'Publish message', action: 'Publish', done: 'Message published.', check: checkRouted, then,
    content: [draft.warning ?? false, row(exchange.node, field('Routing key', key)), body.node, ...properties.content],
    requests: () => [publishRequest(vhost, exchange.value(), { routing_key: key.value, payload: body.value(),
      payload_encoding: draft.encoding ?? 'string', properties: properties.value() })],
  })
}
