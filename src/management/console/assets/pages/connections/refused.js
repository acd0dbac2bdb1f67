// Recently refused clients, with the cause and its fix.

import { get } from '../../api.js'
import { ago, count } from '../../format.js'
import { card, emptyState } from '../../ui/card.js'
import { rowsOf } from '../../ui/table.js'

/** @param {string} text */
const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1)

/** @returns {import('../../ui/tabs.js').View} */
export function refusedList() {
  const rows = rowsOf({
    caption: 'Refused clients',
    key: (/** @type {Api.RefusedClient} */ r) =>
      JSON.stringify([r.node, r.event, r.peer_host, r.protocol, r.client, r.user, r.reason]),
    empty: emptyState({ icon: 'connection', title: 'No refused clients',
      text: 'Failed TLS handshakes and logins appear here with their cause.' }),
    columns: [
      { label: 'Client', text: (r) => r.client || r.user || r.peer_host,
        note: (r) => [r.client, r.user, r.peer_host, r.protocol].filter(Boolean).slice(1).join(' · ') },
      { label: 'Cause', text: (r) => `${sentence(r.event)}: ${r.reason}`, note: (r) => sentence(r.remedy ?? '') },
      { label: 'Attempts', text: (r) => count(r.count), isNumber: true, isWide: true },
      { label: 'Last attempt', text: (r) => ago(r.last_at), note: (r) => r.node, isNumber: true, isWide: true },
    ],
  })
  return { content: [card({ isFlush: true }, rows.node)], refresh: async () => rows.update(await get('refused-clients')) }
}
