// The dialogs that create, edit and delete a data stream, and put a record.

import { el, field, link, select } from '../../dom.js'
import { bytes, counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { numberField, optional, row, vhostField } from '../../ui/form.js'
import { tagsField } from '../../ui/tags.js'
import { announce } from '../../ui/toast.js'
import { documentField } from '../topics/topic-form.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { dataStreamLink, dataStreamPath, shardName } from './model.js'

/** A name as Kinesis and Firehose allow it. @param {number} maxlength */
export function streamNameField(maxlength) {
  const input = el('input', { required: true, maxlength, autofocus: true, autocomplete: 'off', autocapitalize: 'none',
    spellcheck: 'false' })
  return { node: field('Name', input, 'Letters, digits, dots, hyphens and underscores.'), value: () => input.value.trim() }
}

/** The data of a record. */
export function dataField() {
  const input = el('textarea', { class: 'code', rows: 6, spellcheck: 'false', required: true })
  return { node: field('Data', input), input }
}

/** The fields that a new and an existing stream share. Only changes are sent. @param {Api.DataStreamDetails} [stream] */
function settings(stream) {
  const hours = stream ? (stream.retention_seconds ?? 0) / 3_600 : 24
  // A super stream may have a retention that Kinesis cannot express.
  const initial = { retention_hours: Number.isInteger(hours) && hours >= 24 && hours <= 8_760 ? hours : null,
    max_record_kib: stream?.max_record_kib ?? 1_024, mode: stream?.mode ?? 'PROVISIONED' }
  const retention = numberField('Retention in hours', { value: initial.retention_hours, min: 24, max: 8_760,
    placeholder: 'Unchanged', hint: stream ? 'A shorter one removes older records at once.' : '24 to 8,760 (365 days).' })
  const size = numberField('Maximum record size in KiB', { value: initial.max_record_kib, min: 1_024, max: 10_240 })
  const mode = select({}, [['PROVISIONED', 'Provisioned'], ['ON_DEMAND', 'On-demand']], initial.mode)
  const tags = tagsField(stream?.tags ?? {})

  function body() {
    const now = { retention_hours: retention.value(), max_record_kib: size.value(), mode: mode.value }
    const changed = Object.entries(now).filter(([name, value]) => value !== initial[/** @type {keyof typeof initial} */ (name)])
    return { ...Object.fromEntries(changed), tags: tags.value() }
  }
  return { body, mode, retention: retention.node, more: [
    optional('Tags', Object.keys(stream?.tags ?? {}).length > 0, tags.node),
    optional('Advanced settings', false, row(field('Capacity mode', mode), size.node))] }
}

export async function createDataStream() {
  const [vhost, name, fields] = [await vhostField(), streamNameField(128), settings()]
  const shards = numberField('Shards', { value: 4, min: 1, max: 1_000, hint: 'Consumers read shards in parallel.' })
  fields.mode.addEventListener('change', () => { shards.input.disabled = fields.mode.value === 'ON_DEMAND' })
  ask({
    title: 'Create data stream', action: 'Create data stream', done: 'Data stream created.',
    content: [name.node, vhost.node, row(shards.node, fields.retention), ...fields.more],
    requests: () => [{ method: 'PUT', path: dataStreamPath({ vhost: vhost.value(), name: name.value() }),
      body: /** @satisfies {Api.CreateDataStream} */ ({
        shards: shards.input.disabled ? undefined : shards.value(), ...fields.body() }) }],
    then: () => { location.hash = dataStreamLink(vhost.value(), name.value()) },
  })
}

/** @param {Api.DataStreamDetails} stream */
function mustBeOfKinesis({ arn }) {
  if (arn === null) throw new Error('This needs a name that Kinesis allows. Use the exchange or a partition instead.')
}

/** @param {Api.DataStreamDetails} stream */
export function editDataStream(stream) {
  mustBeOfKinesis(stream)
  const fields = settings(stream)
  const policy = documentField('Resource policy', { value: stream.policy ?? '', rows: 10,
    hint: 'An IAM resource policy. Leave it empty for none.' })
  const before = policy.value()
  ask({
    title: `Edit ${stream.name}`, action: 'Save', done: 'Data stream saved.',
    content: [fields.retention, optional('Resource policy', false, policy.node), ...fields.more],
    requests: () => [{ method: 'PUT', path: `${dataStreamPath(stream)}/settings`,
      body: /** @satisfies {Api.UpdateDataStream} */ ({
        ...fields.body(), policy: policy.value() === before ? undefined : policy.value() }) }],
  })
}

/** @param {Api.DataStreamDetails} stream */
export async function deleteDataStream(stream) {
  const { name, messages, consumers } = stream
  const trash = await trashChoiceOf('data_stream', stream)
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name, done: 'Data stream deleted.',
    content: [notice('warning', `The exchange and its ${counted(stream.open_shards + stream.closed_shards, 'shard')} will be deleted. `,
      messages > 0 && `${counted(messages, 'record')} (${bytes(stream.bytes)}) will be deleted. `,
      consumers > 0 && `${counted(consumers, 'consumer')} will stop.`), ...trash.content],
    requests: () => [{ method: 'DELETE', path: dataStreamPath(stream) + trash.query(), loss: { messages } }],
    then: () => { location.hash = link('data-streams') },
  })
}

/** @param {Api.DataStreamDetails} stream @param {() => void} onPut */
export function putRecord(stream, onPut) {
  mustBeOfKinesis(stream)
  const key = el('input', { required: true, maxlength: 256, autofocus: true, autocapitalize: 'none', spellcheck: 'false' })
  const data = dataField()
  ask({
    title: `Put a record into ${stream.name}`, action: 'Put record', done: '',
    content: [field('Partition key', key, 'Records with the same key stay in order.'), data.node],
    requests: () => [{ method: 'POST', path: `${dataStreamPath(stream)}/records`,
      body: /** @satisfies {Api.PutKinesisRecord} */ ({ partition_key: key.value, data: data.input.value }) }],
    then: (/** @type {Api.KinesisRecordId[]} */ [{ shard }]) => {
      announce(`Record put into ${shardName(shard).toLowerCase()}.`)
      onPut()
      refreshNow()
    },
  })
}
