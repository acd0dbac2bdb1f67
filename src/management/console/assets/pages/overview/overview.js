// The start page: health, traffic by protocol, nodes and totals.

import { query, setQuery } from '../../address.js'
import { get } from '../../api.js'
import { el, link, patch } from '../../dom.js'
import { count, rate } from '../../format.js'
import { History } from '../../history.js'
import { refreshNow } from '../../poll.js'
import { status } from '../../ui/badge.js'
import { linkButton } from '../../ui/button.js'
import { grid, slot, stack, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { segments } from '../../ui/list.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'
import { nodeHealth } from '../cluster/nodes.js'
import { agreeingWith, findingsCard, getFindings, healthBadge } from './findings.js'
import { trafficByProtocol } from './traffic.js'
import { welcome } from './welcome.js'

/** The largest queues are requested only with every so many refreshes. */
const LISTED_EVERY = 3

const RANGES = [
  { name: '', label: '10 min', ms: 600_000 },
  { name: '1h', label: '1 hour', ms: 3_600_000 },
  { name: '24h', label: '24 hours', ms: 86_400_000 },
]

/** @returns {import('../../routes.js').Page} */
export function overview() {
  const range = () => RANGES.find(({ name }) => name === query().get('range')) ?? RANGES[0]
  const ranges = segments('Time range', RANGES, range().name, (name) => {
    setQuery({ range: name })
    refreshNow()
  })
  const badge = el('span')
  const [firstSteps, traffic, nodes, findings] = [welcome(), trafficByProtocol(), nodeHealth(), findingsCard()]
  const [totals, charts, largest] = [stats(), totalCharts(), largestQueues()]
  const details = stack(totals.node, charts.node, largest.node)
  for (const part of [firstSteps, traffic.node, details, largest.node]) part.hidden = true
  const [top, belowNodes] = [slot(), slot()]
  let refreshes = 0

  async function refreshHealth() {
    // The node answers this also without a leader, when everything else fails.
    const { own, nodes: all } = await nodes.refresh()
    if (own.reason) patch(badge, status('Not serving clients', 'danger'))
    else {
      const found = agreeingWith(await getFindings(), all)
      patch(badge, healthBadge(found, all))
      findings.update(found)
      // Problems must be visible without scrolling.
      const place = found.some(({ severity }) => severity !== 'note') ? top : belowNodes
      if (findings.node.parentNode !== place.node) place.node.append(findings.node)
    }
  }

  async function refreshTotals() {
    /** @type {Api.Overview} */
    const answer = await get('overview')
    const isNew = answer.object_totals.connections + answer.object_totals.queues + answer.message_stats.publish === 0
    firstSteps.hidden = !isNew
    details.hidden = ranges.node.hidden = isNew
    if (isNew) {
      traffic.node.hidden = true
      return
    }
    totals.update(headlines(answer))
    await Promise.all([traffic.refresh(range().ms), charts.refresh(range().ms),
      refreshes++ % LISTED_EVERY === 0 && largest.refresh()])
  }

  return {
    title: 'Overview', badges: badge, actions: [ranges.node, linkButton('Flow map', link('flow'), { icon: 'flow' })],
    content: [top.node, firstSteps, traffic.node, nodes.node, belowNodes.node, details],
    refresh: async () => { await Promise.all([refreshHealth(), refreshTotals()]) },
  }
}

/** @param {Api.Overview} overview @returns {import('../../ui/card.js').Stat[]} */
function headlines({ object_totals: objects, queue_totals: queued, stream_totals: streams, message_stats: messages }) {
  const perSecond = (/** @type {'publish' | 'deliver_get'} */ name) =>
    ({ value: rate(messages[`${name}_details`]?.rate ?? 0), unit: '/s' })
  return [
    { label: 'Published', ...perSecond('publish') },
    { label: 'Delivered', ...perSecond('deliver_get') },
    { label: 'Ready', value: count(queued.messages_ready - streams.messages),
      note: streams.messages > 0 ? `Streams keep ${count(streams.messages)}` : '' },
    { label: 'Unacknowledged', value: count(queued.messages_unacknowledged) },
    { label: 'Queues', value: count(objects.queues) },
    { label: 'Consumers', value: count(objects.consumers) },
    { label: 'Connections', value: count(objects.connections) },
  ]
}

/** Message rates and the backlog of all queues. Their history requires the monitoring tag. */
function totalCharts() {
  const { node } = slot()
  /** @type {{ history: History, charts: ReturnType<typeof chart>[] } | undefined} */
  let shown

  /** @param {number} spanMs */
  async function refresh(spanMs) {
    if (!may('monitoring')) return
    if (shown?.history.spanMs !== spanMs) {
      const history = new History('history', ['publish', 'deliver_get', 'ack'],
        ['messages_ready_in_queues', 'messages_unacknowledged'], spanMs)
      shown = { history, charts: [
        chart({ title: 'Message rates', lines: ['Published', 'Delivered', 'Acknowledged'], format: rate, unit: '/s',
          series: history.rates }),
        chart({ title: 'Backlog', lines: ['Ready', 'Unacknowledged'], format: count, series: history.amounts }),
      ] }
      node.replaceChildren(grid(...shown.charts.map((one) => one.node)))
    }
    await shown.history.refresh()
    for (const one of shown.charts) one.update()
  }
  return { node, refresh }
}

function largestQueues() {
  const { node, update } = table({
    caption: 'Largest queues', key: (/** @type {Api.Queue} */ queue) => JSON.stringify([queue.vhost, queue.name]),
    actions: [linkButton('All queues', `${link('queues')}?sort=messages_ready&reverse=true`, { kind: 'quiet' })],
    columns: [
      { label: 'Queue', text: (q) => q.name, href: (q) => link('queues', q.vhost, q.name) },
      { label: 'Virtual host', text: (q) => q.vhost, isWide: true },
      { label: 'Ready', text: (q) => count(q.messages_ready), isNumber: true },
      { label: 'Unacknowledged', text: (q) => count(q.messages_unacknowledged), isNumber: true, isWide: true },
      { label: 'Consumers', text: (q) => count(q.consumers), isNumber: true },
    ],
  })

  async function refresh() {
    /** @type {Api.Page<Api.Queue>} */
    const { items } = await get('queues?page=1&page_size=5&sort=messages_ready&sort_reverse=true&without=stream')
    const waiting = items.filter((/** @type {Api.Queue} */ queue) => queue.messages_ready > 0)
    update(waiting)
    node.hidden = waiting.length === 0
  }
  return { node, refresh }
}
