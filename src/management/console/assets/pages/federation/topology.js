// The Topology tab: the diagram, and the table of peers.

import { el } from '../../dom.js'
import { count, rate } from '../../format.js'
import { card, emptyState, properties, stack } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { table } from '../../ui/table.js'
import { diagram } from './diagram.js'
import { peersOf } from './model.js'
import { stateCell } from './state-cell.js'
import { createUpstreamButton } from './upstreams.js'

/** @typedef {import('./model.js').Peer} Peer */

const EXAMPLE = `[mesh]
name = "east"
exchanges = '^amq\\.topic$'
queues = '^orders\\.'

[mesh.members]
east = "amqps://USER:PASSWORD@east.example.com"
west = "amqps://USER:PASSWORD@west.example.com"`

/** @param {'incoming' | 'outgoing'} way @param {string} label @param {string} word @returns {import('../../ui/table.js').Column<Peer>[]} */
function columnsOf(way, label, word) {
  return [
    { label, content: ({ [way]: one }) => one ? stateCell(one) : '–' },
    { label: `Rate ${word}`, isNumber: true, isWide: true, text: ({ [way]: one }) => one ? `${rate(one.rate)}/s` : '–' },
    { label: `Backlog ${word}`, isNumber: true, isWide: true,
      text: ({ [way]: one }) => typeof one?.backlog === 'number' ? count(one.backlog) : '–' },
  ]
}

/** @param {() => Api.MeshOverview} latest @returns {import('../../ui/tabs.js').View} */
export function topologyTab(latest) {
  const picture = diagram()
  const rows = table({
    caption: 'Peers', key: (/** @type {Peer} */ peer) => peer.key,
    description: 'Outgoing figures cover exchanges. Messages that leave a queue are counted by the peer that receives them.',
    columns: [{ label: 'Peer', text: (peer) => peer.name, href: (peer) => peer.href, note: (peer) => peer.role },
      ...columnsOf('incoming', 'Incoming', 'in'), ...columnsOf('outgoing', 'Outgoing', 'out')],
  })
  const settings = properties()
  const configuration = card({ title: 'Mesh configuration', description: 'From [mesh] in the configuration file.' },
    settings.node)
  const [found, empty] = [stack(picture.node, rows.node, configuration), introduction()]
  found.hidden = empty.hidden = true

  async function refresh() {
    const mesh = latest()
    const peers = peersOf(mesh)
    found.hidden = peers.length === 0
    empty.hidden = peers.length > 0
    configuration.hidden = !mesh.enabled
    const pattern = (/** @type {string | null} */ text) => text === null ? 'None' : el('code', {}, text)
    if (mesh.enabled) {
      settings.update([['This member', mesh.name], ['Virtual hosts', mesh.vhosts.join(', ')],
        ['Shared exchanges', pattern(mesh.exchanges)], ['Shared queues', pattern(mesh.queues)]])
    }
    picture.update(mesh.name, peers)
    rows.update(peers)
  }
  return { content: [found, empty], refresh }
}

function introduction() {
  return card({}, emptyState({ icon: 'mesh', title: 'This broker is not linked to any other', actions: [createUpstreamButton()],
    text: 'To receive messages from another Isthmus or RabbitMQ broker, create an upstream. ' +
      'Then select it in a policy for the exchanges or queues to federate.' }),
  el('div', { class: 'mesh-example stack' },
    el('p', { class: 'muted' }, 'To link Isthmus brokers in both directions, give each the same member list in its configuration file:'),
    codeBlock(EXAMPLE, 'example of a mesh configuration')))
}
