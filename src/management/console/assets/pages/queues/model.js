// A queue as the API shows it, and the words for its type.

import { path } from '../../api.js'
import { parseJson } from '../../json.js'
import { badge } from '../../ui/badge.js'

/** @typedef {{ rate: number, samples?: { sample: number, timestamp: number }[] }} Details */

/**
 * @typedef {object} Sqs
 * @property {string} url
 * @property {string} arn
 * @property {Record<string, string | undefined>} attributes those in effect, by their names in SQS
 * @property {Record<string, string>} tags
 */

/**
 * An older leader lacks the optional fields, and lists have none from `sqs` on.
 * @typedef {object} Queue
 * @property {string} name
 * @property {string} vhost
 * @property {string} type
 * @property {boolean} durable
 * @property {boolean} exclusive
 * @property {boolean} auto_delete
 * @property {Record<string, unknown>} arguments
 * @property {string | null} policy
 * @property {string | null} operator_policy
 * @property {number} messages
 * @property {number} messages_ready
 * @property {number} messages_unacknowledged
 * @property {number} message_bytes_ready
 * @property {number} consumers
 * @property {{ publish_details?: Details, deliver_get_details?: Details, ack_details?: Details }} [message_stats]
 * @property {Details} [messages_details]
 * @property {Details} [messages_ready_details]
 * @property {string} [idle_since]
 * @property {boolean} [fifo]
 * @property {string | null} [internal] what it is for, if it is internal
 * @property {string | null} [dead_letter_queue]
 * @property {string | null} [dead_letter_exchange]
 * @property {boolean} [dead_letter_target]
 * @property {Sqs} [sqs]
 * @property {Record<string, unknown>} [attributes] as they are stored
 * @property {string[]} [dead_letter_sources]
 * @property {number} [dead_letter_source_count]
 * @property {import('./consumers.js').Consumer[]} [consumer_details]
 * @property {{ name?: string }} [owner_pid_details]
 * @property {number} [messages_delayed]
 * @property {number} [oldest_message_age_seconds]
 * @property {number} [pollers]
 */

/** @type {Record<string, string>} */
const PURPOSES = {
  'mqtt-session': 'MQTT session', 'mqtt-shared-subscription': 'MQTT shared subscription',
  'stomp-subscription': 'STOMP subscription', 'jms-subscription': 'JMS subscription',
  sns: 'SNS delivery', temporary: 'Temporary', bridge: 'Bridge buffer', federation: 'Federation buffer', mesh: 'Mesh buffer',
}

/** @param {{ vhost: string, name: string }} queue */
export const pathOf = ({ vhost, name }) => path`queues/${vhost}/${name}`

/** What sets a queue apart from a plain, durable one. @param {Queue} queue */
export function typeBadges({ fifo, type, dead_letter_target: isTarget, internal, exclusive, durable, auto_delete: isAuto }) {
  if (internal) return [badge(PURPOSES[internal] ?? 'Internal')]
  return [fifo && badge('FIFO', 'info'), type === 'quorum' && badge('Quorum', 'info'),
    isTarget && badge('DLQ', 'warning'), exclusive && badge('Exclusive'),
    !durable && !exclusive && badge('Transient'), isAuto && badge('Auto-delete')].filter((one) => one !== false && one !== undefined)
}

/** Whether it has SQS attributes, so that its users probably speak SQS. @param {Queue} queue */
export const isUsedBySqs = (queue) => Boolean(queue.fifo || queue.sqs?.attributes.LastModifiedTimestamp)

/**
 * An attribute that holds a JSON document.
 * @param {Queue | undefined} queue
 * @param {'RedrivePolicy' | 'RedriveAllowPolicy' | 'Policy'} name
 * @returns {any}
 */
export function documentOf(queue, name) {
  try {
    return parseJson(queue?.sqs?.attributes[name] ?? 'null')
  } catch {
    // Imported definitions can hold any text.
    return null
  }
}

/** @param {string} arn */
export const nameInArn = (arn) => arn.split(':').slice(5).join(':')
