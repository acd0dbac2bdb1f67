// Durable and shared JMS subscriptions. Each has a queue, where its messages are browsed and it is deleted.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { count } from '../../format.js'
import { badge, badges, status } from '../../ui/badge.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { selectorCell } from './consumers.js'

export function jmsSubscriptions() {
  return explained(serverList({
    path: (vhost) => vhost ? path`jms/subscriptions/${vhost}` : 'jms/subscriptions',
    what: 'JMS subscriptions', sort: 'name', hasVhosts: true, placeholder: 'Name, client ID or topic',
    kinds: [{ name: 'active', label: 'Active', query: 'having=consumers' },
      { name: 'offline', label: 'Offline', query: 'without=consumers' }],
    key: (/** @type {Api.JmsSubscription} */ s) => JSON.stringify([s.vhost, s.queue]),
    columns: [
      { label: 'Subscription', text: (s) => s.name, href: (s) => link('queues', s.vhost, s.queue), sort: 'name' },
      { label: 'Client ID', text: (s) => s.client_id ?? '–', sort: 'client_id', isWide: true },
      { label: 'Topic', text: (s) => s.topics.join(', '), isWide: true },
      { label: 'Selector', content: (s) => selectorCell(s.selector) },
      { label: 'Status', sort: 'consumers', isWide: true, content: (s) => badges(
        s.consumers > 0 ? status('Active', 'ok') : status('Offline', 'neutral'),
        s.durable && badge('Durable'), s.shared && badge('Shared'), s.no_local && badge('No local')) },
      { label: 'Virtual host', text: (s) => s.vhost, sort: 'vhost', isWide: true },
      { label: 'Backlog', text: (s) => count(s.messages), sort: 'messages', isNumber: true },
    ],
    empty: emptyState({ icon: 'inbox', title: 'No JMS subscriptions',
      text: 'Durable and shared topic subscriptions of JMS clients appear here, also while their client is offline.' }),
  }))
}
