// Moves as the API reports them, and how their states and counts are shown. `null` means unknown.

import { el } from '../../dom.js'
import { count, rate } from '../../format.js'
import { protocolOf, status } from '../../ui/badge.js'
import { card, emptyState } from '../../ui/card.js'

/** @type {Record<string, [label: string, tone: import('../../ui/badge.js').Tone, meaning: string]>} */
const STATES = {
  prepared: ['Prepared', 'neutral', 'New messages at this broker are forwarded to the old broker. Start the move once its consumers are here.'],
  moving: ['Moving', 'info', 'The backlog is being transferred to this broker.'],
  forwarding: ['Forwarding', 'ok', 'The backlog is here. New messages at the old broker are forwarded until you finish the move.'],
  paused: ['Paused', 'neutral', 'New messages stay at the old broker.'],
  'rolling back': ['Rolling back', 'info', 'The backlog is being transferred back to the old broker.'],
  'rolled back': ['Rolled back', 'neutral', 'New messages at this broker are forwarded to the old broker until you resume or finish the move.'],
  failing: ['Failing', 'danger', 'The move is failing, and keeps retrying.'],
}

/** @type {Record<string, string>} */
const MEANINGS_TO_SQS = {
  prepared: 'Messages in SQS are forwarded to this broker until you start the move.',
  moving: 'The backlog is being transferred to SQS.',
  forwarding: 'New messages at this broker are forwarded to SQS until you finish the move.',
  paused: 'New messages stay at this broker.',
  'rolling back': 'The backlog is being transferred back from SQS.',
  'rolled back': 'New messages in SQS are forwarded to this broker until you resume or finish the move.',
}

/** @param {Api.MoveStatus} move */
export function stateOf({ state, to }) {
  const [label, tone, meaning] = STATES[state] ?? [state, 'neutral', '']
  return { badge: status(label, tone), meaning: (to && MEANINGS_TO_SQS[state]) || meaning }
}

/** @type {Record<string, string>} */
const KINDS = { queue: 'Queue', stream: 'Stream', topic: 'Topic', subscriptions: 'Durable subscriptions',
  scheduled: 'Scheduled messages' }

/** @param {Api.MoveStatus} move */
export const kindOf = ({ kind }) => KINDS[kind] ?? kind

/** Whether a rollback sends messages back. Otherwise it only pauses the move. @param {Api.MoveStatus} move */
export const isReversible = ({ kind }) => kind === 'queue' || kind === 'topic'

/** @param {Api.MoveStatus} move */
export const currentLeg = (move) => move[move.direction] ?? move.forward

/** Messages that expired or were refused. @param {Api.MoveTotals} leg */
export const notStored = ({ taken, stored }) => taken && stored ? Math.max(0, taken.count - stored.count) : 0

/** @param {number | null | undefined} n */
export const countOrDash = (n) => typeof n === 'number' ? count(n) : '–'

/** The progress in the current direction. There is no bar while the remainder is unknown. @param {Api.MoveStatus} move */
export function progress(move) {
  const [moved, left] = [currentLeg(move).taken?.count, (move.direction === 'back') !== Boolean(move.to) ? move.here : move.left]
  if (moved === undefined) return '–'
  if (left === null) return el('small', {}, `${count(moved)} moved`)
  const total = moved + left
  return el('div', { class: 'move-progress' },
    el('progress', { 'aria-label': `Progress of ${move.name}`, max: 1, value: total ? (moved / total).toFixed(3) : 1 }),
    el('small', {}, `${count(moved)} of ${count(total)}`))
}

/** Pauses can be shorter than a second. @param {number} ms */
export const pauseText = (ms) => `${rate(ms / 1_000)} s`

/** @param {Api.RelayRoute[]} routes */
export const routeList = (routes) => el('ul', { class: 'relay-routes' }, ...routes.map(({ protocol, host, port, tls }) =>
  el('li', {}, `${protocolOf(protocol).name} to ${host.includes(':') ? `[${host}]` : host}:${port}${tls ? ' with TLS' : ''}`)))

/** The content for users who may not see moves. */
export const locked = () => [card({}, emptyState({ icon: 'lock', title: 'Requires the monitoring tag' }))]

/** The broker's messages name commands and options, and the console has controls for them. @type {[RegExp, string][]} */
const WORDING = [
  [/ \((--|`(isthmus )?migrate )[^)]*\)/g, ''],
  [/(`?)--option /g, 'the bridge option $1'],
  [/`isthmus migrate start` (switches the whole broker without this harm), and --force accepts it/, 'A migration $1'],
  [/[Rr]epeat `isthmus migrate start` with/g, 'change the migration’s settings to use'],
  [/`isthmus migrate start` resumes it/, 'change its settings to resume it'],
  [/(run|use) `isthmus migrate cutover`/, 'cut over'],
  [/`isthmus migrate cutover`/, 'a cutover'],
  [/ with `isthmus migrate (move|finish NAME)`/, ''],
  [/start with --no-relay/, 'select “Refuse them”'],
  [/(with|use) --relay( and)?/, '$1 “Listeners of the old broker”$2'],
  [/--stream-consumer/, '“Stream consumers”'],
  [/repeat (this|it) with --force/, 'select “End the pause”'],
  [/(or delete them, or) use --force/, '$1 finish without any check'],
]

/** @param {string} text */
export const withoutOptions = (text) => WORDING.reduce((result, [pattern, words]) => result.replace(pattern, words), text)
