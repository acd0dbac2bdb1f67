// The list of all links, and the links of one queue or exchange.

import { change, get, path } from '../../api.js'
import { link } from '../../dom.js'
import { count, counted, date, rate } from '../../format.js'
import { need } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { button, linkButton } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { may } from '../../user.js'
import { inVhost, sentence, stateOf } from './model.js'
import { stateCell } from './state-cell.js'

/** @param {Api.FederationLinkDetails} one */
const key = (one) => JSON.stringify([one.vhost, one.id])

/** @param {Api.FederationLinkDetails} one */
function linkState({ state, error, since, type, consuming, rate, backlog }) {
  const isIdle = state === 'running' && type === 'queue' && !consuming
  const cell = stateCell({ ...stateOf(state), rate, backlog, detail: isIdle ? 'No local demand' : '',
    cause: error ? sentence(error) : null })
  cell.title = `Since ${date(since)}`
  return cell
}

/** @param {Api.FederationLinkDetails} one */
function source({ mesh, name, upstream_exchange: exchange, upstream_queue: queue }) {
  const remote = exchange ?? queue ?? name
  return mesh ? 'Mesh member' : remote === name ? 'Upstream' : `Upstream, from ${remote}`
}

/** @param {Api.FederationLinkDetails} one */
async function restart({ vhost, id, node }) {
  await change('DELETE', path`federation-links/vhost/${vhost}/${id}/${node}/restart`)
  announce('Restart requested.')
  refreshNow()
}

/** @type {import('../../ui/table.js').Column<Api.FederationLinkDetails>[]} */
const COLUMNS = [
  { label: 'State', sort: 'state', content: linkState },
  { label: 'Rate', sort: 'rate', isNumber: true, isWide: true, text: (one) => `${rate(one.rate)}/s` },
  { label: 'Backlog', sort: 'backlog', isNumber: true, isWide: true,
    text: (one) => one.backlog === null ? '–' : count(one.backlog) },
  { label: 'Forwarded', sort: 'forwarded', isNumber: true, isWide: true, text: (one) => count(one.forwarded),
    note: ({ repeated, dropped, rejected, diverted, discarded }) => [repeated > 0 && counted(repeated, 'possible duplicate'),
      dropped > 0 && `${count(dropped)} dropped`, rejected > 0 && `${count(rejected)} dead-lettered`,
      diverted > 0 && `${count(diverted)} diverted from full queues`,
      discarded > 0 && `${count(discarded)} of those discarded`].filter(Boolean).join(', ') },
  { label: '', control: ({ type, name, upstream }, latest) => button('Restart', () => restart(latest()),
    { tag: 'policymaker', kind: 'quiet', name: `Restart the link of ${type} ${name} from ${upstream}`,
      needs: [need('manage_vhost', { vhost: latest().vhost })] }) },
]

/** @type {import('../../ui/table.js').Column<Api.FederationLinkDetails>} */
const PEER = { label: 'Peer', sort: 'upstream', text: (one) => one.upstream, note: source }

/** @returns {import('../../ui/tabs.js').View} */
export function linksTab() {
  if (!may('monitoring')) {
    return { content: [card({}, emptyState({ icon: 'lock', title: 'Requires the monitoring tag',
      text: 'The Topology tab shows the totals for each peer.' }))] }
  }
  return serverList({
    what: 'links', sort: 'name', hasVhosts: true, placeholder: 'Filter by name or peer', key,
    path: (vhost) => vhost ? path`federation-links/${vhost}` : 'federation-links',
    kinds: [
      { name: 'running', label: 'Running', query: 'without=failing,paused' },
      { name: 'failing', label: 'Failing', query: 'having=failing' },
      { name: 'paused', label: 'Paused', query: 'having=paused' },
    ],
    columns: [
      { label: 'Name', sort: 'name', text: (one) => one.name,
        href: (one) => link(`${one.type}s`, one.vhost, one.name), note: (one) => `${sentence(one.type)} ${inVhost(one.vhost)}` },
      PEER, ...COLUMNS],
    empty: emptyState({ icon: 'link', title: 'No links yet', actions: [linkButton('View policies', link('policies'))],
      text: 'An exchange or queue has a link for each upstream that its policy selects, and for each other member if the mesh shares it.' }),
  })
}

/**
 * A card that is hidden unless the object has links.
 * @param {Api.FederationLinkDetails['type']} type
 * @param {string} vhost
 * @param {string} name
 */
export function linksCard(type, vhost, name) {
  const rows = table({ caption: 'Federation links', key, columns: [PEER, ...COLUMNS],
    description: type === 'queue' ? 'These links move messages here while local consumers are waiting.'
      : 'These links copy the messages that match this exchange’s bindings.',
    actions: [linkButton('View federation', link('federation'), { kind: 'quiet', icon: 'mesh' })] })
  rows.node.hidden = true
  let isAvailable = name !== '' && may('monitoring')

  async function refresh() {
    if (!isAvailable) return
    /** @type {Promise<Api.FederationLinkDetails[]>} */
    const request = get(`${path`federation-links/${vhost}`}?${new URLSearchParams({ [type]: name })}`)
    const links = await request.catch((error) => {
      if (error.status !== 403) throw error
      isAvailable = false
      return []
    })
    rows.node.hidden = links.length === 0
    rows.update(links)
  }
  return { node: rows.node, refresh }
}
