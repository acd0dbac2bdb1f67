// Browsing and searching the messages of a queue, and selecting some to act on.

import { query, setQuery } from '../../address.js'
import { get } from '../../api.js'
import { el, fill, setText } from '../../dom.js'
import { bytes, count, counted, duration } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { protocolBadge } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { glance } from './body.js'
import { messageActions } from './message-actions.js'
import { messageList } from './message-list.js'
import { deathOf, showMessage } from './message.js'
import { pathOf } from './model.js'
import { searchForm } from './search-form.js'

const PAGE = 50
/** What is loaded of each body at first. */
const GLANCE_BYTES = 4_096

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function browser(context) {
  const search = searchForm(() => turn(''))
  search.node.append(actions(button('Refresh', () => turn(after), { icon: 'refresh' })))
  let after = query().get('after') ?? ''
  /** @type {Api.MessagePage | null} */
  let found = null
  /** The value of `context.changes` that the rows are of. They stay still until something else is wanted. */
  let shownAt = -1
  const reload = () => {
    context.changes += 1
    refreshNow()
  }

  const list = messageList({
    key: (/** @type {Api.BrowsedMessage} */ m) => String(m.sequence), body: glance, onSelect: () => selected.update(),
    note: (m) => m.deaths.length > 0 ? [deathOf(m.deaths[0]), m.error].filter(Boolean).join(': ') : m.exchange ? `${m.exchange} → ${m.routing_key}` : '',
    open: (m) => showMessage(context, m, reload),
    columns: [
      { label: 'Protocol', content: (m) => m.protocol === 'unknown' ? '–' : protocolBadge(m.protocol), isWide: true },
      { label: 'Group', text: (m) => m.group_id ?? '–', isWide: true },
      { label: 'Receives', text: (m) => count(m.delivery_count), isNumber: true, isWide: true },
      { label: 'Size', text: (m) => bytes(m.payload_bytes), isNumber: true, isWide: true },
      { label: 'Age', text: (m) => duration(m.waited_ms / 1_000), isNumber: true },
    ],
  })
  const selected = selection(context, list, search.conditions, reload)
  const summary = el('span', { class: 'muted' })
  const [first, next] = [button('First page', () => turn('')), button('Next', () => turn(found?.next ?? ''))]
  const pager = el('div', { class: 'pager', hidden: true }, summary, actions(first, next))

  /** @param {Api.BrowsedMessage} message */
  const isDeadLetter = ({ deaths }) => deaths.some((death) => death.queue !== context.name)

  /** Shows what comes after a place. @param {string} place */
  function turn(place) {
    after = place
    setQuery({ text: '', selector: '', ...search.conditions(), after })
    reload()
  }

  /** @param {Api.MessagePage} answer @param {HTMLElement} [failure] */
  function show(answer, failure) {
    const { messages, looked_at: looked, next: more } = found = answer
    const isSearch = Object.keys(search.conditions()).length > 0
    list.show(messages, failure ?? (isSearch
      ? emptyState({ icon: 'search', title: 'No matching messages',
        text: `Searched ${counted(looked, 'message')}${more ? ' so far' : ''}.${search.conditions().text ? ' Compressed bodies are not searched in queues.' : ''}` })
      : emptyState({ icon: 'inbox', title: after ? 'No more messages' : 'No messages are ready',
        text: 'Messages that are unacknowledged or delayed are not shown.' })))
    selected.node.hidden = messages.length === 0
    selected.redrive.hidden = !messages.some(isDeadLetter)
    setText(summary, isSearch ? `${counted(messages.length, 'match', 'matches')} in ${count(looked)} searched`
      : `${count(messages.length)} of ${counted(Math.max(messages.length, context.latest().messages_ready), 'message')}`)
    setText(next, isSearch && messages.length < PAGE ? 'Continue searching' : 'Next')
    next.hidden = !more
    first.hidden = !after
    pager.hidden = messages.length === 0 && next.hidden && first.hidden
  }

  async function refresh() {
    const asked = context.changes
    const isAwaited = found?.messages.length === 0 && found.looked_at === 0 && !after && context.latest().messages_ready > 0
    if (shownAt === asked && !isAwaited) return
    const words = new URLSearchParams({ ...search.conditions(), ...after && { after },
      limit: String(PAGE), truncate: String(GLANCE_BYTES), decode: 'true' })
    /** @type {HTMLElement | undefined} */
    let failure
    const answer = await /** @type {Promise<Api.MessagePage>} */ (get(`${pathOf(context)}/messages?${words}`)).catch((error) => {
      // Any other error may pass, so the page tries again.
      if (![400, 403, 404].includes(error.status)) throw error
      failure = el('div', { role: 'alert' }, emptyState({ icon: error.status === 403 ? 'lock' : 'warning',
        title: 'The messages cannot be shown', text: error.message }))
      return { messages: [], looked_at: -1, next: null }
    })
    // A late answer must not stand for a later search.
    if (asked !== context.changes) return
    shownAt = asked
    show(answer, failure)
  }
  return { content: [search.node, selected.node, list.node, pager], refresh }
}

/**
 * What is selected, and what can be done with it.
 * @param {import('./queue.js').Context} context
 * @param {{ selected: () => Api.BrowsedMessage[], selectAll: (isSelected: boolean) => void }} list
 * @param {() => Record<string, string>} conditions
 * @param {() => void} then
 */
function selection(context, list, conditions, then) {
  /** Whether all matching messages are meant, on whichever page. */
  let isWhole = false
  const isSearch = () => Object.keys(conditions()).length > 0
  const summary = el('span', { role: 'status' })
  const whole = button('', () => {
    const wanted = !isWhole
    list.selectAll(wanted)
    isWhole = wanted
    show()
  }, { kind: 'quiet' })
  const { node: buttons, redrive } = messageActions(context, () => !isWhole
    ? { sequences: list.selected().map(({ sequence }) => sequence) } : isSearch() ? conditions() : { all: true }, then)

  function show() {
    const [n, all] = [list.selected().length, isSearch() ? 'matching messages' : 'messages in the queue']
    fill(summary, isWhole ? `All ${all} selected` : `${count(n)} selected`)
    setText(whole, isWhole ? 'Clear selection' : `Select all ${all}`)
    for (const one of buttons.children) one.toggleAttribute('disabled', !isWhole && n === 0)
  }

  function update() {
    isWhole = false
    show()
  }
  return { node: el('div', { class: 'selecting', hidden: true }, summary, whole, buttons), redrive, update }
}
