// The error queue of a delivery stream: its records with their reasons, redrive and purge.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { bytes, count, counted, date } from '../../format.js'
import { need } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, notice, properties, slot } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { ask, inform } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { deliveryPath } from './model.js'

const PAGE_SIZE = 25
const PREVIEW_CHARS = 60

/** @param {Api.FirehoseErrorRecord} record */
const sizeOf = (record) => `${bytes(record.size)}${record.encoding === 'base64' ? ', shown in base64' : ''}`

/** @param {() => Api.DeliveryStreamStatus} latest */
export function errorQueueTab(latest) {
  /** The offsets of the pages up to the current one. A page of large records has fewer of them. */
  let offsets = [0]
  let [end, loaded] = [0, '']
  const [progress, summary] = [slot(), el('span')]
  const previous = button('Previous', () => turn(offsets.slice(0, -1)))
  const next = button('Next', () => turn([...offsets, end]))
  const needs = [need('configure_queue', latest()), need('read_queue', latest())]
  const changes = [button('Purge', () => purge(latest()), { kind: 'danger', icon: 'trash', needs }),
    button('Redrive', () => redrive(latest()), { kind: 'primary', icon: 'send', needs })]
  const list = table({
    caption: 'Error records', description: summary, actions: changes,
    key: (/** @type {Api.FirehoseErrorRecord & { index: number }} */ { index }) => String(index),
    columns: [
      { label: 'Reason', text: (r) => r.error_message, note: (r) => r.error_code },
      { label: 'Data', text: (r) => r.data.length > PREVIEW_CHARS ? `${r.data.slice(0, PREVIEW_CHARS)}…` : r.data,
        note: sizeOf, isWide: true },
      { label: 'Failed', text: (r) => date(r.failed_at), isWide: true },
      { label: '', isFor: 'Actions', control: (_, current) => actions(button('View', () => view(current()))) },
    ],
    empty: emptyState({ icon: 'cloud', title: 'The error queue is empty',
      text: 'Undeliverable records are stored here if the destination has no writable error prefix.' }),
  })

  /** @param {number[]} wanted */
  function turn(wanted) {
    offsets = wanted
    return refresh()
  }

  async function refresh() {
    const { error_queue: queue, counts } = latest()
    progress.update(queue.redriving > 0 && notice('info', `Redrive in progress: ${counted(queue.redriving, 'record')} left.`))
    changes.forEach((one) => { one.hidden = queue.records === 0 })
    offsets = [0, ...offsets.filter((offset) => offset > 0 && offset < queue.records)]
    const offset = offsets[offsets.length - 1]
    // Records can be large, so they are loaded only after a change.
    const state = [offset, queue.records, queue.bytes, counts.error_records].join()
    if (state === loaded) return
    /** @type {Api.ErrorRecordPage} */
    const { total, records } = await get(`${deliveryPath(latest())}/errors?offset=${offset}&limit=${PAGE_SIZE}`)
    end = offset + records.length
    loaded = state
    list.update(records.map((record, at) => ({ ...record, index: offset + at })))
    summary.textContent = total === 0 ? '' : `${count(offset + 1)}–${count(end)} of ${count(total)}, oldest first. ` +
      `The queue uses ${bytes(queue.bytes)} of ${bytes(queue.bytes_max)}.`
    previous.hidden = offset === 0
    next.hidden = end >= total
  }
  return { refresh, content: [progress.node, list.node, actions(previous, next)] }
}

/** @param {Api.FirehoseErrorRecord} record */
function view(record) {
  inform({ title: 'Error record', isWide: true, content: [el('p', {}, record.error_message), properties([
    ['Error type', record.error_type], ['Error code', record.error_code], ['Attempts', count(record.attempts)],
    ['Arrived', date(record.arrived_at)], ['Failed', date(record.failed_at)],
    ['Size', sizeOf(record)],
  ]).node, codeBlock(record.data, 'record data')] })
}

/** @param {Api.DeliveryStreamStatus} stream */
function redrive(stream) {
  ask({
    title: `Redrive ${counted(stream.error_queue.records, 'record')}?`, action: 'Redrive', done: 'Redrive started.',
    content: [el('p', {}, `They are sent to ${stream.target} with the current settings, without repeating the processors ` +
      'that they have passed. Records that fail again become error records again.'),
      stream.database?.upserts && notice('info', 'A record whose key exists stays in the error queue, because its row may be newer. ' +
        'A replay from the oldest error record updates such rows in order.')],
    requests: () => [{ method: 'POST', path: `${deliveryPath(stream)}/errors/redrive` }],
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
function purge(stream) {
  ask({
    title: `Purge the error queue of ${stream.name}?`, action: 'Purge', isDangerous: true, done: 'Error queue purged.',
    content: [notice('warning', `This permanently deletes ${counted(stream.error_queue.records, 'record')}. ` +
      'The error queue may have the only copy: a replay can deliver only what the source still has.')],
    requests: () => [{ method: 'DELETE', path: `${deliveryPath(stream)}/errors?permanent=true`, loss: { messages: stream.error_queue.records } }],
  })
}
