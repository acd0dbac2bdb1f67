// The shards of a data stream: their hash key ranges as a bar, their lineage, and resharding.

import { get } from '../../api.js'
import { el, field, link, patch, select, svg } from '../../dom.js'
import { bytes, count, counted, rate } from '../../format.js'
import { need } from '../../permissions.js'
import { status } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { numberField } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'
import { dataStreamPath, percent, shardName } from './model.js'

const OPEN_SHARDS_MAX = 1_000
/** A narrower range has no room for its number on a phone. */
const LABELLED_SHARE_MIN = 0.06

const CLOSING = 'Closed shards keep their records until retention removes them, and consumers read them first.'

/** @param {number} part */
const across = (part) => `${(part * 100).toFixed(3)}%`

/** The open shards side by side; the busier, the darker. @param {Api.DataStreamDetails} stream */
function rangeBar({ ranges }) {
  const busiest = Math.max(...ranges.map((one) => one.publish_rate)) || 1
  const label = `${counted(ranges.length, 'open shard')} by hash key range. The table below has the same data.`
  return svg('svg', { class: 'range-bar series-0', role: 'img', 'aria-label': label },
    ...ranges.map(({ name, number, start, share, publish_rate: speed }) => svg('g', {},
      svg('title', {}, `${shardName(name)}: ${percent(share)} of the hash keys, ${rate(speed)} records/s`),
      svg('rect', { x: across(start), width: across(share), height: '100%', rx: 4, class: share < 0.01 && 'thin',
        'fill-opacity': (0.15 + 0.45 * speed / busiest).toFixed(2) }),
      share >= LABELLED_SHARE_MIN && svg('text', { x: across(start + share / 2), y: '50%' }, number))))
}

/** @param {Api.DataStreamShard} shard */
function lineage({ parents, children }) {
  const numbers = (/** @type {string[]} */ ids) => ids.map((id) => Number(id.split('-')[1])).join(' and ')
  return [parents.length > 0 && `${parents.length > 1 ? 'Merged' : 'Split'} from ${numbers(parents)}`,
    children.length > 0 && `${children.length > 1 ? 'Split' : 'Merged'} into ${numbers(children)}`].filter(Boolean)
}

/** The streams of the open and closed shards. @param {Api.DataStreamDetails} stream */
export async function allShards({ vhost, name }) {
  /** @type {Api.DataStreamShard[]} */
  const shards = await get(`${dataStreamPath({ vhost, name })}/shards`)
  return shards.map((one) => ({ vhost, name: one.stream, shard: shardName(one.name), messages: one.messages }))
}

/** @param {() => Api.DataStreamDetails} latest @returns {import('../../ui/tabs.js').View} */
export function shardsTab(latest) {
  const { vhost, arn } = latest()
  const bar = el('div')
  const list = serverList({
    path: () => `${dataStreamPath(latest())}/shards`, what: 'shards', sort: 'name', placeholder: 'Filter by shard ID',
    kinds: [{ name: 'open', label: 'Open', query: 'having=open' }, { name: 'closed', label: 'Closed', query: 'without=open' }],
    key: (/** @type {Api.DataStreamShard} */ { name, open }) => `${name} ${open}`,
    columns: [
      { label: 'Shard', text: (s) => shardName(s.name), href: (s) => link('streams', vhost, s.stream), note: (s) => s.stream,
        sort: 'name' },
      { label: 'State', content: (s) => s.open ? status('Open', 'ok') : status('Closed', 'neutral') },
      { label: 'Hash keys', text: (s) => percent(s.share), note: (s) => `from ${percent(s.start)}`, isWide: true, sort: 'start' },
      { label: 'Lineage', text: (s) => lineage(s)[0] || '–', note: (s) => lineage(s)[1] || '', isWide: true },
      { label: 'Records', text: (s) => count(s.messages), isNumber: true, isWide: true, sort: 'messages' },
      { label: 'Size', text: (s) => bytes(s.bytes), isNumber: true, isWide: true, sort: 'bytes' },
      { label: 'In/s', text: (s) => rate(s.publish_rate), isNumber: true, isWide: true, sort: 'publish_rate',
        note: (s) => s.throttled_records > 0 ? `${count(s.throttled_records)} throttled` : '' },
      { label: 'Out/s', text: (s) => rate(s.deliver_rate), isNumber: true, isWide: true, sort: 'deliver_rate' },
      arn !== null && { label: '', control: (shard) => actions(
        shard.open && button('Split', () => split(latest(), shard), { kind: 'quiet', name: `Split shard ${shard.number}`,
          needs: [need('configure_exchange', latest()), need('configure_queue', { vhost, name: shard.stream })] }),
        shard.open && button('Merge', () => merge(latest(), shard), { kind: 'quiet', name: `Merge shard ${shard.number}`,
          needs: [need('configure_exchange', latest()), need('configure_queue', { vhost, name: shard.stream })] })) },
    ],
    empty: emptyState({ icon: 'shards', title: 'No shards', text: 'No stream is bound to this exchange as a partition.' }),
  })
  const ranges = card({ title: 'Hash key ranges', actions: arn === null ? [] : [button('Scale', () => scale(latest()),
    { needs: [need('configure_exchange', latest())] })],
    description: 'The MD5 hash of a partition key selects the shard. A stronger colour means more traffic.' },
  bar, el('div', { class: 'range-ends muted', 'aria-hidden': 'true' }, el('span', {}, '0'),
    el('span', {}, '2', el('sup', {}, '128'), ' − 1')))

  async function refresh() {
    patch(bar, rangeBar(latest()))
    await list.refresh()
  }
  return { content: [ranges, list.node], refresh }
}

/** @param {Api.DataStreamDetails} stream @param {Api.DataStreamShard} shard */
function split(stream, shard) {
  const key = el('input', { inputmode: 'numeric', pattern: '\\d+', autocomplete: 'off', placeholder: 'The middle of the range' })
  ask({
    title: `Split shard ${shard.number}?`, action: 'Split shard', done: 'Shard split.',
    content: [el('p', {}, `The shard is closed, and two new shards take over its hash keys. ${CLOSING}`),
      field('First hash key of the second shard', key, `Optional. Above ${BigInt(shard.first_hash_key) + 1n}, and below ${shard.last_hash_key}.`)],
    requests: () => [{ method: 'POST', path: `${dataStreamPath(stream)}/split`,
      body: /** @satisfies {Api.SplitShard} */ ({ shard: shard.name, hash_key: key.value.trim() || undefined }) }],
  })
}

/** @param {Api.DataStreamDetails} stream @param {Api.DataStreamShard} shard */
async function merge(stream, shard) {
  // The table may be newer than the page’s copy of the ranges.
  const { ranges } = /** @type {Api.DataStreamDetails} */ (await get(dataStreamPath(stream)))
  const at = ranges.findIndex(({ name }) => name === shard.name)
  const neighbours = at < 0 ? [] : [ranges[at + 1], ranges[at - 1]].filter(Boolean)
  if (neighbours.length === 0) throw new Error('This shard has no open neighbour to merge with.')
  const other = select({}, neighbours.map(({ name, share }) =>
    /** @type {[string, string]} */ ([name, `${shardName(name)} (${percent(share)} of the hash keys)`])))
  ask({
    title: `Merge shard ${shard.number}?`, action: 'Merge shards', done: 'Shards merged.',
    content: [el('p', {}, `Both shards are closed, and one new shard takes over their hash keys. ${CLOSING}`),
      field('Adjacent shard', other)],
    requests: () => [{ method: 'POST', path: `${dataStreamPath(stream)}/merge`,
      body: /** @satisfies {Api.MergeShards} */ ({ shard: shard.name, adjacent_shard: other.value }) }],
  })
}

/** @param {Api.DataStreamDetails} stream */
function scale(stream) {
  const [min, max] = [Math.ceil(stream.open_shards / 2), Math.min(OPEN_SHARDS_MAX, stream.open_shards * 2)]
  const shards = numberField('Open shards', { value: stream.open_shards, min, max, hint: `From ${min} to ${max} in one step.` })
  shards.input.required = true
  ask({
    title: `Scale ${stream.name}`, action: 'Scale', done: 'Data stream scaled.',
    content: [el('p', {}, `Shards are split and merged until they share the hash keys evenly. ${CLOSING}`), shards.node],
    requests: () => [{ method: 'POST', path: `${dataStreamPath(stream)}/scale`, body: { shards: shards.value() } }],
  })
}
