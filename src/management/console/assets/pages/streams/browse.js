// The Messages tab of a stream: pages of messages, starting at an offset or time.

import { query, setQuery } from '../../address.js'
import { el, field, select, setText } from '../../dom.js'
import { count } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { loadMessages, messageRows } from './messages.js'
import { positionFields } from './position.js'

/** @typedef {import('./messages.js').Message} Message */
/** @typedef {import('./model.js').Context} Context */

const PAGE_SIZES = ['20', '100', '500']
/** The last page. The API's `last` is only the last batch. */
const NEWEST = 'newest'

/**
 * @param {Context} context
 * @param {{ what?: 'message' | 'record', chooser?: HTMLElement }} [options] `chooser` selects a data stream's shard
 * @returns {import('../../ui/tabs.js').View}
 */
export function messagesTab(context, { what = 'message', chooser } = {}) {
  let from = query().get('from') ?? NEWEST
  /** @type {Message[]} */
  let shown = []
  /** The value of `context.changes` that the rows are of. They stay still until something else is wanted. */
  let shownAt = -1
  const position = positionFields('Start at', [[NEWEST, `The newest ${what}s`], ['first', `The oldest ${what}`]], from,
    () => turn(position.value()))
  const size = select({ onchange: () => turn(from) }, PAGE_SIZES, query().get('size') ?? '')
  const form = el('form', { class: 'toolbar position-form', 'aria-label': 'Position', onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault()
    turn(position.value())
  } }, chooser, ...position.nodes, field('Page size', size), el('button', {}, `Show ${what}s`))
  const rows = messageRows(() => turn(from))
  const summary = el('span', { class: 'muted' })
  const older = button('Older', () => turn(String(Math.max(context.latest().first_offset, shown[0].offset - Number(size.value)))))
  const newer = button('Newer', () => turn(String(shown[shown.length - 1].offset + 1)))
  const pager = el('div', { class: 'pager', hidden: true }, summary, actions(older, newer))

  /** @param {string} place */
  function turn(place) {
    from = place
    position.set(from)
    setQuery({ from: from === NEWEST ? '' : from, size: size.value === PAGE_SIZES[0] ? '' : size.value })
    context.changes += 1
    refreshNow()
  }

  async function loadPage() {
    const [asked, { messages, next_offset: next }] = [context.changes, context.latest()]
    let empty = messages === 0
      ? emptyState({ icon: 'inbox', title: `The ${chooser ? 'shard' : 'stream'} is empty`,
        text: `It keeps ${what}s until retention removes them.` })
      : emptyState({ icon: 'search', title: `No ${what}s at or after this position` })
    const start = from === NEWEST ? String(Math.max(0, next - Number(size.value))) : from
    const found = await loadMessages(context, { from: start, limit: size.value }).catch((error) => {
      // Any other error may pass, so the page tries again.
      if (![400, 403, 404].includes(error.status)) throw error
      empty = el('div', { role: 'alert' }, emptyState({ icon: error.status === 403 ? 'lock' : 'warning',
        title: `The ${what}s cannot be shown`, text: error.message }))
      return null
    })
    // A late answer must not stand for a later request.
    if (asked !== context.changes) return
    // The first message of an empty stream is shown when it arrives.
    if (messages > 0 || found === null) shownAt = asked
    shown = found?.messages ?? []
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
