// A state in a table, with its cause below it. On phones, it also has the figures whose columns are hidden.

import { el } from '../../dom.js'
import { count, rate } from '../../format.js'
import { status } from '../../ui/badge.js'

/** @param {Omit<import('./model.js').Direction, 'isUp'>} state */
export function stateCell({ label, tone, detail, cause, rate: speed, backlog }) {
  return el('div', { class: 'link-state' }, status(label, tone), detail && el('small', {}, ` ${detail}`),
    el('small', { class: 'link-figures' }, `${rate(speed)}/s`, backlog ? `, backlog ${count(backlog)}` : ''),
    cause && el('small', { class: 'cell' }, cause))
}
