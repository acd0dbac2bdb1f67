// A state in a table, with its cause below it.

import { el } from '../../dom.js'
import { status } from '../../ui/badge.js'

/** @param {Pick<import('./model.js').Direction, 'label' | 'tone' | 'detail' | 'cause'>} state */
export function stateCell({ label, tone, detail, cause }) {
  return el('div', { class: 'link-state' }, status(label, tone), detail && el('small', {}, ` ${detail}`),
    cause && el('small', { class: 'cell' }, cause))
}
