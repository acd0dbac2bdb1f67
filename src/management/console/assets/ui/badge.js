// Short labels for states and protocols.

import { el } from '../dom.js'

/** @typedef {'ok' | 'warning' | 'danger' | 'info' | 'neutral'} Tone */

/** A property, such as "FIFO". @param {string} text @param {Tone} [tone] */
export const badge = (text, tone = 'neutral') => el('span', { class: `badge ${tone}` }, text)

/** A state, such as "Running". @param {string} text @param {Tone} tone */
export const status = (text, tone) => el('span', { class: `badge status ${tone}` }, text)

/** @param {...import('../dom.js').Child} children */
export const badges = (...children) => el('span', { class: 'badges' }, ...children)

/** @type {[RegExp, string, string][]} what the API may call a protocol, its colour, and its name */
const PROTOCOLS = [
  [/^amqp.?1/i, 'amqp10', 'AMQP 1.0'],
  [/^amqp/i, 'amqp091', 'AMQP 0-9-1'],
  [/mqtt/i, 'mqtt', 'MQTT'],
  [/stomp/i, 'stomp', 'STOMP'],
  [/^openwire/i, 'openwire', 'OpenWire'],
  [/^stream/i, 'stream', 'Stream'],
  [/^sqs/i, 'sqs', 'SQS'],
  [/^sns/i, 'sns', 'SNS'],
  [/^kinesis/i, 'kinesis', 'Kinesis'],
  [/^firehose/i, 'firehose', 'Firehose'],
  [/^aws/i, 'sqs', 'AWS'],
  [/^bridge/i, 'bridge', 'Bridge'],
  [/^federation/i, 'federation', 'Federation'],
]

/**
 * The name of a protocol, and the class that sets its `--series` colour.
 * @param {string} protocol as the API names it, with or without a version
 */
export function protocolOf(protocol) {
  const [, colour = 'other', name = protocol] = PROTOCOLS.find(([pattern]) => pattern.test(protocol)) ?? []
  return { name, colour: `protocol-${colour}` }
}

/** @param {string} protocol @param {string} [text] instead of its name, such as "MQTT 5.0" */
export function protocolBadge(protocol, text) {
  const { name, colour } = protocolOf(protocol)
  return el('span', { class: `badge protocol ${colour}` }, text ?? name)
}
