// One MQTT client: its subscriptions, its session and its connection.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { count, counted, date, duration } from '../../format.js'
import { needToOwn } from '../../permissions.js'
import { badge } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState, grid, properties, stats } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { objectPage } from '../../ui/object-page.js'
import { since, versionBadge } from '../connections/connections.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { statusOf } from './mqtt.js'
import { subscriptionList } from './subscriptions.js'

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function device({ names: [vhost, id] }) {
  /** @type {HTMLElement} */
  let disconnectButton
  return { title: id, ...objectPage({
    what: 'MQTT client', path: path`mqtt/clients/${vhost}/${id}`, back: ['Go to MQTT clients', link('mqtt')],
    badges: (/** @type {Api.MqttClient} */ client) => [statusOf(client),
      client.persistent ? badge('Persistent session', 'info') : badge('Clean session')],
    actions: (current) => [disconnectButton = button('Disconnect', () => disconnect(current()), { icon: 'close',
      needs: () => [needToOwn(current().user)] }),
      button('Delete session', () => deleteSession(current()), { kind: 'danger', icon: 'trash',
        needs: () => [needToOwn(current().user)] })],
    build: (current) => details(current, disconnectButton),
  }) }
}

/** @param {Api.MqttClient} client @returns {import('../../ui/card.js').Stat} */
function expiry({ persistent, expiry_ms: ms, ends_at: at }) {
  const label = 'Session expires'
  if (at !== null) return { label, value: `in ${duration(Math.max(0, at - Date.now()) / 1_000)}`, note: date(at) }
  if (!persistent) return { label, value: 'On disconnect' }
  return ms === null ? { label, value: 'Never' } : { label, value: duration(ms / 1_000), note: 'after disconnect' }
}

/** @param {Api.MqttClient} client */
function queueLinks({ vhost, queues }) {
  return queues.length > 0 && el('div', {}, ...queues.map(({ name, messages_ready: ready }) => el('p', {},
    el('a', { href: link('queues', vhost, name, 'messages'), title: name },
      /qos0(\.nolocal)?$/.test(name) ? 'QoS 0' : 'QoS 1 and 2', name.endsWith('.nolocal') && ', no local'),
    `: ${counted(ready, 'message')}`)))
}

/** @param {() => Api.MqttClient} current @param {HTMLElement} disconnectButton */
function details(current, disconnectButton) {
  const numbers = stats()
  const subscriptions = subscriptionList(current().vhost, current().client_id, 'Subscriptions')
  const [session, online] = [properties([], { isNarrow: true }), properties([], { isNarrow: true })]
  const offline = emptyState({ title: 'Not connected' })

  async function refresh() {
    const client = current()
    const { connection, will, disconnected_at: left } = client
    const inFlight = client.queues.reduce((sum, queue) => sum + queue.messages_unacknowledged, 0)
    numbers.update([
      connection ? { label: 'Connected for', value: since(connection.connected_at) }
        : { label: 'Offline for', value: left ? since(left) : '–', note: left ? date(left) : '' },
      { label: 'Subscriptions', value: client.subscriptions === null ? '–' : count(client.subscriptions) },
      { label: 'Queued messages', value: count(client.messages - inFlight),
        note: inFlight > 0 ? `and ${count(inFlight)} in flight` : '' },
      expiry(client),
    ])
    session.update([
      ['User', client.user], ['Virtual host', client.vhost],
      ['Will topic', will && el('code', {}, will.topic)],
      will !== null && will.delay_ms > 0 && ['Will delay', duration(will.delay_ms / 1_000)],
      ['Queues', queueLinks(client)],
    ])
    online.update(connection ? [
      ['Name', el('a', { href: link('connections', connection.name) }, connection.name)],
      ['Protocol', versionBadge(connection.protocol)], ['Address', connection.peer_host],
      ['Connected since', date(connection.connected_at)],
    ] : [])
    online.node.hidden = disconnectButton.hidden = !connection
    offline.hidden = Boolean(connection)
    await subscriptions.refresh()
  }
  return { refresh, content: [numbers.node, ...subscriptions.content,
    grid(card({ title: 'Session' }, session.node), card({ title: 'Connection' }, online.node, offline))] }
}

/** @param {Api.MqttClient} client */
function disconnect({ client_id: id, connection, persistent, will }) {
  if (!connection) return
  ask({
    title: `Disconnect ${id}?`, action: 'Disconnect', isDangerous: true, done: 'Client disconnected.',
    content: [el('p', {}, persistent ? 'Its session is kept, with its subscriptions and queued messages. '
      : 'Its clean session ends, and its queued messages are deleted. ',
    will && 'Its will is published. ', 'Most clients reconnect automatically.')],
    requests: () => [{ method: 'DELETE', path: path`connections/${connection.name}` }],
    then: persistent ? undefined : () => { location.hash = link('mqtt') },
  })
}

/** @param {Api.MqttClient} client */
async function deleteSession({ vhost, client_id: id, connected, subscriptions, messages, will }) {
  const trash = await trashChoiceOf('session', { vhost, name: id })
  ask({
    title: `Delete the session of ${id}?`, action: 'Delete session', isDangerous: true, done: 'Session deleted.',
    typed: messages > 0 ? id : undefined,
    content: [el('p', {}, `This deletes ${counted(subscriptions ?? 0, 'subscription')} and ${
      counted(messages, 'queued message')}. `, connected && 'The client is disconnected. ',
    will && 'Its will is published. ', trash.messages === 0 && 'This cannot be undone.'), ...trash.content],
    requests: () => [{ method: 'DELETE', path: path`sessions/${vhost}/${id}` + trash.query() }],
    then: () => { location.hash = link('mqtt') },
  })
}
