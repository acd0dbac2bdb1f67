// A delivery stream as the API shows it, and the words for its state and destination.

import { path } from '../../api.js'
import { bytes, duration } from '../../format.js'
import { status } from '../../ui/badge.js'

/** @type {Record<string, [label: string, tone: import('../../ui/badge.js').Tone]>} */
const STATES = {
  idle: ['Idle', 'ok'], buffering: ['Buffering', 'ok'], delivering: ['Delivering', 'ok'],
  retrying: ['Retrying', 'warning'], failed: ['Failed', 'danger'], paused: ['Paused', 'neutral'],
}

/**
 * Each kind of destination: its label, how its members begin in AWS's API, and its largest buffer.
 * @type {Record<string, { label: string, member: string, mibMax: number, secondsMax: number }>}
 */
export const DESTINATIONS = {
  s3: { label: 'S3', member: 'ExtendedS3', mibMax: 128, secondsMax: 900 },
  http: { label: 'HTTP endpoint', member: 'HttpEndpoint', mibMax: 64, secondsMax: 900 },
  opensearch: { label: 'OpenSearch', member: 'Amazonopensearchservice', mibMax: 100, secondsMax: 900 },
  elasticsearch: { label: 'Elasticsearch', member: 'Elasticsearch', mibMax: 100, secondsMax: 900 },
  splunk: { label: 'Splunk', member: 'Splunk', mibMax: 5, secondsMax: 60 },
  postgresql: { label: 'PostgreSQL', member: 'Redshift', mibMax: 128, secondsMax: 900 },
  redshift: { label: 'Redshift', member: 'Redshift', mibMax: 128, secondsMax: 900 },
}

/**
 * The output of Firehose's DescribeDeliveryStream, with the tags.
 * @typedef {{ VersionId: string, Destinations: Record<string, any>[], Tags: { Key: string, Value?: string }[] }} Description
 */

/** @param {{ vhost: string, name: string }} stream */
export const deliveryPath = ({ vhost, name }) => path`delivery-streams/${vhost}/${name}`

/** @param {string} state */
export function deliveryState(state) {
  const [label, tone] = STATES[state] ?? [state, 'neutral']
  return { badge: status(label, tone), label, tone }
}

/** @param {string} kind */
export const destinationName = (kind) => DESTINATIONS[kind]?.label ?? kind

/** @param {Api.DeliveryStreamStatus} stream */
export const bufferOf = (stream) => `${bytes(stream.buffer_bytes)} or ${duration(stream.buffer_seconds)}`

/** @param {Api.DeliveryStreamStatus} stream */
export const oldestOf = ({ oldest_seconds: seconds }) => seconds === null ? '–' : duration(seconds)
