// The Consumers tab of a queue.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { count, counted, duration } from '../../format.js'
import { badge, badges, protocolBadge, status } from '../../ui/badge.js'
import { linkButton } from '../../ui/button.js'
import { emptyState, notice, slot } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { selectorCell } from '../connections/consumers.js'

const SILENT_MIN_S = 10

/** @param {Api.Consumer} consumer */
const clientOf = ({ channel_details: { user_provided_name: name, peer_host: host, peer_port: port } }) =>
  name || (host ? `${host}:${port}` : 'Internal')

/** @param {Api.Consumer} c */
export const consumerKey = (c) => JSON.stringify([c.channel_details.connection_name, c.channel_details.number, c.consumer_tag])

/** @param {Api.Consumer} consumer */
export const statusOf = ({ active }) => active === false ? status('Standby', 'neutral') : status('Active', 'ok')

/** @type {import('../../ui/table.js').Column<Api.Consumer>[]} */
export const CLIENT_COLUMNS = [
  { label: 'Client', text: clientOf, sort: 'consumer_tag',
    note: (c) => [c.channel_details.user, c.consumer_tag && `tag ${c.consumer_tag}`].filter(Boolean).join(' · '),
    href: ({ channel_details: { connection_name: connection } }) => connection ? link('connections', connection) : null },
  { label: 'Protocol', content: ({ channel_details: { protocol } }) => protocol ? protocolBadge(protocol) : '–', isWide: true },
]

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function consumersTab({ vhost, name, latest }) {
  const hint = slot()
  const list = serverList({
    path: () => `${path`consumers/${vhost}`}?${new URLSearchParams({ queue: name })}`,
    what: 'consumers', sort: 'consumer_tag', placeholder: 'Filter by tag or selector',
    key: consumerKey,
    columns: [
      ...CLIENT_COLUMNS,
      { label: 'Selector', content: (c) => selectorCell(c.selector), sort: 'selector' },
      { label: 'Status', isWide: true, content: (c) => badges(statusOf(c), !c.ack_required && badge('Auto ack')) },
      { label: 'Prefetch', text: (c) => c.prefetch_count ? count(c.prefetch_count) : 'Unlimited', isNumber: true,
        isWide: true, sort: 'prefetch_count' },
      { label: 'Unacked', text: (c) => count(c.messages_unacknowledged ?? 0), isNumber: true, isWide: true,
        sort: 'messages_unacknowledged',
        note: ({ silent_seconds: seconds }) => seconds && seconds >= SILENT_MIN_S ? `none settled for ${duration(seconds)}` : '' },
      { label: '', content: ({ selector }) => selector && linkButton('Test',
        `${link('queues', vhost, name, 'messages')}?${new URLSearchParams({ selector })}`,
        { kind: 'quiet', icon: 'test', name: `Test the selector ${selector}` }) },
    ],
    empty: emptyState({ icon: 'connection', title: 'No consumers',
      text: 'Clients that subscribe to this queue appear here. SQS clients poll instead, and are not listed.',
      actions: [linkButton('Connect a client', link('connect'))] }),
  })

  async function refresh() {
    const { consumer_details: all = [], messages_ready: ready, messages_unacknowledged: held } = latest()
    const isFiltered = ready > 0 && held === 0 && all.length > 0 && all.every(({ selector }) => selector)
    hint.update(isFiltered && notice('info', `The queue has ${counted(ready, 'ready message')}, and every consumer has a `,
      'selector. A message that matches none of them stays in the queue.'))
    await list.refresh()
  }
  return { content: [hint.node, list.node], refresh }
}
