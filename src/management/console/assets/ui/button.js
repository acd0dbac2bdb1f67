// Buttons, and links that look like them.

import { el } from '../dom.js'
import { may } from '../user.js'
import { icon } from './icons.js'
import { announce } from './toast.js'

/**
 * @typedef {object} Look
 * @property {'danger' | 'primary' | 'quiet' | 'quiet danger'} [kind] `quiet` is for rows of tables
 * @property {import('./icons.js').IconName} [icon]
 * @property {string} [name] what a screen reader says where the label alone is ambiguous
 */

/**
 * If the user lacks `tag`, the button stays there, greyed out, and says what is missing.
 * @param {string} label
 * @param {() => unknown} press an error that it throws is announced
 * @param {Look & { tag?: import('../user.js').Tag }} [options]
 */
export function button(label, press, { tag, kind, name, icon: shape } = {}) {
  const reason = tag && !may(tag) ? `Requires the ${tag} tag. An administrator can add it.` : null
  const act = async () => {
    try {
      await press()
    } catch (error) {
      announce(error instanceof Error ? error.message : String(error))
    }
  }
  return el('button', {
    type: 'button', class: kind, 'aria-disabled': reason && 'true', title: reason,
    'aria-label': name, onclick: () => reason ? announce(reason) : act(),
  }, shape && icon(shape), label)
}

/** @param {string} label @param {string} href @param {Look} [options] */
export function linkButton(label, href, { kind, name, icon: shape } = {}) {
  return el('a', { class: kind ? `button ${kind}` : 'button', href, 'aria-label': name },
    shape && icon(shape), label)
}

/** Buttons in a row. @param {...import('../dom.js').Child} children */
export const actions = (...children) => el('div', { class: 'actions' }, ...children)
