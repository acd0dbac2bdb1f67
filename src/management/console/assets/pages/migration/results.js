// The result of a request for each of several moves.

import { el } from '../../dom.js'
import { status } from '../../ui/badge.js'
import { rowsOf } from '../../ui/table.js'
import { countOrDash, withoutOptions } from './model.js'

/** @typedef {Partial<Api.StartMoveResult> & { name: string, vhost?: string }} Result */

/** @param {Result} result */
export const isAccepted = ({ error, skipped }) => !error && !skipped

/** @param {Result} result @param {string} accepted */
function outcome({ error, skipped, warning }, accepted) {
  const badge = error ? status('Refused', 'danger') : skipped ? status('Skipped', 'neutral') : status(accepted, 'ok')
  return el('div', {}, badge, ...[error, skipped, warning].map((text) => text && el('span', { class: 'cell' }, withoutOptions(text))))
}

/** Refusals come first. @param {Result[]} results @param {string} [accepted] the label of the others */
export function resultsTable(results, accepted = 'Started') {
  const isSurveyed = results.some((one) => typeof one.clients === 'number')
  const rows = rowsOf({ caption: 'Results', key: (/** @type {Result} */ one) => JSON.stringify([one.vhost, one.name]), columns: [
    { label: 'Name', text: (one) => one.name, note: ({ vhost = '/' }) => vhost === '/' ? '' : vhost },
    { label: 'Result', content: (one) => outcome(one, accepted) },
    isSurveyed && { label: 'Messages', text: (one) => countOrDash(one.messages), isNumber: true },
    isSurveyed && { label: 'Old clients', text: (one) => countOrDash(one.clients), isNumber: true, isWide: true },
  ] })
  rows.update(results.toSorted((a, b) => Number(isAccepted(a)) - Number(isAccepted(b))))
  return rows.node
}
