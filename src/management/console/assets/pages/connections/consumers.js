// Consumers with their selectors: all of them, or those of one connection.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { count } from '../../format.js'
import { badge, badges, status } from '../../ui/badge.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'

/** @param {string | null | undefined} selector */
export const selectorCell = (selector) => selector ? el('code', { class: 'condition' }, selector)
  : el('span', { class: 'muted' }, '–')

/** @param {string} [connection] the name of one */
export function consumerList(connection) {
  return serverList({
    path: (vhost) => connection ? path`consumers?connection=${connection}`
      : vhost ? path`consumers/${vhost}` : 'consumers',
    what: 'consumers', sort: 'queue.name', hasVhosts: !connection, placeholder: 'Queue, tag or selector',
    kinds: [{ name: 'selector', label: 'With selector', query: 'having=selector' }],
    key: (/** @type {Api.Consumer} */ c) => JSON.stringify([c.queue, c.consumer_tag, c.channel_details.name]),
    columns: [
      { label: 'Queue', text: (c) => c.queue.name, href: (c) => link('queues', c.queue.vhost, c.queue.name),
        sort: 'queue.name' },
      connection ? { label: 'Consumer tag', text: (c) => c.consumer_tag || '–', sort: 'consumer_tag', isWide: true }
        : { label: 'Client', isWide: true,
          text: ({ channel_details: of }) => of.user_provided_name || of.connection_name || '–',
          href: ({ channel_details: of }) => of.connection_name ? link('connections', of.connection_name) : null },
      { label: 'Selector', content: (c) => selectorCell(c.selector), sort: 'selector' },
      { label: 'Status', isWide: true, content: (c) => badges(
        c.activity_status === 'waiting' ? status('Standby', 'neutral') : status('Active', 'ok'),
        !c.ack_required && badge('Auto ack'), c.exclusive && badge('Exclusive')) },
      { label: 'Prefetch', text: (c) => c.prefetch_count ? count(c.prefetch_count) : '–', sort: 'prefetch_count',
        isNumber: true, isWide: true },
      { label: 'Unacked', text: (c) => count(c.messages_unacknowledged), sort: 'messages_unacknowledged',
        isNumber: true },
    ],
    empty: emptyState({ icon: 'inbox', title: 'No consumers',
      text: 'Clients that only publish or poll, such as those of SQS, have none.' }),
  })
}
