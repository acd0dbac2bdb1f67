// One data stream, or super stream: its findings and statistics, shards, records, consumers and settings.

import { el, link } from '../../dom.js'
import { bytes, count, date, rate } from '../../format.js'
import { History } from '../../history.js'
import { need } from '../../permissions.js'
import { badge } from '../../ui/badge.js'
import { button, linkButton } from '../../ui/button.js'
import { card, emptyState, grid, notice, properties, slot, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { objectPage } from '../../ui/object-page.js'
import { table } from '../../ui/table.js'
import { tabs } from '../../ui/tabs.js'
import { tagBadges } from '../../ui/tags.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { searchTab } from '../streams/search.js'
import { indented } from '../topics/topic-form.js'
import { consumersTab } from './consumers.js'
import { deleteDataStream, editDataStream, putRecord } from './dialogs.js'
import { dataStreamPath, percent, retentionOf, shardName } from './model.js'
import { recordsTab } from './records.js'
import { allShards, shardsTab } from './shards.js'

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function dataStream({ names: [vhost, name] }) {
  const puts = { changes: 0 }
  const page = objectPage({
    what: 'Data stream', path: dataStreamPath({ vhost, name }), back: ['All data streams', link('data-streams')],
    badges: (/** @type {Api.DataStreamDetails} */ now) => [now.arn !== null && badge('Data stream', 'info'), badge('Super stream')],
    actions: (latest) => [
      button('Delete', () => deleteDataStream(latest()), { kind: 'danger', icon: 'trash', name: 'Delete data stream',
        needs: [need('configure_exchange', { vhost, name })] }),
      button('Edit', () => editDataStream(latest()), { icon: 'edit', needs: [need('configure_exchange', { vhost, name })] }),
      button('Put record', () => putRecord(latest(), () => { puts.changes += 1 }), { kind: 'primary', icon: 'send',
        needs: [need('write_exchange', { vhost, name })] }),
    ],
    build: (latest) => content(latest, puts),
  })
  return { title: name, description: vhost !== '/' && `Virtual host ${vhost}`, ...page }
}

/** @param {() => Api.DataStreamDetails} latest @param {import('./records.js').Puts} puts */
function content(latest, puts) {
  const { vhost, name } = latest()
  const [notices, numbers] = [slot(), stats()]
  const views = tabs([
    { name: 'shards', label: 'Shards', open: () => shardsTab(latest) },
    { name: 'records', label: 'Records', open: () => recordsTab(latest(), puts) },
    { name: 'search', label: 'Search', open: () => searchTab('record', () => allShards(latest())) },
    { name: 'consumers', label: 'Consumers', open: () => consumersTab(latest) },
    { name: 'traffic', label: 'Kinesis traffic', open: () => trafficTab(latest) },
    { name: 'details', label: 'Details', open: () => detailsTab(latest) },
  ])

  async function refresh() {
    const now = latest()
    numbers.update(statistics(now))
    views.setCount('consumers', now.consumers || null)
    const about = { kind: 'data_stream', vhost, name }
    const [findings] = await Promise.all([getFindings(about).catch(() => []), views.refresh()])
    notices.update(...findingNotices(findings, about), now.arn === null && notice('info',
      'Kinesis clients cannot use this super stream: they need a name of up to 128 letters, digits, dots, hyphens ',
      'and underscores.'))
  }
  return { content: [notices.node, numbers.node, views.node], refresh }
}

/** @param {Api.DataStreamDetails} stream @returns {import('../../ui/card.js').Stat[]} */
function statistics(stream) {
  const { closed_shards: closed, throttled_records: throttled, max_lag: lag } = stream
  return [
    { label: 'Open shards', value: count(stream.open_shards), note: closed > 0 ? `${count(closed)} closed` : '' },
    { label: 'Records', value: count(stream.messages), note: bytes(stream.bytes) },
    { label: 'Retention', value: retentionOf(stream) },
    { label: 'Incoming', value: rate(stream.publish_rate), unit: '/s', note: throttled > 0 ? `${count(throttled)} throttled` : '' },
    { label: 'Outgoing', value: rate(stream.deliver_rate), unit: '/s' },
    { label: 'Consumers', value: count(stream.consumers), note: lag === null ? '' : `Max lag ${count(lag)}` },
  ]
}

/** @param {() => Api.DataStreamDetails} latest */
function trafficTab(latest) {
  const base = `${dataStreamPath(latest())}/history`
  const histories = [new History(base, ['put', 'read'], []), new History(base, ['throttled', 'throttled_reads'], [])]
  const charts = [
    chart({ title: 'Record rates', lines: ['Put', 'Read'], format: rate, unit: '/s', series: histories[0].rates }),
    chart({ title: 'Throttling', lines: ['Records', 'Read requests'], format: rate, unit: '/s', series: histories[1].rates }),
  ]
  const keys = table({
    caption: 'Hot keys', description: 'The most frequent partition keys of the last minutes, estimated from a sample.',
    key: (/** @type {Api.HotPartitionKey} */ { key, shard }) => `${shard} ${key}`,
    columns: [
      { label: 'Partition key', text: (k) => k.key },
      { label: 'Shard', text: (k) => shardName(k.shard) },
      { label: 'Share of shard', text: (k) => percent(k.share), isNumber: true },
      { label: 'In/s', text: (k) => rate(k.rate), isNumber: true, isWide: true },
    ],
    empty: emptyState({ icon: 'key', title: 'No hot keys',
      text: 'Keys appear here while Kinesis clients put records, if you have permission to read their shards.' }),
  })

  async function refresh() {
    keys.update(latest().hot_keys)
    await Promise.all(histories.map((one) => one.refresh()))
    charts.forEach((one) => one.update())
  }
  return { refresh, content: [grid(...charts.map(({ node }) => node)), keys.node] }
}

/** @param {() => Api.DataStreamDetails} latest */
function detailsTab(latest) {
  const { vhost, name } = latest()
  const [list, policy] = [properties(), slot()]
  const focus = new URLSearchParams({ vhost, focus: `exchange:${name}` })
  const flow = linkButton('Show in flow map', `${link('flow')}?${focus}`, { kind: 'quiet', icon: 'flow' })

  async function refresh() {
    const now = latest()
    list.update([
      ['ARN', now.arn !== null && copyable(now.arn, 'ARN')],
      ['Exchange', el('a', { href: link('exchanges', vhost, name) }, name)],
      ['Capacity mode', now.mode === 'ON_DEMAND' ? 'On-demand' : 'Provisioned'],
      ['Maximum record size', bytes(now.max_record_kib * 1_024)],
      now.encryption !== 'NONE' && ['Server-side encryption', 'Enabled'],
      ['Created', now.created_at !== null && date(now.created_at)],
      ['Virtual host', vhost],
      ['Tags', tagBadges(now.tags)],
    ])
    policy.update(now.policy ? codeBlock(indented(now.policy), 'resource policy') : emptyState({ title: 'No resource policy',
      text: 'Users’ permissions and their own IAM policies decide who can put and read records.' }))
  }
  return { refresh, content: [card({ title: 'Details', actions: [flow] }, list.node), card({ title: 'Resource policy' }, policy.node)] }
}
