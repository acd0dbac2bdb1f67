// How the state and the two ends of a bridge are shown.

import { el } from '../../dom.js'
import { count, duration } from '../../format.js'
import { protocolBadge, status } from '../../ui/badge.js'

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

/** @param {Pick<Api.BridgeStatus, 'state'>} bridge */
export function stateOf({ state }) {
  const [label, tone, meaning] = STATES[state] ?? [state, 'neutral', '']
  return { badge: status(label, tone), label, tone, meaning }
}

/** @type {Record<string, string>} */
const NAMES = { local: 'This broker', kinesis: 'Kinesis', lambda: 'Lambda', http: 'HTTP' }

/** @param {Api.BridgeStatus} bridge @param {'src' | 'dest'} end */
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

/** @param {Api.BridgeStatus} bridge @param {'src' | 'dest'} end */
export function endCell(bridge, end) {
  const { badge, text } = endOf(bridge, end)
  return badge ? el('span', { class: 'bridge-end' }, badge, el('span', { title: text }, text)) : '–'
}

/** Waiting at the source, or in flight. @param {Api.BridgeStatus} bridge */
export const backlog = (bridge) => bridge.backlog === null ? '–' : count(bridge.backlog + bridge.in_flight)

/** @param {Api.BridgeStatus} bridge */
export const oldest = (bridge) => bridge.oldest_seconds === null ? '–' : duration(bridge.oldest_seconds)
