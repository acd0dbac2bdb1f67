// How the state and the two ends of a bridge are shown.

import { el } from '../../dom.js'
import { count, duration } from '../../format.js'
import { protocolBadge, status } from '../../ui/badge.js'

/**
 * @typedef {object} Bridge
 * @property {string} vhost
 * @property {string} name
 * @property {'static' | 'dynamic'} type
 * @property {string | null} owner
 * @property {string} state
 * @property {string | null} reason
 * @property {string} [from] the ends are missing if the definition is invalid
 * @property {string} [to]
 * @property {string} [src_protocol]
 * @property {string} [dest_protocol]
 * @property {string} [src_uri]
 * @property {string} [dest_uri]
 * @property {{ vhost: string, name: string }} [source_queue] if it is a queue of this broker
 * @property {string} [dead_letter_queue]
 * @property {{ text: string, at: number, since: number, count: number } | null} last_error
 * @property {number} since
 * @property {number | null} backlog
 * @property {number} in_flight
 * @property {number | null} window_bytes
 * @property {number | null} oldest_seconds
 * @property {number | null} [lag_seconds] if the source has shards
 * @property {number} rate
 * @property {Record<string, number>} counts
 */

/** @type {Record<string, [label: string, tone: import('../../ui/badge.js').Tone, meaning: string]>} */
const STATES = {
  starting: ['Starting', 'info', 'Connecting to both ends.'],
  running: ['Running', 'ok', 'Forwarding messages.'],
  idle: ['Idle', 'ok', 'Connected, with no messages to forward.'],
  paused: ['Paused', 'neutral', 'Messages wait at the source.'],
  draining: ['Draining', 'info', 'Forwarding the backlog, then pausing.'],
  drained: ['Drained', 'neutral', 'The backlog was forwarded, and the bridge is paused.'],
  throttled: ['Throttled', 'warning', 'AWS is limiting the request rate.'],
  stalled: ['Stalled', 'warning', 'The destination is not confirming messages.'],
  blocked: ['Blocked', 'warning', 'The destination has a memory or disk alarm.'],
  retrying: ['Retrying', 'warning', 'The source or the destination failed. The bridge keeps retrying.'],
  refused: ['Refused', 'danger', 'The source or the destination refused the bridge.'],
  unroutable: ['Unroutable', 'warning', 'No queue at the destination accepts the next message.'],
  full: ['Queue full', 'warning', 'The destination queue is full.'],
}

/** @param {Bridge} bridge */
export function stateOf({ state }) {
  const [label, tone, meaning] = STATES[state] ?? [state, 'neutral', '']
  return { badge: status(label, tone), label, tone, meaning }
}

/** @type {Record<string, string>} */
const NAMES = { local: 'This broker', kinesis: 'Kinesis', lambda: 'Lambda' }

/** @param {Bridge} bridge @param {'src' | 'dest'} end */
export function endOf(bridge, end) {
  const words = (end === 'src' ? bridge.from : bridge.to) ?? ''
  // An AMQP URI without a host means this broker.
  const protocol = /^amqps?:\/\/(\/|$)/.test(bridge[`${end}_uri`] ?? '') ? 'local' : bridge[`${end}_protocol`]
  return {
    badge: protocol ? protocolBadge(protocol, NAMES[protocol]) : null,
    // The badge names the service.
    text: words.replace(/^(SQS|SNS|Kinesis|Lambda) /, ''),
  }
}

/** @param {Bridge} bridge @param {'src' | 'dest'} end */
export function endCell(bridge, end) {
  const { badge, text } = endOf(bridge, end)
  return badge ? el('span', { class: 'bridge-end' }, badge, el('span', { title: text }, text)) : '–'
}

/** Waiting at the source, or in flight. @param {Bridge} bridge */
export const backlog = (bridge) => bridge.backlog === null ? '–' : count(bridge.backlog + bridge.in_flight)

/** @param {Bridge} bridge */
export const oldest = (bridge) => bridge.oldest_seconds === null ? '–' : duration(bridge.oldest_seconds)
