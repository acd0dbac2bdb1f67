// The Messages tab of a stream: pages of messages, from an offset or a time on.

import { query, setQuery } from '../../address.js'
import { get } from '../../api.js'
import { el, setText } from '../../dom.js'
import { bytes, count, date } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { protocolBadge } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { rowsOf } from '../../ui/table.js'
import { glance } from '../queues/body.js'
import { WHOLE_BYTES, showMessage } from '../queues/message.js'
import { messageLine } from '../queues/message-list.js'
import { streamPath } from './model.js'
import { positionFields } from './position.js'

/** @typedef {import('../../api.js').With<Api.StreamMessage, 'appended_at'>} Message */
/** @typedef {import('./model.js').Context} Context */

const PAGE = 20
/** What is loaded of each body at first. */
const GLANCE_BYTES = 4_096
/** The last page. The API's `last` is only the last batch. */
const NEWEST = 'newest'

/** @param {Context} context @param {string} from @param {number} limit @param {number} truncate @returns {Promise<Message[]>} */
async function load(context, from, limit, truncate) {
  const words = new URLSearchParams({ from, limit: String(limit), truncate: String(truncate) })
  /** @type {Api.StreamMessagePage} */
  const page = await get(`${streamPath(context)}/messages?${words}`)
  return /** @type {Message[]} */ (page.messages)
}

/** @param {Context} context @param {() => void} onSent */
function messageRows(context, onSent) {
  /** @param {Message} message */
  const open = (message) => showMessage(context, message, onSent, async () => {
    const [whole] = await load(context, String(message.offset), 1, WHOLE_BYTES)
    if (whole?.offset !== message.offset) throw new Error('Retention has removed the message.')
    return whole
  })
  const rows = rowsOf({ caption: 'Messages', key: (/** @type {Message} */ m) => String(m.offset), columns: [
    { label: 'Offset', text: (m) => count(m.offset), isNumber: true },
    { label: 'Body', control: (m) => messageLine(glance(m), m.exchange && `${m.exchange} → ${m.routing_key}`, () => open(m)) },
    { label: 'Protocol', content: (m) => m.protocol === 'unknown' ? '–' : protocolBadge(m.protocol), isWide: true },
    { label: 'Size', text: (m) => bytes(m.payload_bytes), isNumber: true, isWide: true },
    { label: 'Appended', text: (m) => date(m.appended_at), isNumber: true, isWide: true },
  ] })
  rows.node.classList.add('message-list')
  return rows
}

/** @param {Context} context @returns {import('../../ui/tabs.js').View} */
export function messagesTab(context) {
  let from = query().get('from') ?? NEWEST
  /** @type {Message[]} */
  let shown = []
  /** The value of `context.changes` that the rows are of. They stay still until something else is wanted. */
  let shownAt = -1
  const position = positionFields('Start at', [[NEWEST, 'The newest messages'], ['first', 'The oldest message']], from,
    () => turn(position.value()))
  const form = el('form', { class: 'toolbar position-form', 'aria-label': 'Position', onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault()
    turn(position.value())
  } }, ...position.nodes, el('button', {}, 'Show messages'))
  const rows = messageRows(context, () => turn(from))
  const summary = el('span', { class: 'muted' })
  const older = button('Older', () => turn(String(Math.max(context.latest().first_offset, shown[0].offset - PAGE))))
  const newer = button('Newer', () => turn(String(shown[shown.length - 1].offset + 1)))
  const pager = el('div', { class: 'pager', hidden: true }, summary, actions(older, newer))

  /** @param {string} place */
  function turn(place) {
    from = place
    position.set(from)
    setQuery({ from: from === NEWEST ? '' : from })
    context.changes += 1
    refreshNow()
  }

  async function loadPage() {
    const [asked, { messages, next_offset: next }] = [context.changes, context.latest()]
    let empty = messages === 0
      ? emptyState({ icon: 'inbox', title: 'The stream is empty', text: 'Messages stay here until retention removes them.' })
      : emptyState({ icon: 'search', title: 'No messages at or after this position' })
    const start = from === NEWEST ? String(Math.max(0, next - PAGE)) : from
    const found = await load(context, start, PAGE, GLANCE_BYTES).catch((error) => {
      // Any other error may pass, so the page tries again.
      if (![400, 403, 404].includes(error.status)) throw error
      empty = el('div', { role: 'alert' }, emptyState({ icon: error.status === 403 ? 'lock' : 'warning',
        title: 'The messages cannot be shown', text: error.message }))
      return null
    })
    // A late answer must not stand for a later request.
    if (asked !== context.changes) return
    // The first message of an empty stream is shown when it arrives.
    if (messages > 0 || found === null) shownAt = asked
    shown = found ?? []
    rows.update(shown, empty)
  }

  async function refresh() {
    if (shownAt !== context.changes) await loadPage()
    pager.hidden = shown.length === 0
    if (pager.hidden) return
    const [first, last] = [shown[0].offset, shown[shown.length - 1].offset]
    const { first_offset: oldest, next_offset: next } = context.latest()
    setText(summary, `Offsets ${count(first)}–${count(last)}${next > last + 1 ? ` · ${count(next - last - 1)} newer` : ''}`)
    older.disabled = first <= oldest
    newer.disabled = next <= last + 1
  }
  return { content: [card({ isFlush: true }, form, rows.node, pager)], refresh }
}
