// The dialog that ends the migration of a whole broker.

import { change } from '../../api.js'
import { el } from '../../dom.js'
import { refreshNow } from '../../poll.js'
import { notice, slot } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { checkbox } from '../../ui/form.js'
import { announce } from '../../ui/toast.js'
import { checkReport } from './check.js'
import { withoutOptions } from './model.js'
import { answerNotice, working } from './switch-off.js'

const RETRY_MS = 2_000

/** @param {Api.MigrationStatus} migration */
const effectOf = ({ state, rolled_back: isRolledBack }) => isRolledBack
  ? 'The old broker stays in use. The migration ends once no client is relayed, and no message is left here.'
  : state === 'serving'
    ? 'The migration ends once the old broker has no client and no message left. You cannot roll back afterwards.'
    : 'This first cuts over, which disconnects the relayed clients. The migration ends once the old broker has no client and no message left. ' +
      'You cannot roll back afterwards.'

/** @param {Api.FinishMigrationResult} result */
const reasons = ({ cutover, switch_off: switchOff }) => [
  ...cutover?.check && !cutover.switched ? checkReport(cutover.check) : [], switchOff && answerNotice(switchOff)]

/**
 * Repeats the request while only backlogs remain, until the user closes the dialog.
 * @param {Api.MigrationStatus} migration
 * @param {Api.FinishMigrationResult} result the latest response
 */
async function waitForBacklogs(migration, result) {
  const details = slot()
  const dialog = inform({ title: 'Finishing the migration', isWide: true, content: [working('Moving the last messages'),
    el('p', { class: 'muted' }, 'If you close this dialog, the messages keep moving, but you must finish the migration again.'), details.node] })
  while (!result.finished && result.draining) {
    details.update(...reasons(result))
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    if (!dialog.open) return
    try {
      result = await change('POST', 'migration/finish', {})
    } catch (error) {
      dialog.close()
      return finishMigration(migration, [notice('danger', withoutOptions(error instanceof Error ? error.message : String(error)))])
    }
  }
  dialog.close()
  handle(migration, result)
}

/** @param {Api.MigrationStatus} before @param {Api.FinishMigrationResult} result */
function handle(before, result) {
  /** @type {Api.MigrationStatus} */
  const migration = result.cutover?.switched ? { ...before, state: 'serving' } : before
  refreshNow()
  if (result.finished) announce('The migration is finished.')
  else if (result.draining) void waitForBacklogs(migration, result)
  else finishMigration(migration, reasons(result))
}

/**
 * @param {Api.MigrationStatus} migration
 * @param {import('../../dom.js').Child[]} [refusal] why the previous attempt failed
 */
export function finishMigration(migration, refusal) {
  const force = checkbox('Finish without any check',
    { hint: 'This broker then serves its clients itself, and the remaining messages stay where they are.' })
  ask({
    title: refusal ? 'The migration cannot finish yet' : 'Finish the migration?', action: refusal ? 'Try again' : 'Finish', busy: 'Finishing…',
    isWide: true, isDangerous: true, done: '', reword: withoutOptions,
    content: [el('p', {}, effectOf(migration)), ...refusal ?? [], force.node],
    requests: () => [{ method: 'POST', path: 'migration/finish', body: /** @satisfies {Api.FinishMigration} */ ({ force: force.value() }) }],
    then: (/** @type {Api.FinishMigrationResult[]} */ [result]) => handle(migration, result),
  })
}
