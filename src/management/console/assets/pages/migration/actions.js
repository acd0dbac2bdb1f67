// Roll back, resume and finish, for one move or for many.

import { ApiError, path } from '../../api.js'
import { el } from '../../dom.js'
import { counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { notice } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { announce } from '../../ui/toast.js'
import { isReversible, withoutOptions } from './model.js'
import { resultsTable } from './results.js'
import { answerNotice, checkOldBrokers, working } from './switch-off.js'

/**
 * @typedef {object} Action
 * @property {string} name in the API
 * @property {string} label
 * @property {import('../../ui/icons.js').IconName} icon
 * @property {string} done
 * @property {(move: Api.MoveStatus) => boolean} appliesTo
 * @property {(move: Api.MoveStatus) => string} effect
 * @property {{ label: string, risk: string }} [force]
 */

/** @type {Record<string, string>} */
const EFFECTS_TO_SQS = {
  rollback: 'The SQS queue’s messages are moved back to this broker, including those that arrive there later. Switch its consumers back too.',
  resume: 'Messages are moved from this broker to SQS.',
  finish: 'Finishing stops forwarding between this broker and SQS, and deletes the counts and checksums. Idle producers are not detected.',
}

const HARM = 'If you force it, messages may be lost, reordered, or duplicated without being marked.'

/** @type {Action[]} */
const ACTIONS = [{
  name: 'rollback', label: 'Roll back', icon: 'undo', done: 'Rollback started',
  appliesTo: (move) => move.direction === 'forward' && (isReversible(move) || move.state !== 'paused'),
  effect: ({ kind }) => kind === 'queue'
    ? 'A queue’s messages are moved back to the old broker, including those that arrive here later. Switch its consumers back too.'
    : kind === 'topic'
      ? 'A topic’s messages are forwarded in both directions, so its clients can use either broker. Retained messages are sent back.'
      : 'Moves of streams, durable subscriptions and scheduled messages are only paused. Messages that are already here stay here.',
  force: { label: 'Force rollback', risk: HARM },
}, {
  name: 'resume', label: 'Start', icon: 'play', done: 'Started',
  appliesTo: (move) => move.state === 'prepared',
  effect: () => 'Forwarding to the old broker stops, and its messages are moved to this broker. Switch the consumers first.',
  force: { label: 'Force start', risk: HARM },
}, {
  name: 'resume', label: 'Resume', icon: 'play', done: 'Resumed',
  appliesTo: (move) => move.direction === 'back' && move.state !== 'prepared' || move.state === 'paused',
  effect: ({ direction }) => direction === 'back'
    ? 'The rollback stops, and messages are moved from the old broker to this broker again.'
    : 'Messages are moved from the old broker to this broker again.',
  force: { label: 'Force resume', risk: HARM },
}, {
  name: 'finish', label: 'Finish', icon: 'check', done: 'Finished',
  appliesTo: () => true,
  effect: ({ direction }) => 'Finishing deletes the bridges of a move, with its counts and checksums. ' + (direction === 'back'
    ? 'After a rollback, messages that arrive here later stay here.'
    : 'Messages that arrive at the old broker later stay there, and the move can no longer be rolled back.'),
  force: { label: 'Force finish',
    risk: 'If you force it, forwarding stops at once. Remaining messages stay where they are, and consumers at the other broker do not receive them.' },
}]

/** @param {Api.MoveStatus[]} moves */
const subject = (moves) => moves.length === 1 ? `the move of ${moves[0].name}` : counted(moves.length, 'move')

/**
 * The answers for the old brokers of `moves`; `null` if the user cancels.
 * @param {Api.MoveStatus[]} moves
 */
async function checkBeforeFinishing(moves) {
  const dialog = inform({ title: `Finish ${subject(moves)}?`, content: [working('Checking the old broker')] })
  try {
    const all = await checkOldBrokers()
    return dialog.open ? all.filter((one) => !one.rolled_back && !one.finished && moves.some(({ vhost }) => one.vhosts.includes(vhost))) : null
  } finally {
    dialog.close()
  }
}

/** @param {Action} action @param {Api.MoveStatus[]} moves @param {() => void} [onFinished] */
async function confirm(action, moves, onFinished) {
  /** @param {Api.MoveStatus[]} chosen @param {boolean} force */
  const sending = (chosen, force) => ({
    isBatch: true, done: '',
    /** @returns {import('../../ui/dialog.js').Request[]} */
    requests: () => chosen.map(({ vhost, name }) =>
      ({ method: 'POST', path: path`migrations/${vhost}/${name}/${action.name}`,
        body: /** @satisfies {Api.MoveActionOptions} */ ({ force }) })),
    then: (/** @type {unknown[]} */ answers) => report(chosen, answers, force),
  })

  /** @param {Api.MoveStatus[]} chosen @param {unknown[]} answers @param {boolean} wasForced */
  function report(chosen, answers, wasForced) {
    const refused = answers.flatMap((answer, i) => answer instanceof ApiError ? [{ ...chosen[i], error: withoutOptions(answer.message) }] : [])
    const accepted = answers.length - refused.length
    const done = action.name === 'rollback' && !chosen.some(isReversible) ? 'Paused' : action.done
    if (accepted > 0) announce(`${done}: ${chosen.length === 1 ? chosen[0].name : counted(accepted, 'move')}.`)
    if (accepted > 0 && action.name === 'finish') onFinished?.()
    refreshNow()
    if (refused.length === 0) return
    const title = `Cannot ${action.label.toLowerCase()} ${subject(refused)}`
    const isWide = refused.length > 1
    const reasons = isWide ? resultsTable(refused.map(({ vhost, name, error }) => ({ vhost, name, error }))) : notice('warning', `Reason: ${refused[0].error}`)
    if (!action.force || wasForced) return inform({ title, isWide, content: [reasons] })
    ask({ title, isWide, content: [el('p', {}, action.force.risk), reasons], action: action.force.label, isDangerous: true,
      ...sending(refused, true) })
  }

  const brokers = action.name === 'finish' && moves.length > 1 ? await checkBeforeFinishing(moves) : []
  if (!brokers) return
  if (action.force && brokers.some(({ answer }) => answer !== 'yes')) {
    return ask({ title: `Cannot finish ${subject(moves)}`, isWide: true, action: action.force.label, isDangerous: true,
      content: [el('p', {}, action.force.risk), ...brokers.map(answerNotice)], ...sending(moves, true) })
  }
  ask({ title: `${action.label} ${subject(moves)}?`, action: action.label,
    content: [...[...new Set(moves.map((move) => move.to ? EFFECTS_TO_SQS[action.name] : action.effect(move)))].map((text) => el('p', {}, text)), ...brokers.map(answerNotice)],
    ...sending(moves, false) })
}

/**
 * A button for each action. `update` hides those that apply to none of the moves.
 * @param {() => Api.MoveStatus[]} moves
 * @param {(action: Action) => import('../../ui/button.js').Look & { label?: string }} look
 * @param {() => void} [onFinished]
 */
export function actionButtons(moves, look, onFinished) {
  const nodes = ACTIONS.map((action) => {
    const { label = action.label, ...rest } = look(action)
    return button(label, () => confirm(action, moves().filter(action.appliesTo), onFinished), { ...rest, tag: 'administrator' })
  })
  const update = () => ACTIONS.forEach((action, i) => { nodes[i].hidden = !moves().some(action.appliesTo) })
  update()
  return { nodes, update }
}
