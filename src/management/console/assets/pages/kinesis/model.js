// A data stream as the API shows it. It is the same object as a super stream.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { duration } from '../../format.js'

/**
 * An open shard's place among the hash keys.
 * @typedef {object} Range
 * @property {string} name the shard's id
 * @property {number} number
 * @property {number} start 0 to 1
 * @property {number} share 0 to 1
 * @property {number} publish_rate
 */

/**
 * @typedef {object} Summary
 * @property {string} name
 * @property {string} vhost
 * @property {string | null} arn `null` if Kinesis does not allow its name
 * @property {'PROVISIONED' | 'ON_DEMAND'} mode
 * @property {number} open_shards
 * @property {number} closed_shards
 * @property {number | null} retention_seconds
 * @property {number} messages
 * @property {number} bytes
 * @property {number} publish_rate
 * @property {number} deliver_rate
 * @property {number} throttled_records
 * @property {number} throttled_reads
 * @property {number} consumers
 * @property {number | null} max_lag
 */

/** @typedef {{ key: string, shard: string, share: number, rate: number }} HotKey */

/**
 * @typedef {Summary & { created_at: number | null, max_record_kib: number, encryption: string,
 *   tags: Record<string, string>, policy: string | null, ranges: Range[], hot_keys: HotKey[] }} DataStream
 */

/** @param {{ vhost: string, name: string }} stream */
export const dataStreamPath = ({ vhost, name }) => path`data-streams/${vhost}/${name}`

/** @param {string} vhost @param {string} name */
export const dataStreamLink = (vhost, name) => link('data-streams', vhost, name)

/** @param {Summary} stream */
export const retentionOf = ({ retention_seconds: seconds }) => seconds === null ? 'No age limit' : duration(seconds)

/** "Shard 3" for shardId-000000000003. @param {string} id */
export const shardName = (id) => `Shard ${Number(id.split('-')[1])}`

/** @param {number} part 0 to 1 */
export const percent = (part) => part.toLocaleString('en', { style: 'percent', maximumSignificantDigits: 3 })
