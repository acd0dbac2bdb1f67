// A queue as the API shows it, and the words for its type.

import { path } from '../../api.js'
import { parseJson } from '../../json.js'
import { badge } from '../../ui/badge.js'

/** @type {Record<string, string>} */
const PURPOSES = {
  'mqtt-session': 'MQTT session', 'mqtt-shared-subscription': 'MQTT shared subscription',
  'stomp-subscription': 'STOMP subscription', 'jms-subscription': 'JMS subscription',
  sns: 'SNS delivery', temporary: 'Temporary', bridge: 'Bridge buffer', federation: 'Federation buffer', mesh: 'Mesh buffer',
}

/** @param {{ vhost: string, name: string }} queue */
export const pathOf = ({ vhost, name }) => path`queues/${vhost}/${name}`

/** What sets a queue apart from a plain, durable one. @param {Api.Queue} queue */
export function typeBadges({ fifo, type, dead_letter_target: isTarget, internal, exclusive, durable, auto_delete: isAuto, state }) {
  const paused = state === 'paused' ? [badge('Paused', 'warning')] : []
  if (internal) return [...paused, badge(PURPOSES[internal] ?? 'Internal')]
  return [...paused, fifo && badge('FIFO', 'info'), type === 'quorum' && badge('Quorum', 'info'),
    isTarget && badge('DLQ', 'warning'), exclusive && badge('Exclusive'),
    !durable && !exclusive && badge('Transient'), isAuto && badge('Auto-delete')].filter((one) => one !== false && one !== undefined)
}

/** Whether it has SQS attributes, so that its users probably speak SQS. @param {Api.QueueDetails} queue */
export const isUsedBySqs = (queue) => Boolean(queue.fifo || queue.sqs?.attributes.LastModifiedTimestamp)

/**
 * An attribute that holds a JSON document.
 * @param {Api.QueueDetails | undefined} queue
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
