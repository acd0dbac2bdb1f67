// A data stream as the API shows it. It is the same object as a super stream.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { duration } from '../../format.js'

/** @param {{ vhost: string, name: string }} stream */
export const dataStreamPath = ({ vhost, name }) => path`data-streams/${vhost}/${name}`

/** @param {string} vhost @param {string} name */
export const dataStreamLink = (vhost, name) => link('data-streams', vhost, name)

/** @param {Api.DataStreamSummary} stream */
export const retentionOf = ({ retention_seconds: seconds }) => seconds === null ? 'No age limit' : duration(seconds)

/** "Shard 3" for shardId-000000000003. @param {string} id */
export const shardName = (id) => `Shard ${Number(id.split('-')[1])}`

/** @param {number} part 0 to 1 */
export const percent = (part) => part.toLocaleString('en', { style: 'percent', maximumSignificantDigits: 3 })
