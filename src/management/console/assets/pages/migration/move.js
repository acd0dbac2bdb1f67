// One move: its progress, its counts and checksums, and the clients that still use the old broker.

import { get, path } from '../../api.js'
import { el, link, patch } from '../../dom.js'
import { ago, count, counted } from '../../format.js'
import { badges } from '../../ui/badge.js'
import { linkButton } from '../../ui/button.js'
import { card, emptyState, notice, properties, slot, stack, stats } from '../../ui/card.js'
import { explained } from '../../ui/object-page.js'
import { rowsOf, table } from '../../ui/table.js'
import { may } from '../../user.js'
import { actionButtons } from './actions.js'
import { countOrDash, isReversible, kindOf, locked, notStored, progress, stateOf, withoutOptions } from './model.js'
import { oldBrokerNotices } from './old-brokers.js'

/** @typedef {Api.MoveTotals & { vhost: string, label: string }} Direction */

/** @param {Api.MoveStatus} move @returns {Direction[]} */
const directions = ({ vhost, forward, back, to }) => [{ ...forward, vhost, label: to ? 'To SQS' : 'To this broker' },
  ...back ? [{ ...back, vhost, label: to ? 'Back from SQS' : 'Back to the old broker' }] : []]

/** Where its messages are on this broker. @param {Api.MoveStatus} move */
function destination({ kind, vhost, name, to }) {
  const queue = to ? name.slice('sqs://'.length) : name
  if (kind === 'queue' || kind === 'stream') return el('a', { href: link(`${kind}s`, vhost, queue) }, queue)
  return kind === 'scheduled' && el('a', { href: link('scheduled') }, 'Scheduled messages')
}

/** @param {Api.MoveStatus} move */
const problems = (move) => [
  move.reason && notice('danger', el('b', {}, stateOf(move).meaning), el('p', {}, withoutOptions(move.reason))),
  ...directions(move).filter(notStored).map((leg) => notice('warning',
    `${leg.label}: ${counted(notStored(leg), 'message')} expired or could not be stored. See the dead-letter queue `,
    el('a', { href: link('queues', move.vhost, leg.dead_letter_queue) }, leg.dead_letter_queue), '.')),
  move.state === 'paused' && !isReversible(move) && Boolean(move.here) &&
    notice('info', 'The messages that are already here cannot be moved back. Consume them from this broker.'),
  ...oldBrokerNotices([move]),
]

/** @param {Api.MoveChecksum | null} [sum] */
const sumCell = (sum) => sum ? el('div', {}, count(sum.count), el('small', { class: 'cell checksum' }, sum.checksum)) : '–'

const countsTable = () => table({
  caption: 'Counts and checksums', key: (/** @type {Direction} */ leg) => leg.label,
  description: 'Equal checksums show that the messages taken from one broker are those stored at the other.',
  columns: [
    { label: 'Direction and bridge', content: (leg) => el('div', {}, leg.label,
      el('a', { class: 'cell', href: link('bridges', leg.vhost, leg.bridge), title: leg.bridge }, leg.bridge)) },
    { label: 'Taken', content: (leg) => sumCell(leg.taken), isNumber: true },
    { label: 'Stored', content: (leg) => sumCell(leg.stored), isNumber: true },
    { label: 'Marked as possible duplicates', text: (leg) => countOrDash(leg.marked), isNumber: true, isWide: true },
  ],
})

function clientsTable() {
  const rows = rowsOf({
    caption: 'Clients at the old broker', empty: 'No clients of this move use the old broker',
    key: (/** @type {Api.OldClient} */ client) => JSON.stringify(client),
    columns: [
      { label: 'Client', text: (client) => client.name, note: (client) => client.role },
      { label: 'User', text: (client) => client.user ?? '–' },
      { label: 'Address', text: (client) => client.address ?? '–' },
    ],
  })
  const unknown = emptyState({ title: 'Unknown', text: 'Clients are read from the management API of ActiveMQ or RabbitMQ.' })
  const more = el('p', { class: 'pager muted' })
  /** @param {Api.MoveStatus} move */
  function update({ clients, client_count: all }) {
    rows.update(clients ?? [], clients ? undefined : unknown)
    more.hidden = !clients || clients.length === all
    patch(more, `The first ${countOrDash(clients?.length)} of ${countOrDash(all)}`)
  }
  return { node: card({ title: 'Clients at the old broker', isFlush: true }, rows.node, more), update }
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function move({ names: [vhost, name] }) {
  if (!may('monitoring')) return { title: name, content: locked() }
  /** @type {Api.MoveStatus | undefined} */
  let now
  const [state, notices, numbers, details] = [badges(), slot(), stats(), properties()]
  const [meaning, counts, clients] = [el('p'), countsTable(), clientsTable()]
  const buttons = actionButtons(() => now ? [now] : [], ({ icon }) => ({ icon }), () => { location.hash = link('migration') })
  const found = stack(notices.node, numbers.node, card({}, meaning, details.node), counts.node, clients.node)
  const missing = card({}, emptyState({ icon: 'arrow', title: 'This move does not exist', text: 'It may have been finished.',
    actions: [linkButton('View all moves', link('migration'))] }))
  found.hidden = missing.hidden = true

  async function refresh() {
    now = /** @type {Api.MoveStatus[]} */ (await get(path`migrations/${vhost}`)).find((one) => one.name === name)
    found.hidden = !now
    missing.hidden = Boolean(now)
    buttons.update()
    patch(state, now && stateOf(now).badge)
    if (!now) return
    const [seconds, target] = [now.last_moved_seconds, destination(now)]
    notices.update(...problems(now))
    numbers.update([
      { label: now.to ? 'Messages in SQS' : 'Messages at the old broker', value: countOrDash(now.left) },
      { label: 'Messages here', value: countOrDash(now.here) },
      { label: 'Rate', value: count(now.rate), unit: '/s', note: seconds === null ? '' : `Last moved ${ago(Date.now() - seconds * 1_000)}` },
      { label: 'Possible duplicates',
        value: countOrDash(typeof now.forward.marked !== 'number' ? null : now.forward.marked + (now.back?.marked ?? 0)) },
    ])
    meaning.hidden = Boolean(now.reason)
    patch(meaning, stateOf(now).meaning)
    details.update([['Kind', kindOf(now)], now.to ? ['SQS queue', now.to] : ['Old broker', now.from],
      Boolean(now.to) && ['Consumers here', countOrDash(now.client_count)], target && ['On this broker', target],
      vhost !== '/' && ['Virtual host', vhost], ['Progress', progress(now)]])
    counts.update(directions(now))
    clients.update(now)
    clients.node.hidden = Boolean(now.to)
  }
  return { title: name, badges: state, actions: buttons.nodes,
    ...explained({ content: [found, missing], refresh }) }
}
