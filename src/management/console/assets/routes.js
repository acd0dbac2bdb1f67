// Which page an address means. Addresses are those of RabbitMQ's console, so that bookmarks work.

import { users } from './pages/access/users.js'
import { auditLog } from './pages/audit-log.js'
import { bridge } from './pages/bridges/bridge.js'
import { bridges } from './pages/bridges/bridges.js'
import { cluster } from './pages/cluster/cluster.js'
import { connect } from './pages/connect/connect.js'
import { connection } from './pages/connections/connection.js'
import { connections } from './pages/connections/connections.js'
import { definitions } from './pages/definitions.js'
import { encryption } from './pages/encryption.js'
import { exchange } from './pages/exchanges/exchange.js'
import { exchanges } from './pages/exchanges/exchanges.js'
import { federation } from './pages/federation/federation.js'
import { deliveryStream } from './pages/firehose/delivery-stream.js'
import { deliveryStreams } from './pages/firehose/delivery-streams.js'
import { flow } from './pages/flow/flow.js'
import { dataStream } from './pages/kinesis/data-stream.js'
import { dataStreams } from './pages/kinesis/data-streams.js'
import { losses } from './pages/losses.js'
import { migration } from './pages/migration/migration.js'
import { move } from './pages/migration/move.js'
import { application } from './pages/mobile/application.js'
import { mobile } from './pages/mobile/mobile.js'
import { device } from './pages/mqtt/device.js'
import { mqtt } from './pages/mqtt/mqtt.js'
import { overview } from './pages/overview/overview.js'
import { policies } from './pages/policies/policies.js'
import { editor } from './pages/queries/editor.js'
import { queries } from './pages/queries/queries.js'
import { query } from './pages/queries/query.js'
import { findMessages } from './pages/queues/find.js'
import { queue } from './pages/queues/queue.js'
import { queues } from './pages/queues/queues.js'
import { trash } from './pages/queues/trash.js'
import { scheduled } from './pages/scheduled.js'
import { stream } from './pages/streams/stream.js'
import { streams } from './pages/streams/streams.js'
import { subscription } from './pages/topics/subscription.js'
import { topic } from './pages/topics/topic.js'
import { topics } from './pages/topics/topics.js'
import { transactions } from './pages/transactions.js'
import { vhost, vhosts } from './pages/vhosts/vhosts.js'

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {{ page: string, names: string[], query: URLSearchParams }} Route */

/**
 * The frame shows the heading, and a breadcrumb if the address has names.
 * @typedef {object} Page
 * @property {string} title
 * @property {Child} [description] a line below the title
 * @property {Child} [badges] beside the title
 * @property {Child[]} [actions] opposite the title
 * @property {Child[]} content
 * @property {() => Promise<void>} [refresh] called again and again while the page is visible
 */

/**
 * @typedef {object} Entry
 * @property {string} page
 * @property {string} label
 * @property {import('./ui/icons.js').IconName} icon
 * @property {string} [group] the heading of the group that this entry begins
 * @property {boolean} [isMain] in the tab bar on phones
 * @property {(route: Route) => Page} open
 */

/** @type {Entry[]} */
export const PAGES = [
  { page: 'overview', label: 'Overview', icon: 'overview', isMain: true, open: overview },
  { page: 'flow', label: 'Flow map', icon: 'flow', open: flow },

  { page: 'queues', label: 'Queues', icon: 'queue', group: 'Messaging', isMain: true,
    open: (r) => r.names.length > 1 ? queue(r) : r.names[0] === 'find' ? findMessages()
      : r.names[0] === 'trash' ? trash() : queues() },
  { page: 'streams', label: 'Streams', icon: 'stream', open: (r) => r.names.length > 1 ? stream(r) : streams() },
  { page: 'exchanges', label: 'Exchanges', icon: 'exchange',
    open: (r) => r.names.length > 1 ? exchange(r) : exchanges() },
  { page: 'topics', label: 'SNS topics', icon: 'topic',
    open: (r) => r.names.length > 2 ? subscription(r) : r.names.length > 1 ? topic(r) : topics() },
  { page: 'data-streams', label: 'Kinesis', icon: 'shards', open: (r) => r.names.length > 1 ? dataStream(r) : dataStreams() },
  { page: 'delivery-streams', label: 'Firehose', icon: 'cloud',
    open: (r) => r.names.length > 1 ? deliveryStream(r) : deliveryStreams() },
  { page: 'queries', label: 'Queries', icon: 'filter',
    open: (r) => !r.names[0] ? queries() : r.names.length === 2 ? query(r) : editor(r) },
  { page: 'bridges', label: 'Bridges', icon: 'bridge', open: (r) => r.names.length > 1 ? bridge(r) : bridges() },
  { page: 'federation', label: 'Federation', icon: 'mesh', open: federation },
  { page: 'migration', label: 'Migration', icon: 'arrow', open: (r) => r.names.length > 1 ? move(r) : migration() },
  { page: 'scheduled', label: 'Scheduled', icon: 'clock', open: scheduled },
  { page: 'transactions', label: 'Transactions', icon: 'transaction', open: transactions },
  { page: 'mobile', label: 'SMS and push', icon: 'phone',
    open: (r) => r.names.length > 2 ? application(r) : mobile(r) },

  { page: 'connections', label: 'Connections', icon: 'connection', group: 'Clients', isMain: true,
    open: (r) => r.names[0] ? connection(r) : connections(r) },
  { page: 'mqtt', label: 'MQTT', icon: 'device', open: (r) => r.names.length > 1 ? device(r) : mqtt() },
  { page: 'connect', label: 'Connect a client', icon: 'code', open: connect },

  { page: 'users', label: 'Users and access', icon: 'users', group: 'Administration', open: users },
  { page: 'vhosts', label: 'Virtual hosts', icon: 'vhost', open: (r) => r.names[0] ? vhost(r) : vhosts() },
  { page: 'policies', label: 'Policies', icon: 'policy', open: policies },
  { page: 'cluster', label: 'Cluster', icon: 'server', open: cluster },
  { page: 'encryption', label: 'Encryption', icon: 'lock', open: encryption },
  { page: 'losses', label: 'Losses', icon: 'warning', open: losses },
  { page: 'audit-log', label: 'Audit log', icon: 'audit', open: auditLog },
  { page: 'definitions', label: 'Definitions', icon: 'file', open: definitions },
]

/** Addresses of RabbitMQ's console. */
const ALIASES = new Map(Object.entries({
  '': 'overview', channels: 'connections', nodes: 'cluster',
  shovels: 'bridges', 'dynamic-shovels': 'bridges', 'federation-upstreams': 'federation',
}))

/** @returns {Route} */
export function route() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?')
  const [page, ...names] = path.split('/').map(decoded)
  return { page: ALIASES.get(page) ?? page, names, query: new URLSearchParams(query) }
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}
