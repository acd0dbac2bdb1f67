// Virtual hosts: the list, and the page of one.

import { get, path } from '../../api.js'
import { el, link, patch } from '../../dom.js'
import { bytes, count } from '../../format.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { card, emptyState, notice, properties, slot, stats } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { tabs } from '../../ui/tabs.js'
import { may } from '../../user.js'
import { limitsCard } from '../access/limits.js'
import { existing, total } from '../access/lookup.js'
import { permissionLists } from '../access/permissions.js'
import { deleteVhost, editVhost } from './dialogs.js'
import { trace } from './trace.js'

/** @param {Api.Vhost} vhost */
const queueType = (vhost) => vhost.default_queue_type.replace(/^./, (first) => first.toUpperCase())

/** @param {Api.Vhost} vhost */
const ready = (vhost) => count(vhost.messages_ready_in_queues)

/** @param {Api.Vhost} vhost */
const protection = (vhost) => vhost.protected_from_deletion && badge('Protected', 'info')

/** @param {Api.Vhost} vhost */
const tagBadges = ({ tags = [] }) => tags.map((tag) => badge(tag))

/** @returns {import('../../routes.js').Page} */
export function vhosts() {
  const list = serverList({
    what: 'virtual hosts', sort: 'name', path: () => 'vhosts', key: (/** @type {Api.Vhost} */ { name }) => name,
    empty: emptyState({ icon: 'vhost', title: 'No virtual hosts',
      text: may('administrator') ? 'Clients need a virtual host to connect to.' : 'You have no permissions in any virtual host.' }),
    columns: [
      { label: 'Name', sort: 'name', text: ({ name }) => name, href: ({ name }) => link('vhosts', name),
        note: ({ description = '' }) => description },
      { label: 'Properties', isWide: true, content: (vhost) => badges(protection(vhost), ...tagBadges(vhost)) },
      { label: 'Default queue type', isWide: true, text: queueType },
      { label: 'Ready', sort: 'messages_ready_in_queues', isNumber: true, text: ready },
      { label: 'Unacknowledged', sort: 'messages_unacknowledged', isNumber: true, isWide: true,
        text: (vhost) => count(vhost.messages_unacknowledged) },
      may('administrator') && { label: '', control: ({ name }, latest) => actions(
        button('Edit', () => editVhost(latest()), { kind: 'quiet', name: `Edit ${name}` }),
        button('Delete', () => deleteVhost(name), { kind: 'quiet danger', name: `Delete ${name}` })) },
    ],
  })
  return { title: 'Virtual hosts', description: 'Each virtual host has its own queues, exchanges, policies and permissions.',
    actions: [button('Create virtual host', () => editVhost(), { kind: 'primary', icon: 'plus', tag: 'administrator' })],
    content: list.content, refresh: list.refresh }
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function vhost({ names: [name] }) {
  const own = path`vhosts/${name}`
  const seesLimits = may('monitoring') || may('policymaker')
  const marks = el('span')
  const notices = slot()
  const numbers = stats(['Queues', 'Connections', 'Ready', 'Unacknowledged'])
  const details = properties()
  const limits = limitsCard('vhost', name)
  const overview = [card({ title: 'Details' }, details.node), seesLimits && limits.node]
  const all = tabs([
    { name: 'overview', label: 'Overview', open: () => ({ content: overview }) },
    may('policymaker') && { name: 'permissions', label: 'Permissions', open: () => permissionLists({ vhost: name }) },
    seesLimits && { name: 'trace', label: 'Trace', open: () => trace(name) },
  ])
  const buttons = [
    button('Delete', () => deleteVhost(name, () => { location.hash = link('vhosts') }),
      { kind: 'danger', icon: 'trash', tag: 'administrator' }),
    linkButton('View queues', `${link('queues')}?${new URLSearchParams({ vhost: name })}`, { icon: 'queue' }),
    button('Edit', async () => editVhost(await get(own)), { kind: 'primary', icon: 'edit', tag: 'administrator' })]
  const page = existing({ icon: 'vhost', title: 'Virtual host not found', back: ['View all virtual hosts', 'vhosts'],
    text: 'It does not exist, or you have no permissions in it.' }, buttons, notices.node, numbers.node, all.node)

  async function refresh() {
    const found = await /** @type {Promise<Api.Vhost>} */ (get(own)).catch((error) => {
      if (![403, 404].includes(error.status)) throw error
      return null
    })
    page.update(found !== null)
    if (!found) return
    const [queues, connections, [set]] = await Promise.all([total(path`queues/${name}`), total(`${own}/connections`),
      seesLimits ? /** @type {Promise<Api.VhostLimits[]>} */ (get(path`vhost-limits/${name}?with_usage=true`)) : [], all.refresh()])
    const usage = set?.usage
    patch(marks, protection(found))
    notices.update(usage?.publishers_refused && notice('warning', 'Publishers are refused, because the storage limit is reached. ' +
      `Consume messages, or delete them permanently. The trash holds ${bytes(usage.trash_bytes)}.`))
    numbers.update([{ label: 'Queues', value: count(queues) }, { label: 'Connections', value: count(connections) },
      { label: 'Ready', value: ready(found) },
      { label: 'Unacknowledged', value: count(found.messages_unacknowledged) }])
    details.update([['Description', found.description], ['Tags', found.tags.length ? badges(...tagBadges(found)) : null],
      ['Default queue type', queueType(found)], ['Deletion protection', found.protected_from_deletion ? 'On' : 'Off']])
    limits.update(/** @type {Record<string, number>} */ (set?.value ?? {}),
      { 'max-connections': usage?.connections, 'max-queues': usage?.queues, 'max-bytes': usage?.bytes })
  }
  return { title: name, badges: marks, actions: buttons, content: page.content, refresh }
}
