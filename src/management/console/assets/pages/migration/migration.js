// The Migration page: the migration of a whole broker, and the list of manual moves.

import { get } from '../../api.js'
import { el, link } from '../../dom.js'
import { count, counted } from '../../format.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, slot, stats } from '../../ui/card.js'
import { localList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { may } from '../../user.js'
import { actionButtons } from './actions.js'
import { startMoves } from './form.js'
import { countOrDash, currentLeg, kindOf, locked, notStored, progress, stateOf, withoutOptions } from './model.js'
import { oldBrokerNotices } from './old-brokers.js'
import { rehearsalCard } from './rehearsal.js'
import { startMigration } from './start.js'
import { switchOffCard } from './switch-off.js'
import { migrationSection } from './whole-broker.js'

const PUBLISHERS_SHOWN = 3

const HEADING = { title: 'Migration', description: 'Migrate a whole RabbitMQ or ActiveMQ, or move single queues, also from Mosquitto and SQS.' }

/** @type {{ name: string, label: string, has: (move: Api.MoveStatus) => boolean }[]} */
const FILTERS = [
  { name: 'prepared', label: 'Prepared', has: (move) => move.state === 'prepared' },
  { name: 'moving', label: 'Moving', has: (move) => move.state === 'moving' },
  { name: 'forwarding', label: 'Forwarding', has: (move) => move.state === 'forwarding' },
  { name: 'back', label: 'Rolled back or paused', has: (move) => move.direction === 'back' && move.state !== 'prepared' || move.state === 'paused' },
  { name: 'failing', label: 'Failing', has: (move) => move.state === 'failing' },
]

/** @param {Api.MoveStatus} move */
const stateCell = (move) => el('div', { class: 'move-state' }, stateOf(move).badge,
  move.reason && el('small', { class: 'cell' }, withoutOptions(move.reason)))

/** @param {Api.MoveStatus} move */
const progressCell = (move) => el('div', {}, progress(move), move.rate > 0 && el('small', { class: 'cell' }, `${count(move.rate)}/s`))

/** A problem in either direction comes first. @param {Api.MoveStatus} move */
function checksCell(move) {
  const legs = move.back ? [move.forward, move.back] : [move.forward]
  const { taken } = currentLeg(move)
  if (!taken) return '–'
  const missing = legs.find(notStored)
  const marked = legs.reduce((sum, leg) => sum + (leg.marked ?? 0), 0)
  return el('div', {}, missing
    ? el('a', { href: link('queues', move.vhost, missing.dead_letter_queue) }, `${count(notStored(missing))} not stored`)
    : legs.every((leg) => leg.taken?.checksum === leg.stored?.checksum) ? 'Match' : el('b', { class: 'error' }, 'Mismatch'),
  marked > 0 && el('small', { class: 'cell' }, counted(marked, 'possible duplicate')))
}

/** @returns {import('../../ui/table.js').Column<Api.MoveStatus>} */
function actionsColumn() {
  /** @type {WeakMap<Element, () => void>} */
  const updates = new WeakMap()
  return { label: '', isWide: true, draw: (_, td) => updates.get(td.children[0])?.(), control: ({ name }, latest) => {
    const buttons = actionButtons(() => [latest()], ({ label }) => ({ kind: 'quiet', name: `${label} ${name}` }))
    const node = actions(...buttons.nodes)
    updates.set(node, buttons.update)
    return node
  } }
}

/** @param {Api.MoveStatus[]} moves @returns {import('../../ui/card.js').Stat[]} */
function totals(moves) {
  /** @param {string} label @param {(move: Api.MoveStatus) => number | null | undefined} read */
  function total(label, read) {
    const known = moves.map(read).filter((n) => typeof n === 'number')
    const unknown = moves.length - known.length
    return { label, value: known.length > 0 ? count(known.reduce((a, b) => a + b)) : '–',
      note: unknown > 0 ? `Unknown for ${counted(unknown, 'move')}` : '' }
  }
  const failing = moves.filter((move) => move.state === 'failing').length
  return [
    { label: 'Moves', value: count(moves.length) },
    { label: 'Failing', value: count(failing), tone: failing > 0 && 'danger' },
    total('At old brokers', (move) => move.to ? 0 : move.left),
    total('Moved here', (move) => move.to ? 0 : move.forward.stored?.count),
    { ...total('Rate', (move) => move.rate), unit: '/s' },
  ]
}

/** @returns {import('../../routes.js').Page} */
export function migration() {
  if (!may('monitoring')) return { ...HEADING, content: locked() }
  const canAct = may('administrator')
  const start = () => button('Move from an old broker', startMoves, { icon: 'plus', tag: 'administrator' })
  const moveButton = start()
  const migrateButton = button('Migrate a whole broker', () => startMigration(), { kind: 'primary', icon: 'arrow', tag: 'administrator' })
  const wholeBroker = migrationSection()
  const [notices, numbers, switchOff] = [slot(), stats(), switchOffCard()]
  switchOff.hidden = numbers.node.hidden = true
  const rehearsal = rehearsalCard()
  rehearsal.node.hidden = !canAct
  /** @type {Api.MoveStatus[]} */
  let matching = []
  const bulk = actionButtons(() => matching, ({ label }) => ({ label: `${label} all` }))

  /** @param {import('../../ui/list.js').Selection} selection */
  async function load({ kind }) {
    /** @type {Api.MoveStatus[]} */
    const moves = await get('migrations')
    const state = (await wholeBroker.refresh())?.state
    const isMigrating = state !== undefined && state !== 'finished'
    migrateButton.hidden = isMigrating
    moveButton.hidden = isMigrating && state !== 'serving'
    list.node.hidden = state !== undefined && moves.length === 0
    if (canAct) await rehearsal.refresh()
    notices.update(...oldBrokerNotices(moves, PUBLISHERS_SHOWN))
    numbers.node.hidden = moves.length === 0
    switchOff.hidden = moves.length === 0 && state !== 'serving' && state !== 'finished'
    numbers.update(totals(moves))
    return moves.filter(FILTERS.find(({ name }) => name === kind)?.has ?? (() => true))
  }

  const list = localList({
    what: 'moves', sort: 'name', hasVhosts: true, placeholder: 'Filter by name or old broker', load,
    kinds: FILTERS.map(({ name, label }) => ({ name, label, query: '' })),
    key: (/** @type {Api.MoveStatus} */ move) => JSON.stringify([move.vhost, move.name]),
    actions: bulk.nodes,
    onMatches: (moves) => {
      matching = moves.length > 1 ? moves : []
      bulk.update()
    },
    columns: [
      { label: 'Name', sort: 'name', text: (move) => move.name, href: (move) => link('migration', move.vhost, move.name),
        note: (move) => `${kindOf(move)}${move.vhost === '/' ? '' : ` in ${move.vhost}`} ${move.to ? `to ${move.to}` : `from ${move.from}`}` },
      { label: 'State', sort: 'state', content: stateCell },
      { label: 'Progress', content: progressCell, isWide: true },
      { label: 'At old broker', sort: 'left', text: (move) => countOrDash(move.to ? null : move.left), isNumber: true },
      { label: 'Target backlog', sort: 'here', text: (move) => countOrDash(move.here), isNumber: true, isWide: true },
      { label: 'Old clients', sort: 'client_count', text: (move) => countOrDash(move.to ? null : move.client_count), isNumber: true, isWide: true },
      { label: 'Checksums', content: checksCell, isWide: true },
      actionsColumn(),
    ],
    empty: emptyState({ icon: 'arrow', title: 'No moves yet', actions: [start()], text: el('span', {},
      'Run ', el('code', {}, 'isthmus migrate plan'), ' to see what changes from your old broker, and ',
      el('code', {}, 'isthmus migrate apply'), ' to create its queues and users here. ',
      'A move then transfers the messages, keeps forwarding new ones, and can be rolled back.') }),
  })
  list.node.classList.add('moves')
  return { ...HEADING, actions: [moveButton, migrateButton],
    ...explained({ content: [wholeBroker.node, notices.node, numbers.node, switchOff, list.node, rehearsal.node], refresh: list.refresh }) }
}
