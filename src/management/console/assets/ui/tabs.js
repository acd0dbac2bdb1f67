// Tabs. Only the open one is built and refreshed.

import { query, setQuery } from '../address.js'
import { el, fill, setText } from '../dom.js'
import { count } from '../format.js'
import { refreshNow } from '../poll.js'

/**
 * @typedef {object} View
 * @property {import('../dom.js').Child[]} content
 * @property {() => Promise<void>} [refresh]
 */

/**
 * @typedef {object} Tab
 * @property {string} name in the address, as `?tab=NAME`
 * @property {string} label
 * @property {() => View} open called whenever the tab is selected
 */

/**
 * @param {(Tab | false)[]} offered
 * @param {string} [initial] the tab to open if the address names none; by default the first
 */
export function tabs(offered, initial) {
  const all = offered.filter((tab) => tab !== false)
  const counts = all.map(() => el('span', { class: 'count' }))
  const buttons = all.map((tab, i) => el('button', { type: 'button', role: 'tab', id: `tab-${tab.name}`,
    'aria-controls': 'tab-panel', onclick: () => select(tab.name) }, tab.label, counts[i]))
  const bar = el('div', { class: 'tabs', role: 'tablist', onkeydown: move }, ...buttons)
  const panel = el('div', { class: 'stack', role: 'tabpanel', id: 'tab-panel' })
  let current = -1
  /** @type {View} */
  let view

  /** @param {number} index */
  function show(index) {
    current = index
    buttons.forEach((button, i) => {
      button.setAttribute('aria-selected', String(i === index))
      button.tabIndex = i === index ? 0 : -1
    })
    panel.setAttribute('aria-labelledby', buttons[index].id)
    view = all[index].open()
    fill(panel, ...view.content)
    // On phones the bar scrolls.
    requestAnimationFrame(() => {
      const { offsetLeft, offsetWidth } = buttons[index]
      bar.scrollLeft = offsetLeft - (bar.clientWidth - offsetWidth) / 2
    })
  }

  /** @param {string} name */
  function select(name) {
    const index = all.findIndex((tab) => tab.name === name)
    if (index < 0 || index === current) return
    // Filters and the page number belonged to the other tab's list.
    setQuery({ tab: name }, new URLSearchParams())
    show(index)
    refreshNow()
  }

  /** @param {KeyboardEvent} event */
  function move(event) {
    const next = { ArrowRight: current + 1, ArrowLeft: current - 1, Home: 0, End: -1 }[event.key]
    if (next === undefined) return
    event.preventDefault()
    const index = (next + all.length) % all.length
    select(all[index].name)
    buttons[index].focus()
  }

  /** Shows a number beside a label. @param {string} name @param {number | null} n */
  function setCount(name, n) {
    const at = counts[all.findIndex((tab) => tab.name === name)]
    if (at) setText(at, n === null ? '' : count(n))
  }

  const wanted = query().get('tab') ?? initial
  show(Math.max(0, all.findIndex(({ name }) => name === wanted)))
  return { node: el('div', { class: 'stack' }, bar, panel), select, setCount,
    refresh: async () => { await view.refresh?.() } }
}
