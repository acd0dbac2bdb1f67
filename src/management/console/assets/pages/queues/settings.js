// The tabs for a queue's settings with their origin, its access policy, and its tags.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { bytes, count, duration, plain } from '../../format.js'
import { isLarge, typeOf } from '../../json.js'
import { need } from '../../permissions.js'
import { badge, badges } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState, slot } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { table } from '../../ui/table.js'
import { OVERFLOWS } from './amqp-fields.js'
import { indentedJson } from './body.js'
import { editAccessPolicy, editTags } from './form.js'
import { documentOf, nameInArn } from './model.js'

/** @typedef {import('./queue.js').Context} Context */
/** @typedef {import('../../ui/tabs.js').View} View */
/** @typedef {{ key: string, label: string, text: string, origin: string, isOverridden?: boolean }} Setting */

const seconds = (/** @type {any} */ n) => duration(Number(n))
const milliseconds = (/** @type {any} */ n) => isLarge(n) || (n < 60_000 && n % 1_000) ? `${count(n)} ms` : duration(n / 1_000)
const onOff = (/** @type {any} */ value) => String(value) === 'true' ? 'Enabled' : 'Disabled'
const capital = (/** @type {any} */ text) => plain(text).replace(/^./, (letter) => letter.toUpperCase())

/** @type {Record<string, [label: string, format: (value: any) => string]>} */
const ATTRIBUTES = {
  VisibilityTimeout: ['Visibility timeout', seconds],
  MessageRetentionPeriod: ['Message retention period', seconds],
  DelaySeconds: ['Delivery delay', seconds],
  MaximumMessageSize: ['Maximum message size', (n) => bytes(Number(n))],
  ReceiveMessageWaitTimeSeconds: ['Receive wait time', seconds],
  ContentBasedDeduplication: ['Content-based deduplication', onOff],
  DeduplicationScope: ['Deduplication scope', (scope) => scope === 'queue' ? 'Queue' : 'Message group'],
  FifoThroughputLimit: ['FIFO throughput limit', (limit) => limit === 'perQueue' ? 'Per queue' : 'Per message group'],
  KmsMasterKeyId: ['Requested KMS key (not used)', plain],
}

/** By their keys in policies; arguments have `x-` before them. @type {typeof ATTRIBUTES} */
const ARGUMENTS = {
  'queue-type': ['Queue type', capital],
  'message-ttl': ['Message TTL', milliseconds],
  expires: ['Delete when unused for', milliseconds],
  'expires-when-empty': ['Delete when empty and unused for', milliseconds],
  'expiry-scan-period': ['Expiry scan period', milliseconds],
  'max-length': ['Maximum length', count],
  'max-length-bytes': ['Maximum size', bytes],
  overflow: ['Overflow', (name) => new Map(OVERFLOWS).get(name) ?? name],
  'transient-messages': ['Transient messages', String],
  'max-priority': ['Maximum priority', count],
  'delivery-limit': ['Delivery limit', (n) => n < 0 ? 'Unlimited' : count(n)],
  undeliverable: ['Undeliverable messages', String],
  'consumer-timeout': ['Consumer timeout', milliseconds],
  'consumer-disconnected-timeout': ['Disconnected consumer timeout', milliseconds],
  'single-active-consumer': ['Single active consumer', onOff],
  'dead-letter-exchange': ['Dead-letter exchange', (name) => name || 'Default exchange'],
  'dead-letter-routing-key': ['Dead-letter routing key', plain],
  'dead-letter-queue': ['Dead-letter queue', plain],
  'delayed-retry-min': ['Minimum retry delay', milliseconds],
  'delayed-retry-max': ['Maximum retry delay', milliseconds],
}

/** What a redrive policy replaces. */
const REDRIVEN = ['dead-letter-exchange', 'dead-letter-routing-key', 'delivery-limit']

/** @param {Context} context @returns {View} */
export function settingsTab({ latest }) {
  /** @param {string} caption @param {string} description @param {string} empty */
  const settings = (caption, description, empty) => table({
    caption, description, empty, key: (/** @type {Setting} */ s) => `${s.origin} ${s.key}`,
    columns: [
      { label: 'Setting', text: (s) => s.label, note: (s) => s.key === s.label ? '' : s.key },
      { label: 'Value', content: (s) => badges(el('span', { class: 'cell' }, s.text), s.isOverridden && badge('Overridden', 'warning')) },
      { label: 'Origin', text: (s) => s.origin },
    ],
  })
  const sqs = settings('SQS attributes', 'Delay, retention, size and redrive also apply to other protocols.',
    'This queue has no SQS attributes')
  const amqp = settings('Arguments and policies', 'Where several set a limit, the lowest applies.',
    'No argument or policy applies to this queue')

  async function refresh() {
    sqs.update(attributesOf(latest()))
    amqp.update(await argumentsOf(latest()))
  }
  return { content: [el('div', { class: 'stack queue-settings' }, sqs.node, amqp.node)], refresh }
}

/** @param {Api.QueueDetails} queue @returns {Setting[]} */
function attributesOf(queue) {
  if (!queue.sqs) return []
  const { attributes } = queue.sqs
  const origin = (/** @type {string} */ stored) => queue.attributes?.[stored] === undefined ? 'Default' : 'Queue'
  const all = Object.entries(ATTRIBUTES).flatMap(([key, [label, format]]) => {
    const value = attributes[key]
    if (key !== 'MessageRetentionPeriod') return value === undefined ? [] : [{ key, label, text: format(value), origin: origin(key) }]
    return [{ key, label, text: value === undefined ? 'Unlimited' : format(value), origin: origin('retention_ms') }]
  })
  const redrive = queue.attributes?.dead_letter_queue && documentOf(queue, 'RedrivePolicy')
  if (redrive) {
    all.push({ key: 'deadLetterTargetArn', label: 'Dead-letter queue', text: nameInArn(redrive.deadLetterTargetArn), origin: 'Queue' },
      { key: 'maxReceiveCount', label: 'Maximum receives', text: count(redrive.maxReceiveCount), origin: 'Queue' })
  }
  const allow = documentOf(queue, 'RedriveAllowPolicy')
  const sources = allow?.sourceQueueArns?.map(nameInArn).join(', ') ?? (allow?.redrivePermission === 'denyAll' ? 'No queues' : 'All queues')
  return [...all, { key: 'RedriveAllowPolicy', label: 'Accepts dead letters from', text: sources, origin: origin('RedriveAllowPolicy') }]
}

/** @param {Api.QueueDetails} queue @returns {Promise<Setting[]>} */
async function argumentsOf(queue) {
  /** @param {string} kind @param {string | null} name @returns {Promise<Record<string, unknown>>} */
  const definition = async (kind, name) => name === null ? {}
    : (await /** @type {Promise<Api.Policy>} */ (get(`${kind}/${path`${queue.vhost}/${name}`}`))
      .catch(() => null))?.definition ?? {}
  /** @type {[string, Record<string, unknown>][]} in order of precedence */
  const origins = [['Declaration', queue.arguments],
    [`Operator policy ${queue.operator_policy}`, await definition('operator-policies', queue.operator_policy)],
    [`Policy ${queue.policy}`, await definition('policies', queue.policy)]]
  const all = origins.flatMap(([origin, entries]) => Object.entries(entries).map(
    ([key, value]) => ({ key, name: key.replace(/^x-/, ''), value, origin })))
  return all.map((one) => {
    const [label, format] = Object.hasOwn(ARGUMENTS, one.name) ? ARGUMENTS[one.name] : [one.key, plain]
    const isRedriven = Boolean(queue.attributes?.dead_letter_queue) && REDRIVEN.includes(one.name)
    const winner = prevailing(queue, all.filter(({ name }) => name === one.name))
    return { key: one.key, label, text: format(one.value), origin: one.origin, isOverridden: isRedriven || winner !== one }
  }).sort((a, b) => a.label.localeCompare(b.label))
}

/**
 * The value of one setting that is in effect, by the broker's rules.
 * @template {{ name: string, value: unknown, origin: string }} Given
 * @param {Api.QueueDetails} queue
 * @param {Given[]} all in order of precedence
 */
function prevailing(queue, all) {
  const { name, value } = all[0]
  if (name === 'overflow' && queue.type === 'quorum') return all.find(({ origin }) => origin !== 'Declaration') ?? all[0]
  if (typeOf(value) !== 'number' || /^(consumer-timeout|delayed-retry)/.test(name)) return all[0]
  const limit = (/** @type {Given} */ one) => Number(one.value) < 0 ? Infinity : Number(one.value)
  return all.reduce((best, next) => limit(next) < limit(best) ? next : best)
}

/** @param {Context} context @param {(queue: Api.QueueDetails) => void} edit */
const editing = ({ latest }, edit) => () => {
  if (!latest().sqs) throw new Error('This queue has no settings that can be edited.')
  edit(latest())
}

/** @param {Context} context @returns {View} */
export function accessPolicyTab(context) {
  const shown = slot()
  const none = emptyState({ icon: 'shield', title: 'No access policy',
    text: 'Only the users’ own permissions and IAM policies decide who can use this queue.' })

  async function refresh() {
    const policy = context.latest().sqs?.attributes.Policy
    shown.update(policy ? codeBlock(indentedJson(policy) ?? policy, 'Access policy') : none)
  }
  return { refresh, content: [card({ title: 'Access policy', description: 'Applies to SQS requests and to deliveries from SNS.',
    actions: [button('Edit policy', editing(context, editAccessPolicy), { icon: 'edit',
      needs: [need('configure_queue', context)] })] }, shown.node)] }
}

/** @param {Context} context @returns {View} */
export function tagsTab(context) {
  const tags = table({
    caption: 'Tags', key: (/** @type {[string, string]} */ [name]) => name,
    actions: [button('Edit tags', editing(context, editTags), { icon: 'edit', needs: [need('configure_queue', context)] })],
    columns: [{ label: 'Name', text: ([name]) => name }, { label: 'Value', text: ([, value]) => value || '–' }],
    empty: emptyState({ icon: 'tag', title: 'No tags', text: 'Tags label a queue, for example with its team. IAM policies can test them.' }),
  })
  return { content: [tags.node], refresh: async () => tags.update(Object.entries(context.latest().sqs?.tags ?? {})) }
}
