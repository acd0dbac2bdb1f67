// Who is connected: connections, their groups, consumers and JMS subscriptions.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { bytes, duration } from '../../format.js'
import { badge, badges, protocolBadge, status } from '../../ui/badge.js'
import { linkButton } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { tabs } from '../../ui/tabs.js'
import { may } from '../../user.js'
import { consumerList } from './consumers.js'
import { groupList } from './groups.js'
import { jmsSubscriptions } from './jms.js'
import { refusedList } from './refused.js'

const PROTOCOLS = [['amqp091', 'AMQP 0-9-1'], ['amqp10', 'AMQP 1.0'], ['mqtt', 'MQTT'], ['stomp', 'STOMP'],
  ['openwire', 'OpenWire'], ['stream', 'Stream'], ['sqs', 'AWS'], ['bridge', 'Bridges']]

/** @param {number} ms a time in the past */
export const since = (ms) => duration(Math.max(0, (Date.now() - ms) / 1_000))

/** @param {Api.Connection} connection */
export function addressOf({ peer_host: host, peer_port: port }) {
  if (!port) return 'Internal'
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}

/** @param {Api.Connection} connection */
export const clientOf = (connection) => connection.user_provided_name ||
  (connection.peer_port ? addressOf(connection) : connection.name)

/** With its version. One connection to the AWS listener serves both SQS and SNS. @param {string} protocol */
export const versionBadge = (protocol) => protocolBadge(protocol,
  { SQS: 'SQS/SNS', bridge: 'Bridge', federation: 'Federation' }[protocol] ?? protocol)

/** @param {Api.RateDetails} details */
export const perSecond = ({ rate }) => rate > 0 ? `${bytes(Math.ceil(rate))}/s` : ''

/** @param {string | null} user lists only the connections of exactly this user */
function connectionList(user) {
  return serverList({
    title: user ? `Connections of ${user}` : undefined,
    actions: user ? [linkButton('Show all users', link('connections'))] : [],
    path: (vhost) => user ? path`connections/username/${user}` : vhost ? path`vhosts/${vhost}/connections` : 'connections',
    what: 'connections', sort: 'client', hasVhosts: !user, placeholder: 'Client, user or address',
    kinds: PROTOCOLS.map(([name, label]) => ({ name, label, query: `protocol=${name}` })),
    key: (/** @type {Api.Connection} */ connection) => connection.name,
    columns: [
      { label: 'Client', text: clientOf, href: (c) => link('connections', c.name), sort: 'client' },
      { label: 'Protocol', sort: 'protocol', content: (c) => badges(versionBadge(c.protocol),
        c.ssl && badge('TLS'), c.state !== 'running' && status('Opening', 'warning')) },
      { label: 'Address', text: addressOf, sort: 'peer_host', isWide: true },
      { label: 'User', text: (c) => c.user || '–', sort: 'user', isWide: true },
      { label: 'Virtual host', text: (c) => c.vhost || '–', sort: 'vhost', isWide: true },
      { label: 'Received', text: (c) => c.peer_port ? bytes(c.recv_oct) : '–', sort: 'recv_oct', isNumber: true,
        isWide: true },
      { label: 'Sent', text: (c) => c.peer_port ? bytes(c.send_oct) : '–', sort: 'send_oct', isNumber: true,
        isWide: true },
      { label: 'Throughput', text: (c) => perSecond({ rate: c.throughput }) || '–', sort: 'throughput', isNumber: true,
        isWide: true },
      { label: 'Uptime', text: (c) => since(c.connected_at), sort: 'connected_at', isNumber: true, isWide: true },
    ],
    empty: emptyState({ icon: 'connection', title: 'No connections',
      text: 'Clients of every protocol appear here while they are connected.',
      actions: [linkButton('Connect a client', link('connect'), { kind: 'primary', icon: 'code' })] }),
  })
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function connections({ query }) {
  const view = tabs([
    { name: 'connections', label: 'Connections', open: () => connectionList(query.get('user')) },
    { name: 'groups', label: 'Groups', open: groupList },
    { name: 'consumers', label: 'Consumers', open: () => consumerList() },
    { name: 'jms', label: 'JMS subscriptions', open: jmsSubscriptions },
    may('monitoring') && { name: 'refused', label: 'Refused', open: refusedList },
  ], query.has('group') ? 'groups' : undefined)
  return { title: 'Connections', content: [view.node], refresh: view.refresh,
    description: may('monitoring') ? 'Connected clients of every protocol, and what they consume.'
      : may('policymaker') ? 'Your own connections, and those of your application users.'
      : 'Your own connections. Seeing those of other users requires the monitoring tag.' }
}
