// The subscriptions of an MQTT client.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { badge, badges } from '../../ui/badge.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'

/** Those that differ from the defaults. @param {Api.MqttSubscription} subscription */
function options({ no_local, retain_as_published, retain_handling, subscription_id: id }) {
  const set = [no_local && 'No local', retain_as_published && 'Retain as published',
    retain_handling === 1 && 'Retained only if new', retain_handling === 2 && 'No retained messages',
    id !== null && `ID ${id}`].filter((option) => option !== false)
  return set.length > 0 ? badges(...set.map((option) => badge(option))) : '–'
}

/** @param {string} vhost @param {string} client @param {string} [title] */
export function subscriptionList(vhost, client, title) {
  return explained(serverList({
    path: () => path`mqtt/clients/${vhost}/${client}/subscriptions`,
    what: 'subscriptions', sort: 'filter', title, placeholder: 'Filter by topic',
    key: (/** @type {Api.MqttSubscription} */ subscription) => subscription.filter,
    columns: [
      { label: 'Topic filter', content: (s) => el('code', { class: 'condition' }, s.filter), sort: 'filter' },
      { label: 'QoS', text: (s) => String(s.qos), sort: 'qos' },
      { label: 'Options', content: options },
      { label: 'Shared group', text: (s) => s.shared?.group ?? '–', isWide: true,
        href: (s) => s.shared && link('queues', vhost, s.shared.queue) },
    ],
    empty: emptyState({ title: 'No subscriptions', text: 'This client receives no messages.' }),
  }))
}
