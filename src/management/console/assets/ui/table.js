// Tables whose rows are updated in place, so that a refresh moves neither focus nor selection.

import { el, patch } from '../dom.js'
import { card, emptyState } from './card.js'

/** @typedef {import('../dom.js').Child} Child */

/**
 * The name of a field of `Row`; nested fields are separated by dots.
 * @template Row
 * @typedef {{ [Key in keyof Row & string]: Key | (NonNullable<Row[Key]> extends string | number | boolean | unknown[]
 *   ? never : `${Key}.${Field<NonNullable<Row[Key]>>}`) }[keyof Row & string]} Field
 */

/**
 * A column has one of `text`, `content` and `control`.
 * @template Row
 * @template {string} [Sort=NoInfer<Field<Row>>] a parameter, so that the column also fits rows with more fields
 * @typedef {object} Column
 * @property {string} label
 * @property {(row: Row) => string} [text]
 * @property {(row: Row) => string | null} [href] makes the text a link
 * @property {(row: Row) => string} [note] a second, smaller line below the text
 * @property {(row: Row) => Child} [content] badges and the like; replaced only when it has changed
 * @property {(row: Row, latest: () => Row) => HTMLElement} [control] built once for each row
 * @property {(row: Row, td: HTMLElement) => void} [draw]
 * @property {boolean} [isNumber]
 * @property {string} [isFor] what a screen reader calls a column without a label
 * @property {boolean} [isTick]
 * @property {boolean} [isWide] left out on phones
 * @property {boolean} [isNarrow] shown only on phones
 * @property {Sort} [sort]
 */

/**
 * The bare table, for a dialog or inside a card.
 * @template Row
 * @param {object} options
 * @param {string} options.caption read out, not shown
 * @param {(Column<Row> | false)[]} options.columns
 * @param {(row: Row) => string} options.key
 * @param {string | HTMLElement} [options.empty]
 * @param {(field: string) => void} [options.onSort]
 */
export function rowsOf({ caption, columns: offered, key, empty, onSort }) {
  const columns = offered.filter((column) => column !== false)
  /** @type {Map<string, { tr: HTMLTableRowElement, row: Row }>} */
  let shown = new Map()
  const headings = columns.map((column) => heading(column, onSort))
  const body = el('tbody')
  const scroller = el('div', { class: 'table', hidden: true },
    el('table', { 'aria-label': caption }, el('thead', {}, el('tr', {}, ...headings)), body))
  const nothing = el('div', {}, el('p', { class: 'loading' }, 'Loading…'))
  const none = empty instanceof HTMLElement ? empty : emptyState({ title: empty ?? `No ${caption.toLowerCase()}` })

  /** @param {Row} row */
  function create(row) {
    const entry = { tr: el('tr'), row }
    entry.tr.append(...columns.map((column) =>
      el('td', { class: classes(column) }, column.control?.(row, () => entry.row))))
    return entry
  }

  /** @param {Row[]} rows @param {HTMLElement} [instead] shown if there are no rows */
  function update(rows, instead = none) {
    const keys = new Set(rows.map(key))
    // Rows that are gone go first; otherwise all later ones would be moved, and lose the focus.
    for (const [name, { tr }] of shown) if (!keys.has(name)) tr.remove()
    /** @type {typeof shown} */
    const next = new Map()
    for (const row of rows) {
      const name = key(row)
      if (next.has(name)) continue
      const entry = shown.get(name) ?? create(row)
      entry.row = row
      columns.forEach((column, n) => write(column, row, entry.tr.cells[n]))
      const place = body.children[next.size]
      if (place !== entry.tr) body.insertBefore(entry.tr, place ?? null)
      next.set(name, entry)
    }
    shown = next
    scroller.hidden = rows.length === 0
    nothing.hidden = rows.length > 0
    if (nothing.firstChild !== instead) nothing.replaceChildren(instead)
    // The keyboard must be able to scroll it.
    if (scroller.scrollWidth > scroller.clientWidth) scroller.tabIndex = 0
    else scroller.removeAttribute('tabindex')
  }

  /** @param {string} field @param {boolean} isReverse */
  function markSort(field, isReverse) {
    columns.forEach((column, i) => {
      if (column.sort === field) headings[i].setAttribute('aria-sort', isReverse ? 'descending' : 'ascending')
      else headings[i].removeAttribute('aria-sort')
    })
  }

  return { node: el('div', {}, scroller, nothing), update, markSort }
}

/**
 * A table in a card, for rows that are always few. `list.js` has those that can be many.
 * @template Row
 * @param {object} options
 * @param {string} options.caption
 * @param {(Column<Row> | false)[]} options.columns
 * @param {(row: Row) => string} options.key
 * @param {string | HTMLElement} [options.empty]
 * @param {Child} [options.description]
 * @param {Child[]} [options.actions]
 * @param {boolean} [options.hasHeading] false if the page or the tab says the same
 */
export function table({ description, actions, hasHeading = true, ...options }) {
  const rows = rowsOf(options)
  const title = hasHeading ? options.caption : undefined
  return { node: card({ title, description, actions, isFlush: true }, rows.node), update: rows.update }
}

/** @template Row @param {Column<Row>} column */
const classes = ({ label, isNumber, isWide, isNarrow, isTick }) =>
  [isNumber && 'number', isWide && 'wide', isNarrow && 'phone-only', isTick ? 'tick' : !label && 'row-actions']
    .filter(Boolean).join(' ') || null

/** @template Row @param {Column<Row>} column @param {((field: string) => void) | undefined} onSort */
function heading(column, onSort) {
  const { label, sort } = column
  const content = sort && onSort
    ? el('button', { type: 'button', onclick: () => onSort(sort) }, label)
    : label || el('span', { class: 'hidden' }, column.isFor ?? 'Actions')
  return el('th', { scope: 'col', class: classes(column) }, content)
}

/** @template Row @param {Column<Row>} column @param {Row} row @param {HTMLElement} td */
function write({ text, href, note, content, draw }, row, td) {
  draw?.(row, td)
  if (content) patch(td, content(row))
  if (!text) return
  const [words, address, below] = [text(row), href?.(row), note?.(row)]
  patch(td, address ? el('a', { class: 'cell', href: address, title: words }, words)
    : el('span', { class: 'cell' }, words), below ? el('small', { class: 'cell' }, below) : null)
}
