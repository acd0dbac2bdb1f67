// A list of messages that can be ticked and opened.

import { get, path } from '../../api.js'
import { el, fill } from '../../dom.js'
import { bytes } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { glance } from './body.js'
import { died, view, waited } from './message.js'
import { publish } from './publish.js'

/** @typedef {import('./message.js').Message} Message */

/** What is shown of a body when more of it is asked for. */
const WHOLE_BYTES = 16 * 1024 * 1024

/**
 * One message with as much of its body as can be shown.
 * @param {string} vhost @param {string} queue @param {number} sequence
 * @returns {Promise<Message>}
 */
export async function whole(vhost, queue, sequence) {
  const words = new URLSearchParams({ sequences: String(sequence), limit: '1', truncate: String(WHOLE_BYTES) })
  const { messages } = await get(`${path`queues/${vhost}/${queue}`}/messages?${words}`)
  if (!messages.length) throw new Error('The message has left the queue.')
  return messages[0]
}

/**
 * @param {string} vhost
 * @param {string} queue
 * @param {() => void} onChoice called when a message is ticked, or not any more
 */
export function messageList(vhost, queue, onChoice) {
  /** @type {Set<number>} */
  const chosen = new Set()
  /** @type {Message[]} */
  let shown = []
  const rows = el('tbody')
  const all = el('input', { type: 'checkbox', 'aria-label': 'All on this page', onchange: () => {
    for (const box of rows.querySelectorAll('input')) box.checked = all.checked
    chosen.clear()
    if (all.checked) shown.forEach(({ sequence }) => chosen.add(sequence))
    onChoice()
  } })
  const node = el('table', { class: 'messages' },
    el('caption', {}, el('span', { class: 'hidden' }, `Messages in ${queue}`)),
    el('thead', {}, el('tr', {}, el('th', { scope: 'col', class: 'tick' }, all),
      el('th', { scope: 'col' }, 'Body'), el('th', { scope: 'col', class: 'wide' }, 'Routing key'),
      el('th', { scope: 'col', class: 'wide' }, 'From'),
      el('th', { scope: 'col', class: 'number wide' }, 'Size'),
      el('th', { scope: 'col', class: 'number' }, 'Waits'))), rows)

  /** @param {Message} message */
  function row(message) {
    const { sequence, deaths, exchange, routing_key: key, payload_bytes: size } = message
    const tick = el('input', { type: 'checkbox', 'aria-label': `Choose message ${sequence}`, onchange: () => {
      if (tick.checked) chosen.add(sequence)
      else chosen.delete(sequence)
      onChoice()
    } })
    const detail = el('tr', { class: 'detail', hidden: true })
    const opener = el('button', { type: 'button', class: 'open', 'aria-expanded': 'false', onclick: () => {
      detail.hidden = !detail.hidden
      opener.setAttribute('aria-expanded', String(!detail.hidden))
      if (!detail.hasChildNodes()) detail.append(opened(message))
    } }, el('span', { class: 'glance' }, glance(message)))
    return [el('tr', {}, el('td', { class: 'tick' }, tick), el('td', {}, opener),
      el('td', { class: 'wide' }, key),
      el('td', { class: 'wide muted' }, deaths.length ? died(deaths[0]) : exchange || 'default exchange'),
      el('td', { class: 'number wide' }, bytes(size)), el('td', { class: 'number' }, waited(message))), detail]
  }

  /** @param {Message} message */
  const opened = (message) => el('td', { colspan: 6 },
    view(vhost, message, () => whole(vhost, queue, message.sequence)),
    el('div', { class: 'actions' }, button('Publish as new', async () => {
      const { payload, payload_encoding: encoding, properties, exchange, routing_key: routingKey } =
        await whole(vhost, queue, message.sequence)
      await publish(vhost, { body: payload, encoding, properties, exchange, routingKey }, refreshNow)
    })))

  /** Shows other messages, none of them ticked. @param {Message[]} messages */
  function show(messages) {
    shown = messages
    chosen.clear()
    all.checked = false
    fill(rows, ...messages.flatMap(row))
    node.hidden = messages.length === 0
    onChoice()
  }
  return { node, show, chosen }
}
