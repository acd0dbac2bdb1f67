// Buttons, and links that look like them.

import { el } from '../dom.js'
import { addGuard, applyGuard } from '../permissions.js'
import { icon } from './icons.js'
import { announce } from './toast.js'

/**
 * @typedef {object} Look
 * @property {'danger' | 'primary' | 'quiet' | 'quiet danger'} [kind] `quiet` is for rows of tables
 * @property {import('./icons.js').IconName} [icon]
 * @property {string} [name] what a screen reader says where the label alone is ambiguous
 */

/**
 * If the user lacks `tag` or one of `needs`, the button is disabled and gives the reason.
 * @param {string} label
 * @param {() => unknown} press an error that it throws is announced
 * @param {Look & import('../permissions.js').Guard} [options]
 */
export function button(label, press, { tag, needs, kind, name, icon: shape } = {}) {
  const act = async () => {
    const reason = applyGuard(node)
    if (reason) return explain(node, reason)
    try {
      await press()
    } catch (error) {
      announce(error instanceof Error ? error.message : String(error))
    }
  }
  const node = el('button', { type: 'button', class: kind, 'aria-label': name, onclick: act }, shape && icon(shape), label)
  if (tag || needs) addGuard(node, { tag, needs })
  return node
}

/** A toast would be behind an open dialog. @param {HTMLElement} node @param {string} reason */
function explain(node, reason) {
  const error = node.closest('dialog')?.querySelector('.dialog-foot > .error')
  if (error) error.textContent = reason
  else announce(reason)
}

/** @param {string} label @param {string} href @param {Look} [options] */
export function linkButton(label, href, { kind, name, icon: shape } = {}) {
  return el('a', { class: kind ? `button ${kind}` : 'button', href, 'aria-label': name },
    shape && icon(shape), label)
}

/** Buttons in a row. @param {...import('../dom.js').Child} children */
export const actions = (...children) => el('div', { class: 'actions' }, ...children)
