// A stream as the API shows it, and the words for its retention.

import { path } from '../../api.js'
import { bytes } from '../../format.js'
import { milliseconds } from '../policies/keys.js'

/**
 * What the tabs know of their stream.
 * @typedef {object} Context
 * @property {string} vhost
 * @property {string} name
 * @property {() => Required<Api.Stream>} latest
 * @property {number} changes counts what this page has done to the messages
 */

/** @param {{ vhost: string, name: string }} stream */
export const streamPath = ({ vhost, name }) => path`streams/${vhost}/${name}`

/** @param {{ vhost: string, name: string }} stream */
export const superStreamPath = ({ vhost, name }) => path`stream/super-streams/${vhost}/${name}`

/** @param {Api.Stream} stream */
export function retentionOf({ max_age_seconds: age, max_bytes: size }) {
  return [age !== null && milliseconds(age * 1_000), size !== null && bytes(size)].filter(Boolean).join(' or ') || 'Unlimited'
}
