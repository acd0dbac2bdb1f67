// The migration of a whole broker: which broker is in charge, and the next steps.

import { change, get } from '../../api.js'
import { el, patch } from '../../dom.js'
import { count, date } from '../../format.js'
import { status } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, notice, properties, slot } from '../../ui/card.js'
import { checkReport } from './check.js'
import { resultArea } from './fields.js'
import { finishMigration } from './finish.js'
import { pauseText, routeList, withoutOptions } from './model.js'
import { startMigration } from './start.js'
import { abandon, endPause, switchBrokers } from './switch.js'

/** @type {Record<Api.MigrationState, [label: string, tone: import('../../ui/badge.js').Tone]>} */
const STATES = { relaying: ['Old broker in charge', 'info'], 'cutting over': ['Cutting over', 'warning'], serving: ['This broker in charge', 'ok'],
  'rolling back': ['Rolling back', 'warning'], finished: ['Finished', 'ok'] }

/** @param {Api.MigrationStatus} migration */
const isPausing = ({ state }) => state === 'cutting over' || state === 'rolling back'

/** @param {Api.MigrationStatus} migration */
function meaning({ state, relay, rolled_back: isRolledBack }) {
  if (state === 'finished') return isRolledBack ? 'The migration was abandoned, and the old broker stays in use.' : 'The migration is finished.'
  if (state === 'serving') return 'The remaining messages follow in the background. Finish the migration once you no longer need a rollback.'
  if (state !== 'relaying') return 'Clients wait while the backlogs are moved.'
  if (isRolledBack) return 'The migration was rolled back. Cut over again, or point your applications at the old broker and finish.'
  return relay.length > 0
    ? 'Clients are relayed to the old broker. Point your applications at this broker in any order, and then cut over.'
    : 'This broker refuses clients. Stop the traffic at your load balancer, cut over, and then point it at this broker.'
}

/** @param {Api.MigrationStatus} migration @returns {import('../../ui/card.js').Property[]} */
function facts({ from, state, started, finished, relay, relayed_connections: relayed, remaining, pause_ms: pause }) {
  const isRelaying = state === 'relaying' && relay.length > 0
  return [
    ['State', status(...STATES[state])], ['Old broker', from], ['Started', date(started)], finished !== null && ['Finished', date(finished)],
    isRelaying && ['Relayed connections', count(relayed)], isRelaying && ['Relay', routeList(relay)],
    remaining !== null && state !== 'finished' && ['Messages left to move', count(remaining)],
    pause !== null && ['Last pause', pauseText(pause)],
  ]
}

export function migrationSection() {
  /** @type {Api.MigrationStatus} */
  let latest
  const [summary, notices, details, result] = [el('p'), slot(), properties(), resultArea()]
  const check = () => result.load(async () => [...checkReport(await change('POST', 'migration/check', {})),
    el('p', { class: 'muted' }, `Checked at ${new Date().toLocaleTimeString()}.`)])

  /** @type {[label: string, applies: () => boolean, press: () => unknown, kind?: 'primary'][]} */
  const steps = [
    ['Check the cutover', () => latest.state === 'relaying', check],
    ['Cut over', () => latest.state === 'relaying', () => switchBrokers('cutover'), 'primary'],
    ['End the pause', () => isPausing(latest) && latest.error !== null, () => endPause(latest.state === 'cutting over' ? 'cutover' : 'rollback')],
    ['Roll back', () => latest.state === 'serving', () => switchBrokers('rollback')],
    ['Abandon', () => latest.state === 'relaying' && !latest.rolled_back, abandon],
    ['Finish migration', () => !isPausing(latest), () => finishMigration(latest)],
    ['Change settings', () => true, () => startMigration(latest)],
  ]
  const buttons = steps.map(([label, , press, kind]) => button(label, press, { kind, tag: 'administrator' }))
  const toolbar = actions(...buttons)
  const node = card({ title: 'Migration of a whole broker' }, el('div', { class: 'stack' }, notices.node, summary, details.node, toolbar, result.node))
  node.hidden = true

  async function refresh() {
    /** @type {Api.MigrationStatus | null} */
    const migration = await get('migration')
    node.hidden = !migration
    if (!migration) return null
    if (migration.state !== latest?.state) result.show()
    latest = migration
    steps.forEach(([, applies], i) => { buttons[i].hidden = !applies() })
    toolbar.hidden = migration.state === 'finished'
    notices.update(
      migration.paused && notice('warning', 'No messages move, because this broker was restored or copied. Select “Change settings” to resume.'),
      migration.error && notice('danger', el('b', {}, 'The migration is failing'), el('p', {}, withoutOptions(migration.error))))
    patch(summary, meaning(migration))
    details.update(facts(migration))
    return migration
  }
  return { node, refresh }
}
