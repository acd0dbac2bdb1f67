// The form that searches messages. Its conditions are named as in the API and in the page's address.

import { query } from '../../address.js'
import { el } from '../../dom.js'
import { icon } from '../../ui/icons.js'

/** @typedef {{ name: string, node: HTMLElement, value: () => string }} Condition */

/**
 * @param {string} name
 * @param {string} label
 * @param {import('../../ui/icons.js').IconName} shape
 * @param {string} [placeholder]
 * @returns {Condition}
 */
export function textCondition(name, label, shape, placeholder = label) {
  const input = el('input', { type: 'search', value: query().get(name) ?? '', 'aria-label': label, placeholder,
    autocapitalize: 'none', spellcheck: 'false' })
  // An ID that was copied from a log often has spaces around it.
  return { name, node: el('div', { class: 'filter' }, icon(shape), input), value: () => input.value.trim() }
}

/** @param {() => void} onSearch @param {Condition[]} [more] besides text and selector */
export function searchForm(onSearch, more = [], textLabel = 'Text in the body') {
  const all = [textCondition('text', textLabel, 'search'),
    textCondition('selector', 'Selector', 'filter', "Selector, such as region = 'eu'"), ...more]
  /** @returns {Record<string, string>} */
  const typed = () => Object.fromEntries(all.map(({ name, value }) => [name, value()]).filter(([, value]) => value))
  // What is typed but not submitted says nothing about the messages that are shown or acted on.
  let searched = typed()
  const node = el('form', { class: 'toolbar', role: 'search', 'aria-label': 'Messages', onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault()
    searched = typed()
    onSearch()
  } }, ...all.map((one) => one.node), el('button', {}, 'Search'))
  return { node, conditions: () => searched }
}
