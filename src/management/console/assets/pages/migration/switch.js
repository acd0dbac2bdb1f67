// The dialogs that put the other broker in charge: the cutover and the rollback.

import { change } from '../../api.js'
import { el, field } from '../../dom.js'
import { counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { checkbox, optional, picker, row } from '../../ui/form.js'
import { announce } from '../../ui/toast.js'
import { checkReport } from './check.js'
import { input, lines, resultArea } from './fields.js'
import { pauseText, withoutOptions } from './model.js'

/** @typedef {'cutover' | 'rollback'} Direction */

const TEXTS = {
  cutover: { title: 'Cut over to this broker?', action: 'Cut over', busy: 'Cutting over…', done: 'This broker is in charge.',
    effect: 'Relayed clients are disconnected. They wait while queues, exchanges, bindings and backlogs are moved here, and then this broker serves them.' },
  rollback: { title: 'Roll back to the old broker?', action: 'Roll back', busy: 'Rolling back…', done: 'The old broker is in charge.',
    effect: 'Clients are disconnected. They wait while queues, exchanges, bindings and backlogs are moved back, and then the old broker serves them again.' },
}

/** The obstacles that `force` ignores. @type {Api.ObstacleKind[]} */
const FORCIBLE = ['login', 'drift', 'busy']

/** @param {Direction} direction @param {Api.SwitchResult} result */
function reportSwitch(direction, { pause_ms: pause, messages }) {
  announce(TEXTS[direction].done + (pause === null ? '' : ` Clients waited ${pauseText(pause)} while ${counted(messages, 'message')} moved.`))
  refreshNow()
}

/** @param {Direction} direction */
export function switchBrokers(direction) {
  const { title, action, busy, effect } = TEXTS[direction]
  const maxPause = input({ type: 'number', min: 1, placeholder: '30' })
  const later = el('textarea', { rows: 2, autocapitalize: 'none', spellcheck: 'false' })
  const owner = picker('Subscription owner', () => 'users', { hint: 'The user of the durable subscribers that have not connected through the relay.' })
  const streamConsumers = input({})
  const acceptLoss = checkbox('Accept the loss', { hint: 'The state that cannot move is left behind.' })
  const force = checkbox('Ignore users, definitions and queues that are not ready',
    { hint: 'Clients may be refused, and messages may be routed differently or change their order.' })
  acceptLoss.node.hidden = force.node.hidden = true
  const result = resultArea()

  const terms = () => /** @satisfies {Api.SwitchBrokers} */ ({
    max_pause_seconds: Number(maxPause.value) || undefined, later: lines(later), accept_loss: acceptLoss.value(), force: force.value(),
    owner: owner.value() || undefined, stream_consumers: streamConsumers.value.match(/\S+/g) ?? undefined,
  })

  /** An obstacle can be accepted only after it has been shown. @param {Api.SwitchCheck} check */
  function report(check) {
    if (check.obstacles.some(({ kind }) => kind === 'loss')) acceptLoss.node.hidden = false
    if (check.obstacles.some(({ kind }) => FORCIBLE.includes(kind))) force.node.hidden = false
    return checkReport(check)
  }
  const check = () => result.load(async () => report(await change('POST', 'migration/check', terms())))
  for (const control of [acceptLoss.input, force.input]) control.addEventListener('change', check)

  /** @param {Api.SwitchResult[]} results */
  function whyRefused([{ switched, check: found, pause_ms: pause }]) {
    if (switched) return null
    if (found) result.show(...report(found))
    return `The ${direction} was refused${pause === null ? ', and no client was disconnected' : ' after the clients were disconnected'}. The same broker is still in charge.`
  }

  ask({
    title, action, busy, isWide: true, isDangerous: true, done: '', reword: withoutOptions,
    content: [
      el('p', {}, effect),
      el('p', { class: 'muted' }, 'Unacknowledged messages are redelivered, and temporary queues lose their contents.'),
      result.node, acceptLoss.node, force.node,
      optional('Pause and backlogs', false,
        field('Longest pause in seconds', maxPause, `The ${direction} is refused if its estimate is longer.`),
        field('Queues that follow later', later, 'One per line. Their backlog does not lengthen the pause, but new messages can overtake it.')),
      direction === 'cutover' && optional('Subscriptions and streams', false, row(owner.node,
        field('Stream consumers', streamConsumers, 'Their stored offsets are copied. Separate them with spaces.'))),
      actions(button('Check again', check)),
    ],
    requests: () => [{ method: 'POST', path: `migration/${direction}`, body: terms() }],
    check: whyRefused,
    then: ([answer]) => reportSwitch(direction, answer),
  })
  void check()
}

/** @param {Direction} direction the one that is running */
export const endPause = (direction) => ask({
  title: 'End the pause now?', action: 'End the pause', busy: 'Ending…', isDangerous: true, done: '', reword: withoutOptions,
  content: [el('p', {}, `${direction === 'cutover' ? 'This' : 'The old'} broker serves the clients at once. ` +
    'The remaining backlogs follow when they can be moved, so new messages overtake them.')],
  requests: () => [{ method: 'POST', path: `migration/${direction}`, body: /** @satisfies {Api.SwitchBrokers} */ ({ force: true }) }],
  check: (/** @type {Api.SwitchResult[]} */ [{ switched }]) => switched ? null : `The ${direction} was refused. The same broker is still in charge.`,
  then: ([answer]) => reportSwitch(direction, answer),
})

/** A rollback before the cutover, which only lets the migration finish without one. */
export const abandon = () => ask({
  title: 'Abandon the migration?', action: 'Abandon', done: 'The old broker stays in charge.', reword: withoutOptions,
  content: [el('p', {}, 'The old broker stays in charge, and no client is disconnected. Point your applications at it, and then finish the migration. ' +
    'Until then, you can still cut over.')],
  requests: () => [{ method: 'POST', path: 'migration/rollback', body: {} }],
})
