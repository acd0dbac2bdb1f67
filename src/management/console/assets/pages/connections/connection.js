// One connection: its details, channels, consumers and MQTT subscriptions.

import { path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { bytes, count, date, duration, plain } from '../../format.js'
import { needToOwn } from '../../permissions.js'
import { badge, badges, status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState, grid, properties, stats } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { serverList } from '../../ui/list.js'
import { objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { may } from '../../user.js'
import { subscriptionList } from '../mqtt/subscriptions.js'
import { addressOf, clientOf, perSecond, since, versionBadge } from './connections.js'
import { consumerList } from './consumers.js'

/** @typedef {import('../../ui/card.js').Property} Property */

/** @param {Api.Connection} connection */
const isMqtt = ({ protocol, user_provided_name: id, vhost }) => protocol.startsWith('MQTT') && Boolean(id && vhost)

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function connection({ names: [name] }) {
  const description = el('span')
  return { title: 'Connection', description, ...objectPage({
    what: 'Connection', path: path`connections/${name}`, back: ['Go to connections', link('connections')],
    badges: (/** @type {Api.Connection} */ c) => [versionBadge(c.protocol),
      c.state === 'running' ? status('Open', 'ok') : status('Opening', 'warning'), c.ssl && badge('TLS')],
    actions: (current) => [button('Close connection', () => close(current()), { kind: 'danger', icon: 'close',
      needs: () => [needToOwn(current().user)] })],
    build: (current) => details(current, description),
  }) }
}

/** @param {() => Api.Connection} current @param {HTMLElement} description */
function details(current, description) {
  const first = current()
  const numbers = stats()
  const hasChannels = first.channel_max !== undefined || Boolean(first.channels)
  const view = tabs([
    { name: 'overview', label: 'Overview', open: () => overview(current) },
    hasChannels && { name: 'channels', label: 'Channels', open: () => channelList(first.name) },
    isMqtt(first)
      ? { name: 'subscriptions', label: 'Subscriptions', open: () => subscriptionList(first.vhost, clientOf(first)) }
      : { name: 'consumers', label: 'Consumers', open: () => consumerList(first.name) },
  ])

  async function refresh() {
    const now = current()
    setText(description, now.user_provided_name ? `${now.user_provided_name} · ${addressOf(now)}` : clientOf(now))
    // A bridge's local end has no socket.
    const hasSocket = Boolean(now.peer_port)
    numbers.update([
      { label: 'Uptime', value: since(now.connected_at) },
      { label: 'Received', value: hasSocket ? bytes(now.recv_oct) : '–', note: perSecond(now.recv_oct_details) },
      { label: 'Sent', value: hasSocket ? bytes(now.send_oct) : '–', note: perSecond(now.send_oct_details) },
    ])
    view.setCount('channels', now.channels)
    await view.refresh()
  }
  return { content: [numbers.node, view.node], refresh }
}

/** @param {Api.Connection} connection @returns {import('../../dom.js').Child} */
function clientLink(connection) {
  const { bridge, bridge_vhost: vhost } = connection.client_properties
  const name = connection.user_provided_name ?? ''
  if (isMqtt(connection)) return el('a', { href: link('mqtt', connection.vhost, name) }, name)
  if (connection.protocol !== 'bridge' || !bridge) return name
  return el('a', { href: link('bridges', String(vhost), String(bridge)) }, name)
}

/** @param {() => Api.Connection} current @returns {import('../../ui/tabs.js').View} */
function overview(current) {
  const [general, security, own] = [properties(), properties([], { isNarrow: true }), properties([], { isNarrow: true })]
  const none = emptyState({ title: 'The client sent no properties' })

  async function refresh() {
    const c = current()
    general.update([
      ['Client', clientLink(c)], ['Name', c.name], ['Address', addressOf(c)],
      ['Virtual host', c.vhost && el('a', { href: link('vhosts', c.vhost) }, c.vhost)],
      ['Connected since', date(c.connected_at)], ['Node', c.node],
      Boolean(c.timeout) && [isMqtt(c) ? 'Keep alive' : 'Heartbeat', duration(c.timeout ?? 0)],
      typeof c.frame_max === 'number' && ['Maximum frame size', bytes(c.frame_max)],
      typeof c.channel_max === 'number' && ['Maximum channels', count(c.channel_max)],
    ])
    security.update([
      ['User', c.user && may('administrator') && c.peer_port ? el('a', { href: link('users', c.user) }, c.user) : c.user],
      Boolean(c.auth_mechanism) && ['Authentication', c.auth_mechanism],
      ['TLS', c.ssl ? c.ssl_protocol : 'Not used'],
      c.ssl && ['Cipher', c.ssl_cipher], c.ssl && ['Client certificate', c.peer_cert_subject],
      typeof c.peer_cert_expires_at === 'number' && [c.peer_cert_expires_at < Date.now() ? 'Certificate expired' : 'Certificate expires', date(c.peer_cert_expires_at)],
    ])
    const all = Object.entries(c.client_properties).map(clientProperty)
    own.update(all)
    own.node.hidden = all.length === 0
    none.hidden = all.length > 0
  }
  return { refresh, content: [card({ title: 'Details' }, general.node),
    grid(card({ title: 'Security' }, security.node), card({ title: 'Client properties' }, own.node, none))] }
}

/** @param {[string, unknown]} property @returns {Property} */
function clientProperty([name, value]) {
  if (name !== 'capabilities' || typeof value !== 'object' || !value) return [name, plain(value)]
  return [name, Object.entries(value).filter(([, isOn]) => isOn).map(([capability]) => capability).join(', ')]
}

/** @param {string} name of a connection */
function channelList(name) {
  return serverList({
    path: () => path`connections/${name}/channels`, what: 'channels', sort: 'number',
    key: (/** @type {Api.Channel} */ channel) => channel.name,
    columns: [
      { label: 'Channel', text: (c) => String(c.number), sort: 'number' },
      { label: 'Mode', isWide: true, content: (c) => c.confirm || c.transactional
        ? badges(c.confirm && badge('Confirms'), c.transactional && badge('Transactional')) : '–' },
      { label: 'Consumers', text: (c) => count(c.consumer_count), sort: 'consumer_count', isNumber: true },
      { label: 'Prefetch', text: (c) => c.prefetch_count ? count(c.prefetch_count) : 'Unlimited',
        sort: 'prefetch_count', isNumber: true, isWide: true },
      { label: 'Unacked', text: (c) => count(c.messages_unacknowledged), sort: 'messages_unacknowledged',
        isNumber: true },
      { label: 'Unconfirmed', text: (c) => count(c.messages_unconfirmed), sort: 'messages_unconfirmed',
        isNumber: true, isWide: true },
    ],
    empty: emptyState({ icon: 'connection', title: 'No open channels' }),
  })
}

/** @param {Api.Connection} connection */
function close(connection) {
  ask({
    title: `Close the connection of ${clientOf(connection)}?`, action: 'Close connection', isDangerous: true,
    content: [el('p', {}, 'Unacknowledged messages are requeued. Most clients reconnect automatically.')],
    requests: () => [{ method: 'DELETE', path: path`connections/${connection.name}` }],
    done: 'Connection closed.', then: () => { location.hash = link('connections') },
  })
}
