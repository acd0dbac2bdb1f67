// The node that serves this page, and the cluster as it sees it.

import { alarms, get, health, metrics } from '../../api.js'
import { el, setText } from '../../dom.js'
import { bytes, count, counted, duration } from '../../format.js'
import { meter, slot } from '../../ui/card.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'
import { behaviours } from './behaviours.js'

/** @typedef {{ id: string, lag: number }} Member */

/**
 * @typedef {object} Node
 * @property {string} name
 * @property {boolean} running
 * @property {string} [cluster_role] none without a cluster
 * @property {number | null} [log_entries_behind]
 * @property {number} [uptime] 0 if the node does not answer
 * @property {string} [version] this, `mem_used` and `disk_free` are missing if it does not
 * @property {number} [mem_used]
 * @property {number} [disk_free]
 * @property {boolean} [mem_alarm]
 * @property {boolean} [disk_free_alarm]
 */

/** @param {Node} node */
function short({ mem_alarm: memory, disk_free_alarm: disk, mem_used: used }) {
  if (used === undefined) return 'not known'
  return [memory && 'memory', disk && 'disk'].filter(Boolean).join(' and ') || 'nothing'
}

/** What is not known is left empty. @param {number | null | undefined} n @param {(n: number) => string} text */
const known = (n, text) => n === undefined || n === null ? '' : text(n)

const nodeTable = () => table({
  caption: 'Nodes', key: (/** @type {Node} */ node) => node.name,
  columns: [
    { label: 'Node', text: (node) => node.name },
    { label: 'State', text: (node) => node.running ? node.cluster_role ?? 'running' : 'does not answer' },
    { label: 'Short of', text: short },
    { label: 'Memory', text: (node) => known(node.mem_used, bytes), isNumber: true },
    { label: 'Free disk', text: (node) => known(node.disk_free, bytes), isNumber: true },
    { label: 'Entries behind', text: (node) => known(node.log_entries_behind, count), isNumber: true,
      isWide: true },
    { label: 'Version', text: (node) => node.version ?? '', isWide: true },
    { label: 'Running for', text: (node) => known(node.uptime || null, (ms) => duration(ms / 1000)),
      isWide: true },
  ],
})

/** @returns {import('../../routes.js').Page} */
export function cluster() {
  const verdict = el('p', { class: 'verdict' })
  const memory = slot()
  const disk = slot()
  const labels = ['This node', 'Version', 'Running for', 'Processor time', 'Open files', 'Log on disk']
  const figures = labels.map(() => el('dd', {}, '–'))
  const facts = el('dl', { class: 'facts' },
    ...labels.flatMap((label, i) => [el('dt', {}, label), figures[i]]))
  const followers = table({
    caption: 'Other members', key: (/** @type {Member} */ member) => member.id,
    columns: [
      { label: 'Member', text: (m) => m.id },
      { label: 'Log entries behind', text: (m) => count(m.lag), isNumber: true },
    ],
  })

  const nodes = nodeTable()
  const flags = behaviours()
  const seesNodes = may('monitoring')
  nodes.node.hidden = true

  async function refresh() {
    const [node, found] = [await health(), await metrics()]
    const held = await alarms().catch(() => node.alarms)
    const figure = (/** @type {string} */ name) => found.get(name) ?? 0
    setText(verdict, sentence(node, held, found))
    verdict.classList.toggle('bad', held.length > 0 || node.status !== 'ready')
    const [used, limit] = [figure('process_resident_memory_bytes'), figure('memory_limit_bytes')]
    memory.update(meter('Memory', limit ? used / limit : 0, `${bytes(used)} of ${bytes(limit)}`))
    const [free, least] = [figure('disk_free_bytes'), figure('disk_free_limit_bytes')]
    disk.update(meter('Disk', least / free, `${bytes(free)} free`))
    const words = [node.role === 'single' ? 'single node' : node.role, node.version,
      duration(node.uptime_s), duration(figure('process_cpu_seconds_total')),
      count(figure('process_open_fds')), bytes(figure('log_size_bytes'))]
    words.forEach((text, i) => setText(figures[i], text))
    const members = [...found].flatMap(([name, lag]) => {
      const id = /^cluster_lag_entries\{member="([^"]+)"\}$/.exec(name)?.[1]
      return id ? [{ id, lag }] : []
    })
    followers.update(members)
    // Only the leader knows the other nodes. Without one, what this node says of itself still counts.
    const all = seesNodes ? await get('nodes').catch(() => null) : null
    if (all) nodes.update(all)
    nodes.node.hidden = all === null
    followers.node.hidden = all !== null || members.length === 0
    await flags.refresh()
  }
  const more = el('p', { class: 'muted' }, 'Adding and removing nodes and handing over leadership: ',
    el('code', {}, 'isthmus cluster --help'), ' on a node.')
  return { title: 'Cluster and health', refresh,
    content: [verdict, memory.node, disk.node, facts, nodes.node, followers.node, more, flags.node] }
}

/**
 * @param {import('../../api.js').Health} node
 * @param {string[]} held
 * @param {Map<string, number>} figures
 */
function sentence(node, held, figures) {
  if (held.length) return `Publishers are held back: ${held.join(' and ')} ${held.length > 1 ? 'are' : 'is'} short.`
  if (node.status !== 'ready') return 'This node does not serve clients now.'
  if (node.role === 'single') return 'Healthy. A single node: while it is down, clients wait.'
  const voters = figures.get('cluster_voters') ?? 0
  if (node.role === 'standby') return `Healthy. This node follows the leader of ${counted(voters, 'node')}.`
  const heard = figures.get('cluster_voters_heard') ?? 0
  return `This node leads. ${count(heard)} of ${counted(voters, 'node')} are there.`
}
