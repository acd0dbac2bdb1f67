// Connections by client name, user or address, to find and close those of an application that leaks them.

import { query, setQuery } from '../../address.js'
import { change, get, path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { count, counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { badges } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { segments } from '../../ui/list.js'
import { rowsOf } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { versionBadge } from './connections.js'

/** @typedef {Api.ConnectionGroup & { by: string }} Group */

/** Connections are closed at this pace, so that their clients do not all reconnect at once. */
const CLOSE_EVERY_MS = 50

const GROUPINGS = [{ name: 'application', label: 'By client' }, { name: 'user', label: 'By user' },
  { name: 'address', label: 'By address' }]

/** @param {Group} group */
const nameOf = ({ by, name }) => name || (by === 'user' ? '(not logged in)' : '(unnamed)')

/** @returns {import('../../ui/tabs.js').View} */
export function groupList() {
  let by = (GROUPINGS.find(({ name }) => name === query().get('group')) ?? GROUPINGS[0]).name
  const choice = segments('Group connections', GROUPINGS, by, (name) => {
    by = name
    setQuery({ group: name })
    refreshNow()
  })
  const rows = rowsOf({
    caption: 'Groups', key: (/** @type {Group} */ group) => `${group.by} ${group.name}`,
    empty: emptyState({ icon: 'connection', title: 'No connections' }),
    columns: [
      { label: 'Group', text: nameOf,
        href: ({ name }) => name ? `${link('connections')}?${new URLSearchParams({ name })}` : null },
      { label: 'Protocols', content: (group) => badges(...group.protocols.map(versionBadge)), isWide: true },
      { label: 'Connections', text: (group) => count(group.connections), isNumber: true },
      { label: '', control: (group) => button('Close all', () => closeAll(group),
        { kind: 'quiet danger', name: `Close all connections of ${nameOf(group)}`, tag: 'administrator' }) },
    ],
  })
  const summary = el('div', { class: 'pager muted', hidden: true })

  async function refresh() {
    const asked = by
    /** @type {Api.ConnectionGroups} */
    const { connections, groups, largest } = await get(`connection-groups/${asked}`)
    rows.update(largest.map((group) => ({ ...group, by: asked })))
    summary.hidden = connections === 0
    setText(summary, `${counted(connections, 'connection')} in ${counted(groups, 'group')}${
      groups > largest.length ? `; showing the ${count(largest.length)} largest` : ''}`)
  }
  return { refresh, content: [card({ isFlush: true }, el('div', { class: 'toolbar' }, choice.node), rows.node, summary)] }
}

/** @param {Group} group */
async function closeAll(group) {
  /** @type {string[]} */
  const names = await get(path`connection-groups/${group.by}/connections?name=${group.name}`)
  if (names.length === 0) return announce(`${nameOf(group)} has no connections left.`)
  ask({
    title: `Close ${counted(names.length, 'connection')} of ${nameOf(group)}?`, action: 'Close all', isDangerous: true,
    typed: names.length > 10 ? nameOf(group) : undefined, done: '',
    content: [el('p', {}, 'They are closed one by one; keep the console open until that is done. ',
      'Unacknowledged messages are requeued. Most clients reconnect automatically.')],
    // The first one shows whether it is allowed.
    requests: () => [{ method: 'DELETE', path: path`connections/${names[0]}` }],
    then: async () => {
      let closed = 1
      for (const name of names.slice(1)) {
        await new Promise((resolve) => setTimeout(resolve, CLOSE_EVERY_MS))
        // It may have closed by itself.
        await change('DELETE', path`connections/${name}`).then(() => { closed += 1 }, () => {})
      }
      announce(`Closed ${counted(closed, 'connection')}.`)
      refreshNow()
    },
  })
}
