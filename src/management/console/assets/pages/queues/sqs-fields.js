// The fields for a queue's SQS attributes and tags. Without a queue they are those of a new one.

import { path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { accessPolicyField } from '../../ui/access-policy.js'
import { bytesField, checkbox, numberField, pairsField, picker, row, secondsField } from '../../ui/form.js'
import { documentOf, nameInArn } from './model.js'

/**
 * @typedef {object} Group
 * @property {import('../../dom.js').Child[]} content
 * @property {() => Record<string, unknown>} changes the attributes that the user has changed; null resets one
 */

const RECEIVES = 10

/** The attribute `name` if its value is not what it was. @param {string} name @param {unknown} before @param {unknown} now */
const changed = (name, before, now) => JSON.stringify(before) === JSON.stringify(now) ? {} : { [name]: now }

/** @param {Api.QueueDetails} [queue] @returns {Group} */
export function configurationFields(queue) {
  /** @param {string} name @param {typeof secondsField} make @param {string} label @param {import('../../ui/form.js').Amount} options */
  function attribute(name, make, label, options) {
    const text = queue?.sqs?.attributes[name]
    const before = text === undefined ? null : Number(text)
    const { node, value } = make(label, { ...options, value: before })
    return { node, change: () => changed(name, before, value()) }
  }
  const all = [
    attribute('VisibilityTimeout', secondsField, 'Visibility timeout',
      { max: 43_200, placeholder: '30', hint: 'Hides a message after an SQS receive. Up to 12 hours.' }),
    attribute('MessageRetentionPeriod', secondsField, 'Message retention period',
      { min: 60, max: 1_209_600, placeholder: 'Unlimited', hint: 'Older messages are deleted. 1 minute to 14 days.' }),
    attribute('DelaySeconds', secondsField, 'Delivery delay',
      { max: 900, placeholder: '0', hint: 'Hides each new message. Up to 15 minutes.' }),
    attribute('MaximumMessageSize', bytesField, 'Maximum message size',
      { min: 1_024, max: 1_048_576, placeholder: '1', hint: '1 KiB to 1 MiB.' }),
    attribute('ReceiveMessageWaitTimeSeconds', secondsField, 'Receive wait time',
      { max: 20, placeholder: '0', hint: 'Long polling, in seconds. Up to 20.' }),
  ]
  return { content: [row(...all.map(({ node }) => node))],
    changes: () => Object.assign({}, ...all.map(({ change }) => change())) }
}

/** @param {Api.QueueDetails} [queue] @returns {Group} */
export function fifoFields(queue) {
  const { ContentBasedDeduplication: content, DeduplicationScope: before = 'queue' } = queue?.sqs?.attributes ?? {}
  const byContent = checkbox('Content-based deduplication', { value: content === 'true',
    hint: 'Messages with the same body are duplicates, unless they have a deduplication ID.' })
  const scope = select({ disabled: queue !== undefined }, [['queue', 'Queue'], ['messageGroup', 'Message group']], before)
  return {
    content: [row(field('Deduplication scope', scope, 'It is fixed once the queue exists.'), byContent.node)],
    changes: () => ({ ...changed('ContentBasedDeduplication', content === 'true', byContent.value()),
      ...changed('DeduplicationScope', before, scope.value) }),
  }
}

/** @param {() => string} vhost @param {() => boolean} isFifo @param {Api.QueueDetails} [queue] @returns {Group} */
export function deadLetterFields(vhost, isFifo, queue) {
  const policy = documentOf(queue, 'RedrivePolicy')
  const before = policy && { deadLetterTargetArn: nameInArn(policy.deadLetterTargetArn), maxReceiveCount: policy.maxReceiveCount }
  const target = picker('Dead-letter queue',
    () => `${path`queues/${vhost()}`}?${isFifo() ? 'having=fifo&without=internal' : 'without=internal,fifo'}`,
    { value: before?.deadLetterTargetArn, placeholder: 'None', hint: 'An existing queue of the same type, standard or FIFO.' })
  const receives = numberField('Maximum receives', { value: before?.maxReceiveCount, min: 1, max: 1_000,
    placeholder: String(RECEIVES), hint: 'A message moves there after this many failed receives.' })

  function changes() {
    const name = target.value().trim()
    if (!name && !before && receives.value() !== null) throw new Error('Maximum receives needs a dead-letter queue.')
    return changed('RedrivePolicy', before,
      name ? { deadLetterTargetArn: name, maxReceiveCount: receives.value() ?? RECEIVES } : null)
  }
  return { content: [row(target.node, receives.node)], changes }
}

/** @param {Api.QueueDetails} [queue] @returns {Group} */
export function redriveAllowFields(queue) {
  const policy = documentOf(queue, 'RedriveAllowPolicy')
  const who = select({ onchange: update },
    [['allowAll', 'All queues'], ['byQueue', 'Specified queues'], ['denyAll', 'No queues']], policy?.redrivePermission)
  const names = el('textarea', { class: 'code', rows: 3, spellcheck: 'false' },
    (policy?.sourceQueueArns ?? []).map(nameInArn).join('\n'))
  const sources = field('Source queues', names, 'Up to 10 names, one per line.')

  function update() {
    sources.hidden = who.value !== 'byQueue'
  }

  const value = () => who.value === 'allowAll' ? null : { redrivePermission: who.value, ...who.value === 'byQueue' &&
    { sourceQueueArns: names.value.split('\n').map((name) => name.trim()).filter(Boolean) } }
  update()
  const before = value()
  return { content: [field('Which queues can use this one as their dead-letter queue', who), sources],
    changes: () => changed('RedriveAllowPolicy', before, value()) }
}

/** @param {Api.QueueDetails} [queue] @returns {Group} */
export function policyFields(queue) {
  const before = queue?.sqs?.attributes.Policy ?? ''
  const policy = accessPolicyField({ service: 'sqs', value: before, arn: queue?.sqs?.arn })
  return { content: [policy.node], changes: () => changed('Policy', before, policy.value()) }
}

/** @param {Api.QueueDetails} [queue] */
export function tagFields(queue) {
  const before = new Map(Object.entries(queue?.sqs?.tags ?? {}))
  const pairs = pairsField('tag', [...before].map(([name, value]) => ({ name, value })))

  /** @returns {Record<string, string | null>} null removes a tag */
  function changes() {
    const now = new Map(pairs.value().map(({ name, value }) => [name, value]))
    const names = [...new Set([...before.keys(), ...now.keys()])].filter((name) => before.get(name) !== now.get(name))
    return Object.fromEntries(names.map((name) => [name, now.get(name) ?? null]))
  }
  return { node: pairs.node, changes }
}
