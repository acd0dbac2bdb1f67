// The latest rehearsal of each virtual host.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { count } from '../../format.js'
import { status } from '../../ui/badge.js'
import { card, notice, slot } from '../../ui/card.js'
import { rowsOf } from '../../ui/table.js'

const QUEUES_SHOWN = 200

/** In the order of the table. @type {Record<Api.RehearsalVerdict, [string, 'danger' | 'neutral' | 'ok']>} */
const VERDICTS = { 'no-go': ['No-go', 'danger'], 'not observed': ['Not observed', 'neutral'], go: ['Go', 'ok'] }

/** @param {Api.RehearsedQueue} queue */
const rank = ({ verdict }) => Object.keys(VERDICTS).indexOf(verdict)

/** @param {Api.Rehearsal} one */
const isRunning = ({ state }) => state === 'starting' || state === 'observing'

/** @param {string} title @param {string[]} items */
const itemList = (title, items) => el('div', {}, el('b', {}, title), el('ul', {}, ...items.map((text) => el('li', {}, text))))

/** @param {Api.Rehearsal} one */
function headline(one) {
  if (one.error) return notice('danger', `The rehearsal failed: ${one.error}`)
  if (isRunning(one)) {
    return el('div', { class: 'move-progress' }, el('progress', { 'aria-label': 'Rehearsal', max: one.seconds, value: one.elapsed_seconds }),
      el('small', {}, one.state === 'starting' ? 'Creating the taps…' : `Observing: ${one.elapsed_seconds} of ${one.seconds} s`))
  }
  const totals = Object.keys(VERDICTS).map((name) => `${count(one.queues.filter(({ verdict }) => verdict === name).length)} ${name}`)
  return el('p', {}, el('b', {}, `${totals.join(', ')}.`), ` Compared for ${one.seconds} s: routing, and contents in ${one.protocol}.`)
}

/** @param {Api.Rehearsal} one */
function queueTable(one) {
  const rows = rowsOf({ caption: `Rehearsal in ${one.vhost}`, key: (/** @type {Api.RehearsedQueue} */ queue) => queue.name, columns: [
    { label: 'Name', text: (queue) => queue.name },
    { label: 'Verdict', content: ({ verdict, reasons }) => el('div', {},
      isRunning(one) && reasons.length === 0 ? status('Observing', 'neutral') : status(...VERDICTS[verdict]),
      ...reasons.map((text) => el('span', { class: 'cell' }, text))) },
    { label: 'Sampled', text: (queue) => count(queue.sampled), isNumber: true, isWide: true },
    { label: 'Matched', text: (queue) => count(queue.matched), isNumber: true, isWide: true },
  ] })
  rows.update(one.queues.toSorted((a, b) => rank(a) - rank(b)).slice(0, QUEUES_SHOWN))
  return rows.node
}

/** @param {Api.Rehearsal} one */
const report = (one) => el('div', { class: 'rehearsal' },
  el('p', { class: 'muted' }, `From ${one.from} to virtual host ${one.vhost}, started ${new Date(one.started_ms).toLocaleString()}`),
  headline(one),
  one.retained && el('p', {},
    `Retained messages: ${count(one.retained.total)}, ${count(one.retained.to_copy)} to copy, ${count(one.retained.conflicting)} conflicting.`),
  one.refusals.length > 0 && notice('warning', itemList('Refused by this broker', one.refusals)),
  one.queues.length > 0 && queueTable(one),
  one.queues.length > QUEUES_SHOWN && el('p', { class: 'muted' }, `The command lists all ${count(one.queues.length)} queues.`),
  one.not_compared.length > 0 && itemList('Not compared', one.not_compared))

export function rehearsalCard() {
  const result = slot()
  const hint = el('p', { class: 'muted' }, 'Run ', el('code', {}, 'isthmus migrate rehearse'),
    ' to compare the old broker’s live traffic with what this broker would do. Its progress and verdicts appear here.')
  async function refresh() {
    /** @type {Api.Rehearsal[]} */
    const all = await get('rehearsals')
    result.update(...all.length > 0 ? all.map(report) : [hint])
  }
  return { node: card({ title: 'Rehearsal' }, result.node), refresh }
}
