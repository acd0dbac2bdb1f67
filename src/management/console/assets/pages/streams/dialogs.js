// The dialogs that create and delete streams, and publish to one.

import { el, field, link } from '../../dom.js'
import { bytes, counted } from '../../format.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { bytesField, choice, numberField, optional, row, secondsField, section, vhostField } from '../../ui/form.js'
import { ageText } from '../policies/keys.js'
import { pathOf } from '../queues/model.js'
import { bodyField, checkRouted, propertyFields, publishRequest } from '../queues/publish.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { superStreamPath } from './model.js'

const PARTITIONS_MAX = 1_000
const SEGMENT_BYTES_MAX = 3_000_000_000

const nameInput = (/** @type {import('../../dom.js').Attributes} */ more) =>
  el('input', { autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false', ...more })

function retentionFields() {
  const age = secondsField('Maximum age', { min: 1, placeholder: 'Unlimited', unit: 'days' })
  const size = bytesField('Maximum size', { min: 1, placeholder: 'Unlimited', unit: 'GiB' })
  const segment = bytesField('Maximum segment size', { min: 1, max: SEGMENT_BYTES_MAX, placeholder: 'Automatic' })
  const filter = numberField('Bloom filter size', { min: 16, max: 255, placeholder: '16', hint: 'In bytes, for each chunk.' })

  function value() {
    const seconds = age.value()
    const all = { 'x-queue-type': 'stream', 'x-max-age': seconds && ageText(seconds), 'x-max-length-bytes': size.value(),
      'x-stream-max-segment-size-bytes': segment.value(), 'x-stream-filter-size-bytes': filter.value() }
    return Object.fromEntries(Object.entries(all).filter(([, given]) => given !== null))
  }
  return { value, content: [
    section('Retention', row(age.node, size.node),
      el('small', {}, 'Beyond either limit, the oldest messages are removed. You can edit the limits later.')),
    optional('Storage', false, row(segment.node, filter.node))] }
}

function partitionFields() {
  const number = numberField('Partitions', { value: 3, min: 1, max: PARTITIONS_MAX, hint: 'Retention applies to each.' })
  const keys = nameInput({ placeholder: 'eu, us, apac', oninput: () => { number.input.disabled = keys.value.trim() !== '' } })

  function value() {
    if (keys.value.trim()) return { 'binding-keys': keys.value }
    if (number.value() === null) throw new Error('Enter the number of partitions, or binding keys.')
    return { partitions: number.value() }
  }
  return { value, node: row(number.node, field('Binding keys', keys, 'Optional. One partition for each key.')) }
}

export async function createStream() {
  const vhost = await vhostField()
  const [retention, partitions] = [retentionFields(), partitionFields()]
  const type = choice('Type', [
    { name: 'stream', label: 'Stream', hint: 'One ordered log for any number of consumers.' },
    { name: 'super', label: 'Super stream', hint: 'An exchange with a stream for each partition.' },
  ], 'stream', (chosen) => { partitions.node.hidden = chosen !== 'super' })
  const name = nameInput({ required: true, maxlength: 255, autofocus: true, placeholder: 'events' })
  const target = () => ({ vhost: vhost.value(), name: name.value.trim() })

  /** @returns {import('../../ui/dialog.js').Request[]} */
  function requests() {
    if (!target().name) throw new Error('Name is required.')
    return [type.value() === 'super'
      ? { method: 'PUT', path: superStreamPath(target()), only: 'create',
        body: /** @satisfies {Api.CreateSuperStream} */ ({ ...partitions.value(), arguments: retention.value() }) }
      : { method: 'PUT', path: pathOf(target()), only: 'create',
        body: /** @satisfies {Api.DeclareQueue} */ ({ durable: true, arguments: retention.value() }) }]
  }

  partitions.node.hidden = true
  ask({
    title: 'Create stream', action: 'Create stream', isWide: true, done: 'Stream created.', requests,
    content: [type.node, row(field('Name', name), vhost.node), partitions.node, ...retention.content],
    then: () => {
      location.hash = link(type.value() === 'super' ? 'data-streams' : 'streams', target().vhost, target().name)
    },
  })
}

/** @param {Required<Api.Stream>} stream */
export async function deleteStream(stream) {
  const trash = await trashChoiceOf('stream', stream)
  const { name, messages, consumers, stored_offsets: offsets, super_stream: parent } = stream
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name, done: 'Stream deleted.',
    content: [
      (messages + consumers + offsets > 0 || parent !== null) && notice('warning',
        messages > 0 && `${counted(messages, 'message')} (${bytes(stream.bytes)}) will be deleted. `,
        offsets > 0 && `${counted(offsets, 'stored offset')} will be deleted. `,
        consumers > 0 && `${counted(consumers, 'consumer')} will be cancelled. `,
        parent && `The super stream ${parent} will lose this partition.`),
      ...trash.content],
    requests: () => [{ method: 'DELETE', path: pathOf(stream) + trash.query(), loss: { messages, targets: 0 } }],
    then: () => { location.hash = link('streams') },
  })
}

/** @param {Required<Api.Stream>} stream @param {() => void} then */
export function publishToStream({ vhost, name }, then) {
  const [body, properties] = [bodyField(), propertyFields({}, { isForStream: true })]
  body.input.autofocus = true
  ask({
    title: `Publish to ${name}`, action: 'Publish', done: 'Message published.', check: checkRouted, then,
    content: [body.node, ...properties.content],
    requests: () => [publishRequest(vhost, '', { routing_key: name, payload: body.value(), properties: properties.value() })],
  })
}
