// The keys of a policy's definition: their labels, and their values in human units.

import { bytes, count, duration, plain } from '../../format.js'
import { isLarge } from '../../json.js'

/**
 * @typedef {object} Key
 * @property {string} name
 * @property {string} label
 * @property {'count' | 'bytes' | 'time' | 'age' | 'fraction' | 'text' | 'exchange' | 'flag' | 'targets' |
 *   Record<string, string>} type an object is a choice: values with their labels
 * @property {string} [hint]
 * @property {string} [component] of the parameters whose names are suggested for a text
 * @property {number} [min]
 * @property {boolean} [isForOperators]
 * @property {string} [only] the one of its group's scopes that it is for
 */

/** @typedef {{ title: string, scopes: ('queues' | 'streams' | 'exchanges' | 'topics')[], keys: Key[] }} Group */
/** @typedef {{ queue?: string, topic?: string, selector?: string }} Target */

/** @type {Group[]} */
export const GROUPS = [
  { title: 'Limits and expiry', scopes: ['queues', 'streams'], keys: [
    { name: 'max-length', label: 'Maximum length', type: 'count', hint: 'In messages.', isForOperators: true, only: 'queues' },
    { name: 'max-length-bytes', label: 'Maximum size', type: 'bytes', hint: 'Of all message bodies.',
      isForOperators: true },
    { name: 'max-age', label: 'Maximum age', type: 'age', hint: 'Of the messages in a stream.', only: 'streams' },
    { name: 'overflow', label: 'Overflow', isForOperators: true, only: 'queues', type: { 'drop-head': 'Drop oldest',
      'reject-publish': 'Reject new', 'reject-publish-dlx': 'Reject and dead-letter new' } },
    { name: 'transient-messages', label: 'Transient messages', only: 'queues', type: { auto: 'Store when needed',
      store: 'Always store', memory: 'Keep in memory' }, hint: 'For durable classic queues.' },
    { name: 'message-ttl', label: 'Message TTL', type: 'time', isForOperators: true, only: 'queues' },
    { name: 'expires', label: 'Queue TTL', type: 'time', isForOperators: true, only: 'queues',
      hint: 'An unused queue is deleted with its messages.' },
    { name: 'expires-when-empty', label: 'Empty queue TTL', type: 'time', only: 'queues',
      hint: 'An unused, empty queue is deleted.' },
  ] },
  { title: 'Stream storage', scopes: ['streams'], keys: [
    { name: 'stream-max-segment-size-bytes', label: 'Maximum segment size', type: 'bytes' },
    { name: 'stream-filter-size-bytes', label: 'Bloom filter size', type: 'count', hint: 'In bytes, from 16 to 255.' },
  ] },
  { title: 'Dead-lettering', scopes: ['queues'], keys: [
    { name: 'dead-letter-exchange', label: 'Dead-letter exchange', type: 'exchange',
      hint: 'amq.default is the default exchange.' },
    { name: 'dead-letter-routing-key', label: 'Dead-letter routing key', type: 'text',
      hint: 'By default, the message’s own.' },
    { name: 'dead-letter-queue', label: 'Dead-letter queue', type: 'text',
      hint: 'Such as DLQ.{queue}. Created on demand.' },
    { name: 'expiry-queue', label: 'Expiry queue', type: 'text', hint: 'Receives expired messages.' },
    { name: 'dead-letter-expired', label: 'Dead-letter expired messages', type: 'flag' },
    { name: 'dead-letter-non-persistent', label: 'Dead-letter non-persistent messages', type: 'flag' },
    { name: 'undeliverable', label: 'Undeliverable messages', isForOperators: true, only: 'queues',
      type: { park: 'Park', discard: 'Discard' }, hint: 'Those that reach the default delivery limit, or no dead-letter queue.' },
  ] },
  { title: 'Redelivery', scopes: ['queues'], keys: [
    { name: 'delivery-limit', label: 'Delivery limit', type: 'count', min: -1, isForOperators: true,
      hint: 'Retries of a failed delivery; -1 for no limit. For classic queues, apply the policy to that type.' },
    { name: 'consumer-timeout', label: 'Consumer timeout', type: 'time', isForOperators: true },
    { name: 'consumer-disconnected-timeout', label: 'Disconnected consumer timeout', type: 'time' },
    { name: 'delayed-retry-type', label: 'Delayed retry', isForOperators: true,
      type: { failed: 'Failed messages', returned: 'Returned messages', all: 'All messages', disabled: 'Disabled' } },
    { name: 'delayed-retry-poison', label: 'Retry JMS poison messages', type: 'flag' },
    { name: 'delayed-retry-min', label: 'Minimum retry delay', type: 'time', isForOperators: true },
    { name: 'delayed-retry-max', label: 'Maximum retry delay', type: 'time', isForOperators: true },
    { name: 'delayed-retry-multiplier', label: 'Backoff multiplier', type: 'fraction' },
  ] },
  { title: 'Order and rate', scopes: ['queues'], keys: [
    { name: 'order-by-header', label: 'Order by header', type: 'text',
      hint: 'Messages with the same value are delivered one at a time.' },
    { name: 'order-by-routing-key', label: 'Order by routing key', type: 'flag' },
    { name: 'delivery-rate', label: 'Delivery rate', type: 'fraction', hint: 'Messages per second, for all consumers together.' },
    { name: 'delivery-burst', label: 'Delivery burst', type: 'count', min: 1, hint: 'By default, a tenth of the rate.' },
  ] },
  { title: 'Deduplication', scopes: ['queues', 'exchanges'], keys: [
    { name: 'x-message-deduplication', label: 'Deduplicate queued messages', type: 'flag', only: 'queues',
      hint: 'Compares the header x-deduplication-header.' },
    { name: 'x-cache-size', label: 'Deduplication cache size', type: 'count', min: 1, hint: 'In keys.' },
    { name: 'x-cache-ttl', label: 'Deduplication cache TTL', type: 'time' },
  ] },
  { title: 'Unroutable messages', scopes: ['exchanges'], keys: [
    { name: 'alternate-exchange', label: 'Alternate exchange', type: 'exchange',
      hint: 'Receives the messages that match no binding.' },
  ] },
  { title: 'Forwarding', scopes: ['queues', 'topics'], keys: [
    { name: 'forward-to', label: 'Forward to', type: 'targets',
      hint: 'One per line, such as queue://audit or topic://orders.big WHERE total > 1000' },
    { name: 'forward-mode', label: 'Forward mode', type: { copy: 'Copy', divert: 'Divert', only: 'Forward only' },
      hint: 'The source keeps all messages (copy), those that no target takes (divert), or none.' },
  ] },
  { title: 'Federation', scopes: ['queues', 'exchanges'], keys: [
    { name: 'federation-upstream', label: 'Federation upstream', type: 'text', component: 'federation-upstream',
      hint: 'Set only one of the three.' },
    { name: 'federation-upstream-set', label: 'Federation upstream set', type: 'text', component: 'federation-upstream-set',
      hint: 'The built-in set “all” has every upstream.' },
    { name: 'federation-upstream-pattern', label: 'Federation upstream pattern', type: 'text',
      hint: 'A regular expression for the names of upstreams.' },
  ] },
  { title: 'JMS', scopes: ['queues'], keys: [
    { name: 'last-value-key', label: 'Last-value key', type: 'text', hint: 'A header, such as _AMQ_LVQ_NAME.' },
    { name: 'virtual-topic-prefix', label: 'Virtual topic prefix', type: 'text', hint: 'Such as Consumer.*.' },
    { name: 'virtual-topic-selector-aware', label: 'Selector-aware virtual topic', type: 'flag',
      hint: 'Queues get only what a connected consumer selects.' },
    { name: 'prioritized-messages', label: 'Prioritized messages', type: 'flag' },
    { name: 'expiry-scan-period', label: 'Expiry scan period', type: 'time',
      hint: 'Expires messages behind the head of the queue.' },
  ] },
  { title: 'Consumers', scopes: ['queues', 'topics'], keys: [
    { name: 'consumer-prefetch', label: 'Consumer prefetch', type: 'count',
      hint: 'Replaces the default of OpenWire and STOMP clients.' },
    { name: 'durable-prefetch', label: 'Durable subscriber prefetch', type: 'count', only: 'topics' },
    { name: 'prefetch-extension', label: 'Prefetch extension', type: 'flag' },
    { name: 'exclusive-consumers', label: 'Exclusive consumers', type: 'flag', only: 'queues' },
    { name: 'pending-message-limit', label: 'Pending message limit', type: 'count', only: 'topics',
      hint: 'A slow non-durable subscriber loses its oldest messages.' },
  ] },
]

const KEYS = new Map(GROUPS.flatMap(({ keys }) => keys.map((key) => [key.name, key])))

/** A time, exactly: `duration` alone would round. @param {number} ms */
export function milliseconds(ms) {
  if (isLarge(ms) || ms % 1_000 !== 0) return `${count(ms)} ms`
  const seconds = ms / 1_000
  const isExact = seconds < 3_600 || seconds % (seconds < 86_400 ? 60 : 3_600) === 0
  return isExact ? duration(seconds) : `${count(seconds)} s`
}

/** The units of a stream's ages, in seconds. */
const AGE_UNITS = new Map(Object.entries({ Y: 31_536_000, M: 2_592_000, D: 86_400, h: 3_600, m: 60, s: 1 }))

/** The seconds of an age such as `7D`; `null` if it is none. @param {unknown} age */
export function ageSeconds(age) {
  const [, number, unit] = /^(\d+)(.)$/.exec(String(age)) ?? []
  return Number(number) * (AGE_UNITS.get(unit) ?? NaN) || null
}

/** @param {number} seconds */
export function ageText(seconds) {
  const [unit, size] = [...AGE_UNITS].slice(2).find(([, size]) => seconds % size === 0) ?? ['s', 1]
  return `${seconds / size}${unit}`
}

/** @param {Key['type']} type @param {any} value @returns {string} */
function inWords(type, value) {
  if (typeof type === 'object') return type[value] ?? plain(value)
  switch (type) {
    case 'count': return value < 0 ? 'Unlimited' : count(value)
    case 'bytes': return bytes(value)
    case 'time': return milliseconds(value)
    case 'age': return ageSeconds(value) ? milliseconds(Number(ageSeconds(value)) * 1_000) : plain(value)
    case 'flag': return value ? 'Yes' : 'No'
    case 'exchange': return value || 'Default exchange'
    case 'targets': return value.map((/** @type {Target} */ { queue, topic }) => queue ?? topic).join(', ')
    default: return plain(value)
  }
}

/** One entry of a definition, such as "Message TTL: 1 d". @param {string} name @param {unknown} value */
export function describe(name, value) {
  const key = KEYS.get(name)
  return key ? `${key.label}: ${inWords(key.type, value)}` : `${name}: ${plain(value)}`
}
