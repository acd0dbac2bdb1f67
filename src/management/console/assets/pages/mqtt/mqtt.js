// MQTT: clients, retained messages, and a client in the browser.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { ago, count } from '../../format.js'
import { badge, status } from '../../ui/badge.js'
import { linkButton } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { may } from '../../user.js'
import { retainedList } from './retained.js'
import { testClient } from './test-client.js'

/** @param {Api.MqttClient} client */
export const statusOf = ({ connected }) => connected ? status('Connected', 'ok') : status('Offline', 'neutral')

function clientList() {
  return explained(serverList({
    path: (vhost) => vhost ? path`mqtt/clients/${vhost}` : 'mqtt/clients',
    what: 'clients', sort: 'client_id', hasVhosts: true, placeholder: 'Client ID, user or address',
    kinds: [{ name: 'connected', label: 'Connected', query: 'having=connected' },
      { name: 'offline', label: 'Offline', query: 'without=connected' },
      { name: 'persistent', label: 'Persistent', query: 'having=persistent' },
      { name: 'backlog', label: 'With backlog', query: 'having=messages' }],
    key: (/** @type {Api.MqttClient} */ c) => JSON.stringify([c.vhost, c.client_id]),
    columns: [
      { label: 'Client ID', text: (c) => c.client_id, href: (c) => link('mqtt', c.vhost, c.client_id),
        sort: 'client_id' },
      { label: 'Status', content: statusOf, sort: 'connected' },
      { label: 'Session', content: (c) => c.persistent ? badge('Persistent', 'info') : badge('Clean'),
        sort: 'persistent', isWide: true },
      { label: 'User', text: (c) => c.user, sort: 'user', isWide: true },
      { label: 'Virtual host', text: (c) => c.vhost, sort: 'vhost', isWide: true },
      { label: 'Address', text: (c) => c.connection?.peer_host ?? '–', isWide: true },
      { label: 'Since', isWide: true, text: ({ connection, disconnected_at: left }) => {
        const at = connection?.connected_at ?? left
        return at ? ago(at) : '–'
      } },
      { label: 'Subscriptions', text: (c) => c.subscriptions === null ? '–' : count(c.subscriptions), isNumber: true,
        isWide: true },
      { label: 'Backlog', text: (c) => count(c.messages), sort: 'messages', isNumber: true },
    ],
    empty: emptyState({ icon: 'device', title: 'No MQTT clients',
      text: 'Clients appear here while they are connected, and stay while they have a persistent session.',
      actions: [linkButton('Connect a client', `${link('connect')}?protocol=mqtt`, { kind: 'primary', icon: 'code' })] }),
  }))
}

/** @returns {import('../../routes.js').Page} */
export function mqtt() {
  // It stays connected while another tab is open.
  const tester = testClient()
  const view = tabs([
    { name: 'clients', label: 'Clients', open: clientList },
    { name: 'retained', label: 'Retained messages', open: retainedList },
    { name: 'test', label: 'Test client', open: () => ({ content: [tester] }) },
  ])
  return { title: 'MQTT', content: [view.node], refresh: view.refresh,
    description: may('monitoring') ? 'Clients, their sessions and subscriptions, and retained messages.'
      : 'Your own clients, and retained messages. Seeing the clients of other users requires the monitoring tag.' }
}
