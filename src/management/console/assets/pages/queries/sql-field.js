// A textarea with line numbers and a mark at an error. A copy of the text lies behind it and wraps in
// the same places: it gives the height, and carries the numbers and the mark.

import { el, patch } from '../../dom.js'

/**
 * The line before, at and after a column. The worker counts code points, and JavaScript does not.
 * @param {string} line
 * @param {number} column
 */
function split(line, column) {
  const before = [...line].slice(0, column - 1).join('')
  const [word] = /^(?:[\p{L}\p{N}_]+|`[^`]*`|'[^']*'|.|)/su.exec(line.slice(before.length)) ?? ['']
  return [before, word, line.slice(before.length + word.length)]
}

/** @param {string} describedBy the id of the element that has the result of the check */
export function sqlField(describedBy) {
  const input = el('textarea', { 'aria-label': 'SQL', 'aria-describedby': describedBy, spellcheck: 'false',
    autocapitalize: 'none', autocomplete: 'off', autocorrect: 'off', oninput: () => mark(null),
    placeholder: 'CREATE TABLE …;\nINSERT INTO … SELECT …;' })
  const lines = el('div', { 'aria-hidden': 'true' })

  /** @param {Api.QueryProblem | null} problem */
  function mark(problem) {
    input.setAttribute('aria-invalid', String(problem !== null))
    patch(lines, ...input.value.split('\n').map((line, i) => {
      if (i + 1 !== problem?.line) return el('div', {}, line)
      const [before, word, after] = split(line, problem.column ?? 1)
      return el('div', { class: 'faulty' }, before, el('mark', {}, word), after)
    }))
  }

  /** Moves the caret to an error. @param {Api.QueryProblem} problem */
  function goTo({ line, column }) {
    const all = input.value.split('\n')
    const index = Math.min(line ?? 1, all.length) - 1
    const at = [...all.slice(0, index), split(all[index], column ?? 1)[0]].join('\n').length
    input.focus({ preventScroll: true })
    input.setSelectionRange(at, at)
    lines.children[index].scrollIntoView({ block: 'center' })
  }

  /** @param {string} text */
  function set(text) {
    input.value = text
    mark(null)
  }

  /** Like typing over all of the text, so that it can be undone. @param {string} text */
  function replace(text) {
    input.focus()
    input.select()
    if (document.execCommand('insertText', false, text)) return
    input.value = text
    input.dispatchEvent(new Event('input', { bubbles: true }))
  }

  mark(null)
  return { node: el('div', { class: 'sql-field' }, el('div', {}, lines, input)), input, mark, goTo, set, replace }
}
