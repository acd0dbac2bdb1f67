// The building blocks of a page: cards, statistics, property lists, notices and empty states.

import { el, patch } from '../dom.js'
import { icon } from './icons.js'

/** @typedef {import('../dom.js').Child} Child */

/**
 * @param {object} options
 * @param {string} [options.title]
 * @param {Child} [options.description]
 * @param {Child[]} [options.actions]
 * @param {boolean} [options.isFlush] the content reaches the edges, as a table does
 * @param {...Child} children
 */
export function card({ title, description, actions = [], isFlush }, ...children) {
  const head = (title || actions.length > 0) && el('div', { class: 'card-head' },
    el('div', {}, title && el('h2', {}, title), description && el('p', { class: 'muted' }, description)),
    actions.length > 0 && el('div', { class: 'actions' }, ...actions))
  return el('section', { class: 'card' }, head,
    el('div', { class: isFlush ? 'card-flush' : 'card-body' }, ...children))
}

/** Cards side by side where there is room. @param {...Child} children */
export const grid = (...children) => el('div', { class: 'card-grid' }, ...children)

/** Blocks one below the other. @param {...Child} children */
export const stack = (...children) => el('div', { class: 'stack' }, ...children)

/**
 * @typedef {object} Stat
 * @property {string} label
 * @property {string} value
 * @property {string} [unit]
 * @property {string} [note] a line below the value
 * @property {'warning' | 'danger' | false} [tone]
 */

/** A row of headline numbers. @param {string[]} [labels] shown until the first update */
export function stats(labels = []) {
  const node = el('dl', { class: 'stats' })
  /** @param {(Stat | false)[]} all */
  const update = (all) => patch(node, ...all.map((one) => one && el('div', { class: one.tone || null },
    el('dt', {}, one.label),
    el('dd', {}, el('b', {}, one.value), one.unit && el('span', {}, ` ${one.unit}`),
      one.note && el('small', {}, one.note)))))
  update(labels.map((label) => ({ label, value: '–' })))
  return { node, update }
}

/** @typedef {[label: string, value: Child] | false | null | undefined} Property */

/**
 * Labels with their values, in as many columns as fit. An empty value shows as a dash.
 * @param {Property[]} [initial]
 * @param {{ isNarrow?: boolean }} [options] `isNarrow`: one column, with values beside their labels
 */
export function properties(initial = [], { isNarrow } = {}) {
  const node = el('dl', { class: isNarrow ? 'properties narrow' : 'properties' })
  /** @param {Property[]} all */
  const update = (all) => patch(node, ...all.map((one) => one && el('div', {}, el('dt', {}, one[0]),
    el('dd', {}, one[1] || one[1] === 0 ? one[1] : el('span', { class: 'muted' }, '–')))))
  update(initial)
  return { node, update }
}

/** @typedef {'ok' | 'warning' | 'danger' | 'info'} NoticeTone */

/** A coloured message. @param {NoticeTone} tone @param {...Child} children */
export function notice(tone, ...children) {
  return el('div', { class: `notice ${tone}` }, icon(tone), el('div', {}, ...children))
}

/** A place for content that comes and goes, such as a notice. It takes no room while it is empty. */
export function slot() {
  const node = el('div', { class: 'slot stack' })
  return { node, update: (/** @type {Child[]} */ ...children) => patch(node, ...children) }
}

/**
 * What would be here, and how to get it.
 * @param {object} options
 * @param {import('./icons.js').IconName} [options.icon]
 * @param {string} options.title
 * @param {Child} [options.text]
 * @param {Child[]} [options.actions]
 */
export function emptyState({ icon: name, title, text, actions = [] }) {
  return el('div', { class: 'empty-state' }, name && icon(name), el('p', { class: 'title' }, title),
    text && el('p', { class: 'muted' }, text),
    actions.length > 0 && el('div', { class: 'actions' }, ...actions))
}

/**
 * How much of a limit is used. Full is always bad.
 * @param {string} label
 * @param {number} part 0 to 1
 * @param {string} text such as "120 MiB of 2 GiB"
 */
export function meter(label, part, text) {
  const tone = part >= 1 ? 'danger' : part >= 0.8 ? 'warning' : 'ok'
  return el('div', { class: `meter ${tone}` }, el('span', {}, label), el('span', { class: 'muted' }, text),
    el('progress', { 'aria-label': label, max: 1, value: Math.min(1, Math.max(0, part || 0)).toFixed(3) }))
}
