// The result of a request for each of several moves.

import { el } from '../../dom.js'
import { status } from '../../ui/badge.js'
import { rowsOf } from '../../ui/table.js'

/** @typedef {Api.StartMoveResult & { vhost?: string }} Result */

/** Refusals come first. @param {Result[]} results */
export function resultsTable(results) {
  const rows = rowsOf({ caption: 'Results', key: (/** @type {Result} */ one) => JSON.stringify([one.vhost, one.name]), columns: [
    { label: 'Name', text: (one) => one.name, note: ({ vhost = '/' }) => vhost === '/' ? '' : vhost },
    { label: 'Result', content: ({ error }) => error
      ? el('div', {}, status('Refused', 'danger'), el('span', { class: 'cell' }, error)) : status('Started', 'ok') },
  ] })
  rows.update(results.toSorted((a, b) => Number(!a.error) - Number(!b.error)))
  return rows.node
}
