// Follows the messages of a virtual host as they are published, delivered and settled.

import { lines, path } from '../../api.js'
import { el, setText } from '../../dom.js'
import { bytes, time } from '../../format.js'
import { button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { checkbox, picker, row } from '../../ui/form.js'
import { table } from '../../ui/table.js'

const EVENTS_MAX = 200
const SECONDS_MAX = 300

/** @type {Record<Api.MessageEventKind, string>} */
const EVENTS = { publish: 'Published', refuse: 'Refused', deliver: 'Delivered', ack: 'Acknowledged', requeue: 'Requeued',
  reject: 'Rejected', dead_letter: 'Dead-lettered' }

/** @type {Record<Api.TraceEnd, string>} */
const ENDS = { count: `The trace has ended after ${EVENTS_MAX} events.`, time: `The trace has ended after ${SECONDS_MAX / 60} minutes.`,
  stopped: 'The broker has stopped.', not_leader: 'The trace has ended, because the leader has changed.',
  not_allowed: 'You may no longer trace.' }

/** @typedef {Api.MessageEvent & { number: number }} Row */

/** @param {string} vhost @returns {import('../../ui/tabs.js').View} */
export function trace(vhost) {
  const queue = picker('Queue', () => path`queues/${vhost}`, { placeholder: 'All' })
  const exchange = picker('Exchange', () => path`exchanges/${vhost}`, { placeholder: 'All' })
  const payload = checkbox('Show message bodies')
  const state = el('p', { role: 'status', class: 'muted' })
  const start = button('Start trace', run, { kind: 'primary' })
  const stop = button('Stop trace', () => running?.abort())
  stop.hidden = true
  /** @type {AbortController | undefined} */
  let running
  const list = table({
    caption: 'Events', key: (/** @type {Row} */ { number }) => String(number),
    empty: emptyState({ title: 'No events', text: 'Start a trace, then publish or consume a message.' }),
    columns: [
      { label: 'Time', text: ({ timestamp }) => time(timestamp), isWide: true },
      { label: 'Event', text: ({ event }) => EVENTS[event], note: ({ reason }) => reason ?? '' },
      { label: 'Queues', text: (one) => one.queue ?? (one.queues?.join(', ') || '–') },
      { label: 'Routing key', text: (one) => one.routing_key || '–', note: (one) => one.exchange ?? '', isWide: true },
      { label: 'User', text: ({ user }) => user ?? '–', note: ({ protocol }) => protocol ?? '', isWide: true },
      { label: 'Body', text: (one) => one.payload ?? (typeof one.payload_bytes === 'number' ? bytes(one.payload_bytes) : '–'),
        note: (one) => one.payload_encoding === 'base64' ? 'Base64' : '' },
    ],
  })
  list.update([])

  async function run() {
    const filters = Object.entries({ queue: queue.value(), exchange: exchange.value() }).filter(([, name]) => name)
    const query = new URLSearchParams([...filters, ['payload', String(payload.value())], ['count', String(EVENTS_MAX)],
      ['seconds', String(SECONDS_MAX)]])
    const own = running = new AbortController()
    /** @type {Row[]} */
    const rows = []
    let [end, skipped] = ['The trace has ended.', '']
    list.update(rows)
    start.hidden = true
    stop.hidden = false
    try {
      /** @type {AsyncIterable<Api.TraceLine[]>} */
      const batches = await lines(`${path`trace/${vhost}`}?${query}`, own.signal)
      setText(state, 'Tracing…')
      for await (const batch of batches) {
        // Only a few traces can run at once.
        if (!state.isConnected) break
        for (const line of batch) {
          if (line.event === 'end') end = ENDS[line.reason]
          else if (line.event === 'left_out') skipped = ' Some messages are left out, because there were too many.'
          else rows.unshift({ ...line, number: rows.length })
        }
        list.update(rows)
        setText(state, `Tracing…${skipped}`)
      }
    } catch (error) {
      if (!own.signal.aborted) end = error instanceof Error ? error.message : String(error)
    }
    own.abort()
    setText(state, end + skipped)
    start.hidden = false
    stop.hidden = true
  }

  return { content: [card({ title: 'Trace', description: 'Shows what happens to the messages that you may read, without consuming them.',
    actions: [start, stop] }, el('div', { class: 'stack' }, row(queue.node, exchange.node), payload.node, state)), list.node] }
}
