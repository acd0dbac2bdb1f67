// A table of messages that can be selected and opened.

import { el } from '../../dom.js'
import { rowsOf } from '../../ui/table.js'

/** A body in one line, which opens its message. @param {string} body @param {string} note @param {() => void} open */
export const messageLine = (body, note, open) => el('div', { class: 'message-line' },
  el('button', { type: 'button', 'aria-haspopup': 'dialog', onclick: open }, body), note && el('small', {}, note))

/**
 * @template Row
 * @param {object} options
 * @param {(row: Row) => string} options.key
 * @param {(row: Row) => string} options.body in one line
 * @param {(row: Row) => string} options.note below the body
 * @param {(row: Row) => void} options.open
 * @param {() => void} options.onSelect called whenever the selection changes
 * @param {import('../../ui/table.js').Column<Row>[]} options.columns after the body
 */
export function messageList({ key, body, note, open, onSelect, columns }) {
  /** @type {Map<HTMLInputElement, Row>} */
  const boxes = new Map()
  const all = el('input', { type: 'checkbox', 'aria-label': 'Select all on this page', onchange: () => selectAll(all.checked) })
  const selected = () => [...boxes].filter(([box]) => box.checked).map(([, row]) => row)

  function changed() {
    const n = selected().length
    all.checked = n > 0 && n === boxes.size
    all.indeterminate = n > 0 && n < boxes.size
    onSelect()
  }

  /** @param {boolean} isSelected */
  function selectAll(isSelected) {
    for (const box of boxes.keys()) box.checked = isSelected
    changed()
  }

  /** @param {Row} row */
  function tick(row) {
    const box = el('input', { type: 'checkbox', 'aria-label': `Select message ${key(row)}`, onchange: changed })
    boxes.set(box, row)
    return box
  }

  const opener = (/** @type {Row} */ row) => messageLine(body(row), note(row), () => open(row))

  const rows = rowsOf({ caption: 'Messages', key,
    columns: [{ label: '', isTick: true, control: tick }, { label: 'Body', control: opener }, ...columns] })
  rows.node.classList.add('message-list')
  rows.node.querySelector('th')?.replaceChildren(all)

  /** Shows other messages, with none selected. @param {Row[]} messages @param {HTMLElement} empty */
  function show(messages, empty) {
    boxes.clear()
    rows.update([])
    rows.update(messages, empty)
    changed()
  }
  return { node: rows.node, show, selected, selectAll }
}
