// Loads and lists the messages of streams and shards.

import { get } from '../../api.js'
import { bytes, count, date } from '../../format.js'
import { protocolBadge } from '../../ui/badge.js'
import { rowsOf } from '../../ui/table.js'
import { WHOLE_BYTES, glance } from '../queues/body.js'
import { showMessage } from '../queues/message.js'
import { messageLine } from '../queues/message-list.js'
import { streamPath } from './model.js'

/** @typedef {{ vhost: string, name: string, shard?: string }} Source a stream; `shard` is its label in a data stream */
/** @typedef {import('../../api.js').With<Api.StreamMessage, 'appended_at'> & { source: Source }} Message */

/** What is loaded of each body at first. */
const GLANCE_BYTES = 4_096

/** @param {Source} source @param {Record<string, string>} parameters */
export async function loadMessages(source, parameters) {
  const words = new URLSearchParams({ truncate: String(GLANCE_BYTES), decode: 'true', ...parameters })
  /** @type {Api.StreamMessagePage} */
  const page = await get(`${streamPath(source)}/messages?${words}`)
  return { ...page, messages: page.messages.map((message) => /** @type {Message} */ ({ ...message, source })) }
}

/** @param {Message} message */
const origin = ({ source, exchange, routing_key: key }) =>
  source.shard ? [source.shard, key].filter(Boolean).join(' · ') : exchange && `${exchange} → ${key}`

/** @param {() => void} onSent */
export function messageRows(onSent) {
  /** @param {Message} message */
  const open = (message) => showMessage(message.source, message, onSent, async () => {
    const { messages: [whole] } = await loadMessages(message.source,
      { from: String(message.offset), limit: '1', truncate: String(WHOLE_BYTES) })
    if (whole?.offset !== message.offset) throw new Error('Retention has removed the message.')
    return whole
  })
  const rows = rowsOf({ caption: 'Messages', key: (/** @type {Message} */ m) => `${m.offset} ${m.source.name}`, columns: [
    { label: 'Offset', text: (m) => count(m.offset), isNumber: true },
    { label: 'Body', control: (m) => messageLine(glance(m), origin(m), () => open(m)) },
    { label: 'Protocol', content: (m) => m.protocol === 'unknown' ? '–' : protocolBadge(m.protocol), isWide: true },
    { label: 'Size', text: (m) => bytes(m.payload_bytes), isNumber: true, isWide: true },
    { label: 'Appended', text: (m) => date(m.appended_at), isNumber: true, isWide: true },
  ] })
  rows.node.classList.add('message-list')
  return rows
}
