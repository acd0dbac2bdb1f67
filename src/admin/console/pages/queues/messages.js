// The messages of a queue: looking at them changes nothing; what is ticked can be acted on.

import { get, path } from '../../api.js'
import { el, field, fill, link, setText } from '../../dom.js'
import { count, counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { errands } from './message-actions.js'
import { messageList } from './message-list.js'
import { publish } from './publish.js'

/** @typedef {{ messages: import('./message.js').Message[], looked_at: number, next: string | null }} Answer */

const PAGE = 50
/** What is shown of a body at first. */
const GLANCE_BYTES = 4_096

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function messages({ names: [vhost, queue], query }) {
  const base = path`queues/${vhost}/${queue}`
  const search = searchForm(query, () => turn(null))
  /** @type {string | null} */
  let after = query.get('after')
  /** @type {Answer | null} what was asked for last; `null` if something else is wanted */
  let found = null
  /** How often something else was wanted. An answer that is under way meanwhile is out of date. */
  let changes = 0

  const about = el('p', { class: 'verdict' })
  const error = el('p', { class: 'error', role: 'alert' })
  const nothing = el('p', { class: 'empty' })
  const list = messageList(vhost, queue, () => choice.update())
  const choice = selection(vhost, queue, list.chosen, search.conditions, forget)
  const next = el('button', { type: 'button', onclick: () => turn(found?.next ?? null) })
  const first = el('button', { type: 'button', onclick: () => turn(null) }, 'Back to the first')
  const pager = el('nav', { class: 'pager', 'aria-label': 'Pages of messages' }, first, next)

  function forget() {
    found = null
    changes += 1
  }

  /** Shows what comes behind a place. @param {string | null} place */
  function turn(place) {
    after = place
    const words = new URLSearchParams({ ...search.conditions(), ...place && { after: place } })
    history.replaceState(null, '', `${link('queues', vhost, queue, 'messages')}${words.size ? `?${words}` : ''}`)
    forget()
    refreshNow()
  }

  /** @param {Answer} answer */
  function show({ messages: shown, looked_at: looked, next: more }) {
    list.show(shown)
    // Only what has died elsewhere can go back there.
    choice.back.hidden = !shown.some(({ deaths }) => deaths.some((death) => death.queue !== queue))
    choice.node.hidden = shown.length === 0
    nothing.hidden = shown.length > 0 || error.hasChildNodes()
    const isSearch = Object.keys(search.conditions()).length > 0
    setText(nothing, !isSearch ? `No message is ready ${after ? 'here' : 'in the queue'}.`
      : more ? `None among the ${count(looked)} looked at. There are more.` : `None of ${count(looked)} matches.`)
    setText(next, isSearch && shown.length < PAGE ? 'Go on searching' : 'Next')
    next.hidden = !more
    first.hidden = !after
    pager.hidden = next.hidden && first.hidden
  }

  async function refresh() {
    /** @type {import('./queues.js').Queue} */
    const now = await get(base)
    const held = now.messages_unacknowledged
    setText(about, `${counted(now.messages_ready, 'message')} ready${
      held ? `, and ${count(held)} with consumers` : ''}. Looking leaves them as they are.`)
    if (found) return
    const words = new URLSearchParams({ ...search.conditions(), ...after && { after },
      limit: String(PAGE), truncate: String(GLANCE_BYTES) })
    fill(error)
    const asked = changes
    /** @type {Answer} */
    const answer = await get(`${base}/messages?${words}`).catch((failure) => {
      // It may go well the next time.
      if (![400, 403, 404].includes(failure.status)) throw failure
      // A selector that makes no sense is said at its field, not as a failure of the page.
      fill(error, failure.message)
      return { messages: [], looked_at: 0, next: null }
    })
    if (asked !== changes) return
    found = answer
    show(answer)
  }
  search.node.append(el('button', { type: 'button', onclick: () => turn(after) }, 'Look again'),
    button('Publish', () => publish(vhost, { routingKey: queue }, () => turn(null))))
  return { title: `Messages in ${queue}`, refresh, content: [
    el('p', { class: 'path' }, el('a', { href: link('queues') }, 'Queues'), ` in ${vhost} · `,
      el('a', { href: link('queues', vhost, queue) }, queue)),
    about, search.node, error, choice.node, el('div', { class: 'table' }, list.node, nothing), pager] }
}

/** @param {URLSearchParams} query @param {() => void} onSearch */
function searchForm(query, onSearch) {
  const text = el('input', { type: 'search', value: query.get('text') ?? '', placeholder: 'Any' })
  const selector = el('input', { type: 'search', value: query.get('selector') ?? '', spellcheck: 'false',
    placeholder: "region = 'eu' AND attempt > 2" })
  /** @returns {Record<string, string>} */
  const typed = () => ({ ...text.value && { text: text.value },
    ...selector.value && { selector: selector.value } })
  // What is typed and not searched for says nothing of the messages that are shown or acted on.
  let searched = typed()
  const node = el('form', { class: 'bar', role: 'search', onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault()
    searched = typed()
    onSearch()
  } }, field('Text in the body', text), field('Selector on headers', selector), el('button', {}, 'Search'))
  return { node, conditions: () => searched }
}

/**
 * What is chosen, and what can be done with it.
 * @param {string} vhost
 * @param {string} queue
 * @param {Set<number>} chosen
 * @param {() => Record<string, string>} conditions
 * @param {() => void} then
 */
function selection(vhost, queue, chosen, conditions, then) {
  /** Whether all that match are meant, on whichever page. */
  let isWhole = false
  const words = el('span', { class: 'muted', role: 'status' })
  const whole = el('button', { type: 'button', class: 'quiet', onclick: () => {
    isWhole = !isWhole
    say()
  } })
  const matching = () => Object.keys(conditions()).length ? 'all that match' : 'all in the queue'
  const { node: actions, back } = errands(vhost, queue, () => !isWhole ? { sequences: [...chosen] }
    : Object.keys(conditions()).length ? conditions() : { all: true }, then)

  function say() {
    setText(words, isWhole ? `Chosen: ${matching()}.`
      : chosen.size ? `${counted(chosen.size, 'message')} chosen.` : 'Tick messages to act on them.')
    setText(whole, isWhole ? 'Choose none' : `Choose ${matching()}`)
    for (const one of actions.children) one.toggleAttribute('disabled', !isWhole && chosen.size === 0)
  }
  const update = () => {
    isWhole = false
    say()
  }
  update()
  return { node: el('div', { class: 'selecting' }, words, whole, actions), back, update }
}
