// A query as the API shows it, and the words for its state, sources and targets.

import { ApiError, path } from '../../api.js'
import { el, link } from '../../dom.js'
import { status } from '../../ui/badge.js'
import { notice } from '../../ui/card.js'

/** @type {Record<string, [label: string, tone: import('../../ui/badge.js').Tone]>} */
const STATES = {
  waiting: ['Waiting', 'warning'], running: ['Running', 'ok'], paused: ['Paused', 'neutral'],
  failed: ['Failed', 'danger'], finished: ['Finished', 'info'],
}

/** @type {Record<Api.QueryConnector, string>} */
export const CONNECTORS = {
  stream: 'Stream', topic: 'MQTT topic', exchange: 'Exchange', queue: 'Queue', firehose: 'Delivery stream',
}

/** @param {{ vhost: string, name: string }} query */
export const queryPath = ({ vhost, name }) => path`queries/${vhost}/${name}`

/** @param {{ vhost: string, name: string }} query */
export const keyOf = ({ vhost, name }) => JSON.stringify([vhost, name])

/** @param {Api.QueryStatus} query */
export const stateBadge = ({ state }) => status(...STATES[state] ?? [state, 'neutral'])

/** @param {Api.QueryCounts} counts */
export const rejected = ({ late, unreadable, failed }) => late + unreadable + failed

/** @param {Api.QueryProblem} problem */
export const problemText = ({ message, line, column }) => line ? `Line ${line}, column ${column}: ${message}` : message

/** @param {unknown} error of a request with SQL @returns {Api.QueryProblem} */
export function problemOf(error) {
  const { line, column } = /** @type {Api.QueryProblem} */ ((error instanceof ApiError && error.body) || {})
  const message = error instanceof Error ? error.message : String(error)
  return { message: line ? message.replace(/^line \d+, column \d+: /, '') : message, line, column }
}

/** Why a check, preview or change failed. @param {unknown} error */
export function failureNotice(error) {
  const text = problemText(problemOf(error))
  if (!(error instanceof ApiError) || error.status !== 503) return notice('danger', text)
  return notice('warning', el('b', {}, 'No SQL worker is available'), el('p', {}, text),
    el('p', {}, 'Checks, previews and queries run in a separate program, ', el('code', {}, 'isthmus-sql'), '. ',
      el('a', { href: `${link('queries')}?tab=workers` }, 'View workers')))
}
