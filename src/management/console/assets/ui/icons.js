// Icons. They are decoration: a label or an `aria-label` always says the same.

import { svg } from '../dom.js'
import { SHAPES } from './icon-shapes.js'

/** @typedef {keyof typeof SHAPES} IconName */

/** @param {IconName} name */
export function icon(name) {
  return svg('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': 'true' },
    svg('path', { d: SHAPES[name] }))
}

export function logo() {
  return svg('svg', { class: 'logo', viewBox: '0 0 32 32', 'aria-hidden': 'true' },
    svg('rect', { width: 32, height: 32, rx: 8 }),
    svg('path', { d: 'M6 8c5 0 5.5 6 10 6s5-6 10-6v16c-5 0-5.5-6-10-6s-5 6-10 6z' }))
}
