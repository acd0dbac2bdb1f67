// The cluster: its nodes, listeners, backups and alerts. The page also works without a leader.

import { get, path } from '../../api.js'
import { el, field, patch, select, setText, withCommands } from '../../dom.js'
import { count, counted, sentence } from '../../format.js'
import { setClusterName } from '../../frame/frame.js'
import { adviceList } from '../../frame/outage.js'
import { refreshNow } from '../../poll.js'
import { badges, status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { notice, slot, stats } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { tabs } from '../../ui/tabs.js'
import { may } from '../../user.js'
import { agreeingWith, findingNotices, getFindings, healthBadge } from '../overview/findings.js'
import { alerts } from './alerts.js'
import { backups } from './backups.js'
import { diagnostics } from './diagnostics.js'
import { listeners } from './listeners.js'
import { getNodes, nodeCard } from './nodes.js'

/** @typedef {import('./nodes.js').Node} Node */

const ABOUT = { kind: 'node' }

/** @returns {import('../../routes.js').Page} */
export function cluster() {
  const [state, notices, name] = [badges(), slot(), el('span')]
  const numbers = stats(['Nodes running', 'Failures tolerated', 'Version'])
  /** @type {{ nodes: Node[], isComplete: boolean }} */
  let known = { nodes: [], isComplete: true }
  const views = tabs([
    { name: 'nodes', label: 'Nodes', open: () => nodeCards(() => known) },
    { name: 'listeners', label: 'Listeners', open: listeners },
    ...may('administrator') ? [{ name: 'backups', label: 'Backups', open: backups }, { name: 'alerts', label: 'Alerts', open: alerts }] : [],
    { name: 'diagnostics', label: 'Diagnostics', open: diagnostics },
  ])

  const transfer = button('Transfer leadership', () => transferLeadership(known.nodes), { tag: 'administrator' })
  transfer.hidden = true

  async function refresh() {
    const { nodes, isComplete, own: { reason, no_majority: hasNoMajority, advice = [] } } = await getNodes()
    known = { nodes, isComplete }
    // A former leader still lists the nodes.
    const isServing = !hasNoMajority && (isComplete || !reason)
    // Without a leader, these requests would wait for an election.
    const findings = isServing ? await getFindings(ABOUT).catch(() => null) : null
    if (isServing) setText(name, (await /** @type {Promise<Api.ClusterName>} */ (get('cluster-name'))
      .catch(() => null))?.name ?? name.textContent)
    const ofNodes = findings && agreeingWith(findings, nodes).filter(({ about }) => about?.kind === ABOUT.kind)
    patch(state, ofNodes ? healthBadge(ofNodes, nodes) : !isServing && status('Not serving clients', 'danger'))
    notices.update(!isServing && notice('danger', el('b', {}, 'This node is not serving clients'),
      el('p', {}, ...withCommands(sentence(reason))), advice.length > 0 && adviceList(advice)),
    ...findingNotices(ofNodes ?? [], ABOUT))
    numbers.node.hidden = !isComplete
    numbers.update(summary(nodes))
    transfer.hidden = !isServing || !isComplete || !nodes.some((node) => node.cluster_role === 'standby')
    await views.refresh()
  }
  return {
    title: 'Cluster', description: name, badges: state, refresh,
    actions: [transfer, button('Rename', () => rename(name.textContent), { tag: 'administrator', icon: 'edit' })],
    content: [notices.node, numbers.node, views.node],
  }
}

/** @param {Node[]} nodes @returns {import('../../ui/card.js').Stat[]} */
function summary(nodes) {
  const voters = nodes.filter((node) => node.cluster_role !== 'joining' && node.cluster_role !== 'replica')
  const replicas = nodes.filter((node) => node.cluster_role === 'replica')
  const local = nodes.filter((node) => !replicas.includes(node))
  const running = local.filter((node) => node.running)
  const spare = Math.max(0, voters.filter((node) => node.running).length - Math.floor(voters.length / 2) - 1)
  const versions = [...new Set(nodes.flatMap((node) => node.version ?? []))]
  return [
    { label: 'Nodes running', value: count(running.length), unit: `of ${count(local.length)}`,
      tone: running.length < local.length && 'danger',
      note: replicas.length > 0
        ? `${count(replicas.filter((node) => node.running).length)} of ${counted(replicas.length, 'replica', 'replicas')} running`
        : undefined },
    { label: 'Failures tolerated', value: count(spare), tone: local.length > 1 && spare === 0 && 'warning',
      note: local.length === 1 ? 'Three nodes tolerate one' : undefined },
    { label: 'Version', value: versions.join(', ') || '–', note: versions.length > 1 ? 'Upgrade in progress' : undefined },
  ]
}

/** @param {() => { nodes: Node[], isComplete: boolean }} latest @returns {import('../../ui/tabs.js').View} */
function nodeCards(latest) {
  const [cards, limited] = [el('div', { class: 'node-cards' }), slot()]
  const commands = notice('info', 'To add or remove a node, run ',
    el('code', {}, 'isthmus cluster'), ' on any node.')

  async function refresh() {
    const { nodes, isComplete } = latest()
    patch(cards, ...nodes.map(nodeCard))
    limited.update(!isComplete && !may('monitoring') && notice('info',
      'Only the node that serves this page is shown. The others require the monitoring tag.'))
  }
  return { content: [cards, limited.node, may('administrator') && commands], refresh }
}

/** @param {Node[]} nodes */
function transferLeadership(nodes) {
  const standbys = nodes.filter((node) => node.cluster_role === 'standby' && node.running)
  if (standbys.length === 0) throw new Error('No standby is running.')
  const leader = nodes.find((node) => node.cluster_role === 'leader')
  const heir = select({}, standbys.map(({ name, problems = [] }) => [name, problems.length > 0 ? `${name} (${problems.join(', ')})` : name]),
    standbys.find((node) => !node.problems?.length)?.name)
  ask({
    title: 'Transfer leadership', action: 'Transfer leadership', busy: 'Transferring…', done: 'Leadership transferred.',
    content: [field('New leader', heir, leader && `The current leader is ${leader.name}.`),
      notice('warning', 'All clients are disconnected, and must reconnect. Unacknowledged messages are redelivered, and ',
        'publishers must repeat what was not confirmed. Exclusive queues end with their connections; other queues keep their messages.')],
    requests: () => [{ method: 'POST', path: path`nodes/${heir.value}/lead` }],
  })
}

/** @param {string} current */
function rename(current) {
  const input = el('input', { value: current, required: true, spellcheck: 'false', autocomplete: 'off' })
  ask({
    title: 'Rename cluster', action: 'Rename', done: 'Cluster renamed.',
    content: [field('Cluster name', input, 'Shown in the console, and in the metrics label rabbitmq_cluster.')],
    requests: () => [{ method: 'PUT', path: 'cluster-name',
      body: /** @satisfies {Api.SetClusterName} */ ({ name: input.value.trim() }) }],
    then: () => {
      setClusterName(input.value.trim())
      refreshNow()
    },
  })
}
