// The search box: a combobox over the console's pages and everything in the broker that has a name.

import { get } from '../api.js'
import { el, fill, link, setText } from '../dom.js'
import { count, counted } from '../format.js'
import { icon } from '../ui/icons.js'

/** Typing is not sent key by key. */
const TYPING_MS = 200
const PAGES_MAX = 4

/** @typedef {import('../ui/icons.js').IconName} IconName */
/** @typedef {{ name: string, detail: string, href: string, icon: IconName }} Result */
/** @typedef {{ label: string, total: number, results: Result[] }} Group */

/** @param {string} page @param {Record<string, string>} query */
const filtered = (page, query) => `${link(page)}?${new URLSearchParams(query)}`

/** @typedef {import('../api.js').With<Api.SearchMatch, keyof Api.SearchMatch>} Match each kind reads only its own fields */

/** @type {Record<Api.SearchKind, [label: string, icon: IconName, href: (match: Match) => string]>} */
const KINDS = {
  queue: ['Queues', 'queue', (m) => link('queues', m.vhost, m.name)],
  stream: ['Streams', 'stream', (m) => link('streams', m.vhost, m.name)],
  data_stream: ['Data streams', 'shards', (m) => link('data-streams', m.vhost, m.name)],
  delivery_stream: ['Delivery streams', 'cloud', (m) => link('delivery-streams', m.vhost, m.name)],
  exchange: ['Exchanges', 'exchange', (m) => link('exchanges', m.vhost, m.name)],
  topic: ['SNS topics', 'topic', (m) => link('topics', m.vhost, m.name)],
  subscription: ['SNS subscriptions', 'link', (m) => link('topics', m.vhost, m.topic, m.id)],
  mqtt_client: ['MQTT clients', 'device', (m) => link('mqtt', m.vhost, m.name)],
  connection: ['Connections', 'connection', (m) => link('connections', m.connection)],
  bridge: ['Bridges', 'bridge', (m) => link('bridges', m.vhost, m.name)],
  jms_subscription: ['JMS subscriptions', 'inbox', (m) => filtered('connections', { tab: 'jms', name: m.name })],
  retained_topic: ['Retained messages', 'message', (m) => filtered('mqtt',
    { tab: 'retained', name: m.name, ...m.name.startsWith('$') && { all: 'true' } })],
  user: ['Users', 'user', (m) => link('users', m.name)],
  access_key: ['Access keys', 'key', (m) => filtered('users', { tab: 'keys', name: m.name })],
  vhost: ['Virtual hosts', 'vhost', (m) => link('vhosts', m.name)],
  policy: ['Policies', 'policy', (m) => filtered('policies',
    { tab: m.operator ? 'operator' : 'policies', name: m.name })],
  trash: ['Trash', 'trash', (m) => filtered('queues/trash', { name: m.name })],
}

/** @param {string} text @returns {Promise<{ groups: Group[], problem?: string }>} */
async function fromBroker(text) {
  try {
    /** @type {Api.SearchResults} */
    const { groups } = await get(`search?${new URLSearchParams({ q: text })}`)
    return { groups: groups.filter(({ kind }) => kind in KINDS).map(({ kind, total, items }) => {
      const [label, shape, href] = KINDS[kind]
      return { label, total, results: items.map((match) => ({ name: match.name, icon: shape,
        href: href(/** @type {Match} */ (match)),
        detail: [match.detail, match.vhost && match.vhost !== '/' && `in ${match.vhost}`].filter(Boolean).join(' · ') })) }
    }) }
  } catch (error) {
    return { groups: [], problem: `Search failed: ${/** @type {Error} */ (error).message}` }
  }
}

/** A name with the text that was searched for in bold. @param {string} name @param {string} text */
function highlighted(name, text) {
  const lower = name.toLowerCase()
  // Some letters change their length with their case.
  const at = lower.length === name.length ? lower.indexOf(text.toLowerCase()) : -1
  if (at < 0) return [name]
  return [name.slice(0, at), el('b', {}, name.slice(at, at + text.length)), name.slice(at + text.length)]
}

/** @param {import('../routes.js').Entry[]} pages @param {string} text @returns {Group[]} */
function pageGroup(pages, text) {
  // At the start of a word only: "er" should not list half of the menu.
  const found = pages.filter(({ label }) => ` ${label.toLowerCase()}`.includes(` ${text.toLowerCase()}`))
  const results = found.slice(0, PAGES_MAX).map(({ page, label, icon }) =>
    ({ name: label, detail: '', href: link(page), icon }))
  return results.length > 0 ? [{ label: 'Pages', total: results.length, results }] : []
}

/** @param {Group} group @param {number} number @param {string} text */
function groupNode({ label, total, results }, number, text) {
  return el('div', { role: 'group', 'aria-label': label },
    el('div', { class: 'results-heading', 'aria-hidden': 'true' }, label,
      total > results.length && el('span', {}, `${results.length} of ${count(total)}`)),
    ...results.map(({ name, detail, href, icon: shape }, i) =>
      el('a', { role: 'option', id: `result-${number}-${i}`, href, tabindex: '-1', title: name }, icon(shape),
        el('span', {}, ...highlighted(name, text)), ' ', detail && el('small', {}, detail))))
}

/** @param {import('../routes.js').Entry[]} pages */
export function searchBox(pages) {
  const input = el('input', { type: 'search', role: 'combobox', 'aria-label': 'Search',
    placeholder: 'Search queues, clients, topics', 'aria-autocomplete': 'list', 'aria-expanded': 'false',
    'aria-controls': 'search-results', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false',
    enterkeyhint: 'go', maxlength: 250, onkeydown: onKey, onblur: () => setOpen(false), onfocus: () => void find(),
    oninput: () => {
      clearTimeout(typing)
      typing = setTimeout(find, TYPING_MS)
    } })
  const list = el('div', { role: 'listbox', id: 'search-results', 'aria-label': 'Search results', onclick: close,
    onpointermove: ({ target }) => activate(target.closest('[role="option"]') ?? active) })
  const message = el('p', { class: 'muted' })
  // The input keeps the focus while a result is clicked.
  const popup = el('div', { class: 'results', hidden: true, onmousedown: (event) => event.preventDefault() },
    list, message)
  const announcement = el('span', { class: 'hidden', role: 'status' })
  /** @type {number | undefined} */
  let typing
  /** @type {HTMLAnchorElement | undefined} */
  let active
  /** The text whose results are in the list. */
  let shown = ''

  /** @param {boolean} isOpen */
  function setOpen(isOpen) {
    popup.hidden = !isOpen
    input.setAttribute('aria-expanded', String(isOpen && !list.hidden))
    if (!isOpen) activate(undefined)
  }

  /** @param {HTMLAnchorElement | undefined} option */
  function activate(option) {
    active?.removeAttribute('aria-selected')
    active = option
    option?.setAttribute('aria-selected', 'true')
    if (option) input.setAttribute('aria-activedescendant', option.id)
    else input.removeAttribute('aria-activedescendant')
  }

  function close() {
    input.value = ''
    setOpen(false)
  }

  async function find() {
    clearTimeout(typing)
    const text = input.value.trim()
    if (!text) return setOpen(false)
    const { groups, problem } = await fromBroker(text)
    if (input.value.trim() !== text || document.activeElement !== input) return
    const all = [...pageGroup(pages, text), ...groups]
    fill(list, ...all.map((group, i) => groupNode(group, i, text)))
    list.hidden = all.length === 0
    setText(message, problem ?? (list.hidden ? `No results for “${text}”` : ''))
    const options = list.querySelectorAll('a')
    setText(announcement, message.textContent || counted(options.length, 'result'))
    shown = text
    setOpen(true)
    activate(options[0])
    list.scrollTop = 0
  }

  /** @param {1 | -1} step */
  function move(step) {
    if (popup.hidden) return void find()
    const options = [...list.querySelectorAll('a')]
    activate(options.at(((active ? options.indexOf(active) : -1) + step) % options.length))
    active?.scrollIntoView({ block: 'nearest' })
  }

  async function choose() {
    // Enter must not open a result of what was typed before.
    if (popup.hidden || shown !== input.value.trim()) await find()
    active?.click()
  }

  /** @param {KeyboardEvent} event */
  function onKey(event) {
    if (event.isComposing) return
    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') move(event.key === 'ArrowDown' ? 1 : -1)
    else if (event.key === 'Enter') void choose()
    else if (event.key === 'Escape') close()
    else return
    event.preventDefault()
  }

  const node = el('div', { class: 'search', role: 'search' }, icon('search'), input,
    el('kbd', { class: 'wide', 'aria-hidden': 'true' }, '/'), popup, announcement)
  return { node, focus: () => input.focus() }
}
