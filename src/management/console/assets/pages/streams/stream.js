// One stream: its findings and statistics, and a tab for each of its aspects.

import { el, link } from '../../dom.js'
import { bytes, count, date, duration, rate } from '../../format.js'
import { History } from '../../history.js'
import { need, needToPublish } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { badge } from '../../ui/badge.js'
import { button, linkButton } from '../../ui/button.js'
import { card, grid, notice, properties, slot, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { bindingsOfQueue } from '../exchanges/binding.js'
import { dataStreamLink } from '../kinesis/model.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { pathOf } from '../queues/model.js'
import { messagesTab } from './browse.js'
import { consumersTab, offsetsTab } from './consumers.js'
import { deleteStream, publishToStream } from './dialogs.js'
import { retentionOf, streamPath } from './model.js'
import { publishersTab } from './publishers.js'
import { editRetention } from './retention.js'
import { searchTab } from './search.js'

/** @typedef {import('./model.js').Context} Context */

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function stream({ names: [vhost, name, tab] }) {
  const shared = { vhost, name, changes: 0 }
  const published = () => {
    shared.changes += 1
    refreshNow()
  }
  const page = objectPage({
    what: 'Stream', path: streamPath(shared), back: ['All streams', link('streams')],
    badges: (/** @type {Required<Api.Stream>} */ now) => [badge(now.super_stream ? 'Partition' : 'Stream', 'info'),
      now.closed && badge('Closed shard'), now.internal !== null && badge('Internal')],
    actions: (latest) => [
      button('Delete', () => deleteStream(latest()), { kind: 'danger', icon: 'trash', name: 'Delete stream',
        needs: [need('configure_queue', shared)] }),
      button('Edit retention', () => editRetention(shared), { icon: 'edit', tag: 'policymaker', needs: () => [need('manage_vhost', { vhost }),
        need('read_queue', shared),
        latest().internal !== null && 'The broker manages the retention of this stream.',
        latest().super_stream !== null && `Edit the data stream ${latest().super_stream}, or create a policy for all its partitions.`] }),
      button('Publish message', () => publishToStream(latest(), published), { kind: 'primary', icon: 'send',
        needs: [needToPublish(shared)] }),
    ],
    build: (latest) => content(Object.assign(shared, { latest }), tab),
  })
  return { title: name, description: vhost !== '/' && `Virtual host ${vhost}`, ...page }
}

/** @param {Context} context @param {string | undefined} tab */
function content(context, tab) {
  const { vhost, name } = context
  const [notices, numbers] = [slot(), stats()]
  const views = tabs([
    { name: 'overview', label: 'Overview', open: () => overviewTab(context) },
    context.latest().internal === null && { name: 'messages', label: 'Messages', open: () => messagesTab(context) },
    context.latest().internal === null && { name: 'search', label: 'Search', open: () => searchTab('message', async () => [context.latest()]) },
    { name: 'consumers', label: 'Consumers', open: () => consumersTab(context) },
    { name: 'offsets', label: 'Stored offsets', open: () => offsetsTab(context) },
    { name: 'publishers', label: 'Publishers', open: () => publishersTab(context) },
    { name: 'bindings', label: 'Bindings', open: () => bindingsOfQueue(vhost, name) },
  ], tab)

  async function refresh() {
    const now = context.latest()
    numbers.update(statistics(now))
    views.setCount('consumers', now.consumers || null)
    views.setCount('offsets', now.stored_offsets || null)
    const about = { kind: 'stream', vhost, name }
    const [findings] = await Promise.all([getFindings(about).catch(() => []), views.refresh()])
    notices.update(...findingNotices(findings, about), restriction(now))
  }
  return { content: [notices.node, numbers.node, views.node], refresh }
}

/** Why it refuses messages, if it does. @param {Required<Api.Stream>} stream */
function restriction({ vhost, internal, closed, super_stream: parent }) {
  if (internal) return notice('info', 'This stream belongs to Firehose or to an SNS archive. Only the broker can use it.')
  return closed && notice('info', 'This shard was split or merged, and takes no more messages. Its own stay readable until ',
    'retention removes them. ', parent !== null && el('a', { href: dataStreamLink(vhost, parent) }, `View the shards of ${parent}`))
}

/** @param {Required<Api.Stream>} stream @returns {import('../../ui/card.js').Stat[]} */
function statistics(stream) {
  const { first_timestamp: oldest, max_age_seconds: ageMax, max_bytes: bytesMax, max_lag: lag } = stream
  return [
    { label: 'Messages', value: count(stream.messages) },
    { label: 'Size', value: bytes(stream.bytes), note: bytesMax === null ? '' : `Limit ${bytes(bytesMax)}` },
    { label: 'Oldest message', value: oldest === null ? '–' : duration((Date.now() - oldest) / 1_000),
      note: ageMax === null ? '' : `Limit ${duration(ageMax)}` },
    { label: 'Incoming', value: rate(stream.publish_rate), unit: '/s' },
    { label: 'Outgoing', value: rate(stream.deliver_rate), unit: '/s' },
    { label: 'Consumers', value: count(stream.consumers), note: lag === null ? '' : `Max lag ${count(lag)}` },
  ]
}

/** @param {Context} context @returns {import('../../ui/tabs.js').View} */
function overviewTab(context) {
  const history = new History(`${pathOf(context)}/history`, ['publish', 'deliver_get'], ['messages'])
  const charts = [
    chart({ title: 'Stored messages', lines: ['Messages'], format: count, series: history.amounts }),
    chart({ title: 'Message rates', lines: ['Published', 'Delivered'], format: rate, unit: '/s', series: history.rates }),
  ]
  const list = properties()
  const focus = new URLSearchParams({ vhost: context.vhost, focus: `queue:${context.name}` })
  const flow = linkButton('Show in flow map', `${link('flow')}?${focus}`, { kind: 'quiet', icon: 'flow' })

  async function refresh() {
    list.update(details(context.latest()))
    await history.refresh()
    charts.forEach((one) => one.update())
  }
  return { refresh, content: [grid(...charts.map(({ node }) => node)), card({ title: 'Details', actions: [flow] }, list.node)] }
}

/** @param {Required<Api.Stream>} stream @returns {import('../../ui/card.js').Property[]} */
function details(stream) {
  const { vhost, policy, super_stream: parent, first_timestamp: oldest, last_timestamp: newest } = stream
  return [
    ['First offset', stream.messages > 0 && count(stream.first_offset)],
    ['Next offset', count(stream.next_offset)],
    ['Oldest message', oldest !== null && date(oldest)],
    ['Newest message', newest !== null && date(newest)],
    ['Retention', retentionOf(stream)],
    ['Policy', policy ? el('a', { href: `${link('policies')}?${new URLSearchParams({ name: policy })}` }, policy) : 'None'],
    stream.operator_policy !== null && ['Operator policy', stream.operator_policy],
    ['Segments', count(stream.segments)],
    stream.max_segment_bytes !== null && ['Maximum segment size', bytes(stream.max_segment_bytes)],
    ['Virtual host', vhost],
    parent !== null && ['Super stream', el('a', { href: dataStreamLink(vhost, parent) }, parent)],
  ]
}
