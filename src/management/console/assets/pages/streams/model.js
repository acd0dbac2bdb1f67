// A stream as the API shows it, and the words for its retention.

import { path } from '../../api.js'
import { bytes } from '../../format.js'
import { milliseconds } from '../policies/keys.js'

/**
 * @typedef {object} Stream
 * @property {string} name
 * @property {string} vhost
 * @property {string | null} super_stream
 * @property {boolean} closed a shard that was split or merged
 * @property {string | null} internal its purpose, if it belongs to a service of the broker
 * @property {string | null} policy
 * @property {string | null} operator_policy
 * @property {number | null} max_age_seconds
 * @property {number | null} max_bytes
 * @property {number | null} max_segment_bytes
 * @property {number} messages
 * @property {number} bytes
 * @property {number} segments
 * @property {number} first_offset
 * @property {number} next_offset
 * @property {number | null} first_timestamp
 * @property {number | null} last_timestamp
 * @property {number} consumers
 * @property {number | null} max_lag
 * @property {number} publishers open ones, of the stream protocol
 * @property {number} named_publishers
 * @property {number} stored_offsets
 * @property {number} publish_rate
 * @property {number} deliver_rate
 */

/**
 * What the tabs know of their stream.
 * @typedef {object} Context
 * @property {string} vhost
 * @property {string} name
 * @property {() => Stream} latest
 * @property {number} changes counts what this page has done to the messages
 */

/** @param {{ vhost: string, name: string }} stream */
export const streamPath = ({ vhost, name }) => path`streams/${vhost}/${name}`

/** @param {{ vhost: string, name: string }} stream */
export const superStreamPath = ({ vhost, name }) => path`stream/super-streams/${vhost}/${name}`

/** @param {Stream} stream */
export function retentionOf({ max_age_seconds: age, max_bytes: size }) {
  return [age !== null && milliseconds(age * 1_000), size !== null && bytes(size)].filter(Boolean).join(' or ') || 'Unlimited'
}
