// One box that finds pages, queues, exchanges, connections and users.

import { get } from '../api.js'
import { el, fill, link } from '../dom.js'
import { icon } from '../ui/icons.js'
import { may } from '../user.js'

const WAIT_MS = 250

/** @typedef {{ kind: string, text: string, href: string }} Found */

/** @param {Found[]} pages */
export function searchBox(pages) {
  const input = el('input', {
    type: 'search', placeholder: 'Search', 'aria-label': 'Search pages, queues, users',
    oninput: later, onkeydown: choose,
  })
  const results = el('ul', { class: 'results', hidden: true, onkeydown: choose, onclick: close })
  /** @type {number | undefined} */
  let timer

  function later() {
    clearTimeout(timer)
    timer = setTimeout(find, WAIT_MS)
  }

  async function find() {
    const words = input.value.trim()
    if (!words) return close()
    const own = pages.filter(({ text }) => text.toLowerCase().includes(words.toLowerCase()))
    const found = [...own, ...await fromBroker(words)]
    if (input.value.trim() !== words) return
    results.hidden = false
    fill(results, ...found.map(({ kind, text, href }) => el('li', {},
      el('a', { href }, el('span', {}, text), el('small', {}, kind)))),
    found.length === 0 && el('li', { class: 'empty' }, `Nothing has “${words}” in its name.`))
  }

  function close() {
    results.hidden = true
    input.value = ''
  }

  /** @param {KeyboardEvent} event */
  function choose(event) {
    const links = [...results.querySelectorAll('a')]
    const at = links.indexOf(/** @type {HTMLAnchorElement} */ (document.activeElement))
    if (event.key === 'ArrowDown') links[Math.min(at + 1, links.length - 1)]?.focus()
    else if (event.key === 'ArrowUp') (links[at - 1] ?? input).focus()
    else if (event.key === 'Enter' && at < 0) links[0]?.click()
    else if (event.key === 'Escape') {
      close()
      input.focus()
    } else return
    event.preventDefault()
  }

  const node = el('div', { class: 'search', role: 'search', onfocusout: leave }, icon('search'), input,
    el('kbd', { class: 'wide', 'aria-hidden': 'true' }, '/'), results)
  /** @param {FocusEvent} event */
  function leave(event) {
    if (!node.contains(/** @type {Node | null} */ (event.relatedTarget))) results.hidden = true
  }
  return { node, focus: () => input.focus() }
}

/** @param {string} words @returns {Promise<Found[]>} */
async function fromBroker(words) {
  const query = new URLSearchParams({ page: '1', page_size: '6', name: words })
  /** @type {Found[]} */
  const found = []
  // One after the other: a search must not load the broker more than a page does.
  for (const kind of ['queues', 'exchanges', 'connections']) {
    const answer = await get(`${kind}?${query}`).catch(() => ({ items: [] }))
    for (const { name, vhost } of answer.items) {
      const names = kind === 'connections' ? [name] : [vhost, name]
      if (name) found.push({ kind: kind.slice(0, -1), text: name, href: link(kind, ...names) })
    }
  }
  if (may('administrator')) {
    /** @type {{ name: string }[]} */
    const users = await get('users').catch(() => [])
    const matching = users.filter(({ name }) => name.toLowerCase().includes(words.toLowerCase()))
    found.push(...matching.slice(0, 6).map(
      ({ name }) => ({ kind: 'user', text: name, href: link('users') })))
  }
  return found
}
