// The nodes with their role, health, memory and disk.

import { get, health, metrics } from '../../api.js'
import { el, link, patchItems } from '../../dom.js'
import { bytes, count, counted, duration } from '../../format.js'
import { badge, badges, status } from '../../ui/badge.js'
import { card, emptyState, meter, properties } from '../../ui/card.js'
import { icon } from '../../ui/icons.js'
import { may } from '../../user.js'

/**
 * A node that does not answer has no version and no statistics.
 * @typedef {Pick<Api.NodeDetails, 'name' | 'running'>
 *   & Partial<import('../../api.js').With<Api.NodeDetails, 'mem_used'>>} Node
 */

/** @type {Record<string, string>} */
const ROLES = { leader: 'Leader', standby: 'Standby', joining: 'Joining', replica: 'Replica' }

/**
 * All nodes. Without a leader, or without the monitoring tag, only the node that serves this page.
 * `own` is what that node says of itself.
 * @returns {Promise<{ nodes: Node[], isComplete: boolean, own: import('../../api.js').Health }>}
 */
export async function getNodes() {
  const [own, nodes] = await Promise.all([health(),
    may('monitoring') && /** @type {Promise<Node[]>} */ (get('nodes')).catch(() => null)])
  if (nodes) return { nodes, isComplete: true, own }
  return { nodes: [thisNode(own, await metrics().catch(() => new Map()))], isComplete: false, own }
}

/** @param {import('../../api.js').Health} own @param {Map<string, number>} found its metrics @returns {Node} */
function thisNode(own, found) {
  return {
    name: 'This node', running: true, cluster_role: own.role === 'single' ? undefined : own.role,
    being_drained: Boolean(own.reason), uptime: own.uptime_s * 1_000, version: own.version,
    mem_used: found.get('process_resident_memory_bytes'), mem_limit: found.get('memory_limit_bytes'),
    mem_alarm: own.alarms.includes('memory'), disk_free_alarm: own.alarms.includes('disk'),
    disk_free: found.get('disk_free_bytes'), disk_free_limit: found.get('disk_free_limit_bytes'),
    disk_total: found.get('disk_size_bytes'), fd_used: found.get('process_open_fds'),
    fd_total: found.get('process_max_fds'), sockets_used: found.get('connections'),
    cpu_seconds: found.get('process_cpu_seconds_total'), log_size: found.get('log_size_bytes'),
  }
}

/** @param {Node} node */
function state(node) {
  const isReplica = node.cluster_role === 'replica'
  const problems = node.problems?.join(', ')
  if (problems) return status(problems.charAt(0).toUpperCase() + problems.slice(1), 'danger')
  if (!node.running) return isReplica ? status('Unreachable', 'warning') : status('Down', 'danger')
  if (node.mem_alarm) return status('Memory alarm', 'danger')
  if (node.disk_free_alarm) return status('Disk alarm', 'danger')
  return node.being_drained && !isReplica ? status('Not ready', 'warning') : status('Running', 'ok')
}

/** @param {Node} node */
const role = ({ running, cluster_role: name }) =>
  (running || name === 'replica') && badge(name ? ROLES[name] ?? name : 'Single node', name === 'leader' ? 'info' : 'neutral')

/** @param {Node} node */
const silence = ({ last_heard_ms: ms }) => ms ? `No contact for ${duration(ms / 1_000)}` : 'No contact with the leader'

/** @param {Node} node */
function meters(node) {
  const { mem_used: used, mem_limit: limit, disk_free: free, disk_total: total, disk_free_limit: least = 0 } = node
  if (!node.running) return [el('p', { class: 'muted' }, silence(node))]
  if (used === undefined) return [el('p', { class: 'muted' }, 'This node did not report its statistics.')]
  // Both bars are full where the alarm begins.
  const disk = typeof free === 'number' && meter('Disk',
    node.disk_free_alarm ? 1 : total ? (total - free) / Math.max(1, total - least) : least / free,
    total ? `${bytes(total - free)} of ${bytes(total)}` : `${bytes(free)} free`)
  return [meter('Memory', node.mem_alarm ? 1 : limit ? used / limit : 0,
    limit ? `${bytes(used)} of ${bytes(limit)}` : bytes(used)), disk]
}

/** @param {Node} node */
const uptime = ({ uptime: ms }) => ms ? duration(ms < 60_000 ? ms / 1_000 : Math.floor(ms / 60_000) * 60) : null

/** @param {Node} node */
function lag({ lag_seconds: seconds, lag_bytes: size, log_entries_behind: entries }) {
  if (typeof seconds === 'number') return `${seconds < 10 ? `${seconds.toFixed(1)} s` : duration(seconds)}, ${bytes(size ?? 0)}`
  return typeof entries === 'number' ? counted(entries, 'entry', 'entries') : null
}

/** One line for each node, for the top of the Overview. */
export function nodeHealth() {
  const list = el('ul', { class: 'node-list', 'aria-label': 'Nodes' })
  const node = card({ isFlush: true }, list)
  node.hidden = true

  async function refresh() {
    const { nodes, own } = await getNodes()
    patchItems(list, nodes.map((one) => {
      const details = [one.version && `Version ${one.version}`, uptime(one) && `up ${uptime(one)}`]
      return [icon('server'), el('a', { href: link('cluster') }, one.name), badges(state(one), role(one)),
        el('small', {}, details.filter(Boolean).join(' · ')), el('div', { class: 'node-meters' }, ...meters(one))]
    }))
    node.hidden = false
    return { nodes, own }
  }
  return { node, refresh }
}

/** Everything that is known about a node. @param {Node} node */
export function nodeCard(node) {
  const head = { title: node.name, actions: [badges(state(node), role(node))] }
  if (!node.running) {
    const behind = typeof node.lag_seconds === 'number' ? `Replication lag: ${lag(node)}. ` : ''
    return card(head, emptyState({ icon: 'server', title: silence(node), text: `${behind}It catches up once it is back.` }))
  }
  const known = (/** @type {number | null | undefined} */ n, /** @type {(n: number) => string} */ text) =>
    typeof n === 'number' ? text(n) : null
  const details = properties([
    ['Version', node.version],
    ['Uptime', uptime(node)],
    ['Connections', known(node.sockets_used, count)],
    ['Open files', known(node.fd_used, (n) => node.fd_total ? `${count(n)} of ${count(node.fd_total)}` : count(n))],
    ['CPU time', known(node.cpu_seconds, duration)],
    ['Log size', known(node.log_size, bytes)],
    ['Free disk', known(node.disk_free, bytes)],
    ['Disk alarm below', known(node.disk_free_limit, bytes)],
    node.cluster_role !== undefined && node.cluster_role !== 'leader' && ['Replication lag', lag(node)],
  ])
  return card(head, el('div', { class: 'node-meters' }, ...meters(node)), (node.version || node.cluster_role === 'replica') && details.node)
}
