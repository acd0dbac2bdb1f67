// The Federation page: broken links, totals, and a tab each for the topology, links, upstreams and sets.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { bytes, count, counted, rate } from '../../format.js'
import { notice, slot, stats } from '../../ui/card.js'
import { explained } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { linksTab } from './links.js'
import { isFailing, peersOf, stateOf } from './model.js'
import { createSetButton, setsTab } from './sets.js'
import { topologyTab } from './topology.js'
import { createUpstreamButton, upstreamsTab } from './upstreams.js'

/** Failing peers that the notice names. */
const FAILING_MAX = 3

/** @returns {import('../../routes.js').Page} */
export function federation() {
  /** @type {Api.MeshOverview} */
  let mesh = { name: '', enabled: false, vhosts: [], queues: null, exchanges: null, members: [], upstreams: [], downstreams: [] }
  const [latest, upstreams] = [() => mesh, () => mesh.upstreams]
  const [notices, numbers] = [slot(), stats()]
  numbers.node.hidden = true
  const [createUpstream, createSet] = [createUpstreamButton('primary'), createSetButton(upstreams, 'primary')]
  /** @param {string} name @param {string} label @param {() => import('../../ui/tabs.js').View} view */
  const tab = (name, label, view) => ({ name, label, open: () => {
    createUpstream.hidden = name === 'sets'
    createSet.hidden = name !== 'sets'
    return view()
  } })
  const views = tabs([
    tab('topology', 'Topology', () => topologyTab(latest)),
    tab('links', 'Links', linksTab),
    tab('upstreams', 'Upstreams', () => upstreamsTab(latest)),
    tab('sets', 'Upstream sets', () => setsTab(upstreams)),
  ], location.hash.startsWith('#/federation-upstreams') ? 'upstreams' : undefined)

  async function refresh() {
    mesh = await get('mesh')
    const peers = peersOf(mesh)
    notices.update(failures(peers))
    numbers.node.hidden = peers.length === 0
    numbers.update(totals(mesh))
    views.setCount('upstreams', mesh.upstreams.length || null)
    await views.refresh()
  }
  return {
    title: 'Federation', description: 'Links that share exchanges and queues with other brokers.',
    actions: [createUpstream, createSet], ...explained({ content: [notices.node, numbers.node, views.node], refresh }),
  }
}

/** @param {import('./model.js').Peer[]} peers */
function failures(peers) {
  const failing = peers.filter((peer) => isFailing(peer.incoming))
  const isRefused = failing.some((peer) => peer.incoming?.tone === 'danger')
  return failing.length > 0 && notice(isRefused ? 'danger' : 'warning',
    ...failing.slice(0, FAILING_MAX).map(({ name, href, incoming }) =>
      el('p', {}, el('b', {}, 'Links from ', el('a', { href }, name), ' are failing. '), incoming?.cause)),
    failing.length > FAILING_MAX && el('p', {}, `And ${counted(failing.length - FAILING_MAX, 'more peer')}.`))
}

/** @template T @param {T[]} all @param {(one: T) => number} value */
const sum = (all, value) => all.reduce((total, one) => total + value(one), 0)

/** @param {Api.MeshOverview} mesh @returns {import('../../ui/card.js').Stat[]} */
function totals({ members, upstreams, downstreams }) {
  const incoming = [...members, ...upstreams].map((peer) => peer.incoming)
  const outgoing = [...members, ...downstreams].map((peer) => peer.outgoing)
  const states = incoming.flatMap((one) => Object.entries(one.states))
  const failing = sum(states, ([state, n]) => isFailing(stateOf(state)) ? n : 0)
  const isKnown = incoming.some((one) => one.backlog !== null)
  return [
    { label: 'Running links', value: count(sum(incoming, (one) => one.states.running ?? 0)), tone: failing > 0 && 'warning',
      unit: `of ${count(sum(incoming, (one) => one.links))}`, note: failing > 0 ? `${count(failing)} failing` : '' },
    { label: 'Incoming', value: rate(sum(incoming, (one) => one.rate)), unit: '/s' },
    { label: 'Incoming backlog', value: isKnown ? count(sum(incoming, (one) => one.backlog ?? 0)) : '–',
      note: 'Of active links' },
    { label: 'Outgoing', value: rate(sum(outgoing, (one) => one.rate)), unit: '/s', note: 'From exchanges' },
    { label: 'Outgoing backlog', value: count(sum(outgoing, (one) => one.backlog)),
      note: bytes(sum(outgoing, (one) => one.backlog_bytes)) },
  ]
}
