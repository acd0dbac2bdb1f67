// The ports on which the leader accepts connections.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { badge, badges, protocolBadge } from '../../ui/badge.js'
import { emptyState } from '../../ui/card.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'

/** @type {Record<string, string[]>} what each listener serves */
const SERVES = {
  any: ['AMQP 0-9-1', 'AMQP 1.0', 'MQTT', 'STOMP', 'OpenWire', 'Stream'],
  amqp: ['AMQP 0-9-1', 'AMQP 1.0'],
  aws: ['SQS', 'SNS'],
  http: ['Console and API', 'WebSockets'],
  'http/prometheus': ['Metrics'],
}

/** The listener's key in the configuration. @param {Api.Listener} listener */
const nameOf = ({ protocol }) =>
  protocol.replace('/ssl', 's').replace('http/', '').replace('https/prometheus', 'prometheus_tls')

/** @param {Api.Listener} listener */
function protocols({ protocol }) {
  const plain = protocol.replace('https', 'http').replace('/ssl', '')
  return badges(...(SERVES[plain] ?? [plain]).map((name) => protocolBadge(name)))
}

/** @param {Api.Listener} listener */
const address = ({ ip_address: ip, port }) => ip.includes(':') ? `[${ip}]:${port}` : `${ip}:${port}`

/** @param {Api.Listener} listener */
const reach = ({ ip_address: ip }) => /^(127\.|::1$)/.test(ip) ? 'This machine only'
  : ip === '0.0.0.0' || ip === '::' ? 'All interfaces' : 'One interface'

/** @returns {import('../../ui/tabs.js').View} */
export function listeners() {
  const rows = table({
    caption: 'Listeners', description: 'The addresses on which the leader accepts connections.',
    key: (/** @type {Api.Listener} */ listener) => `${listener.protocol} ${address(listener)}`,
    columns: [
      { label: 'Listener', content: (listener) => el('b', {}, nameOf(listener)) },
      { label: 'Protocols', content: protocols, isWide: true },
      { label: 'Address', content: (listener) => el('code', {}, address(listener)) },
      { label: 'Reachable from', text: reach, isWide: true },
      { label: 'Encryption', content: ({ tls }) => tls ? badge('TLS', 'ok') : badge('None') },
    ],
    empty: may('monitoring')
      ? emptyState({ icon: 'connection', title: 'Listeners are not available', text: 'The cluster has no leader.' })
      : emptyState({ icon: 'lock', title: 'Requires the monitoring tag', text: 'An administrator can add it.' }),
  })
  return { content: [rows.node],
    refresh: async () => rows.update(/** @type {Partial<Api.Overview>} */ (
      await get('overview').catch(() => ({}))).listeners ?? []) }
}
