// The result of an action, shown briefly and read out by screen readers.

import { el, setText } from '../dom.js'

const SHOWN_MS = 6_000

/** Where announcements appear. */
export const announcements = el('p', { class: 'toast', role: 'status' })
/** @type {number | undefined} */
let clearing

/** @param {string} text */
export function announce(text) {
  setText(announcements, text)
  clearTimeout(clearing)
  clearing = setTimeout(() => setText(announcements, ''), SHOWN_MS)
}
