// Whether the old brokers can be switched off.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { button } from '../../ui/button.js'
import { card, notice, slot } from '../../ui/card.js'
import { driftNotice } from './drift.js'
import { withoutOptions } from './model.js'

/** @type {Record<Api.SwitchOffCheck, string>} */
const CHECKS = { clients: 'Clients', backlogs: 'Backlogs', scheduled: 'Scheduled messages', subscriptions: 'Subscriptions',
  retained: 'Retained messages', moves: 'Moves' }

/** @type {Record<Api.SwitchOffAnswer, [import('../../ui/card.js').NoticeTone, (broker: string) => string]>} */
const ANSWERS = {
  yes: ['ok', (broker) => `Yes: ${broker} can be switched off`],
  no: ['warning', (broker) => `No: ${broker} is still needed`],
  unknown: ['warning', (broker) => `Unknown: ${broker} could not be checked completely`],
}

/** @param {string} title @param {Api.SwitchOffItem[]} items */
const itemList = (title, items) => items.length > 0 && el('div', { class: 'switch-off-items' }, el('b', {}, title),
  el('ul', {}, ...items.map(({ check, text }) => el('li', {}, `${CHECKS[check] ?? check}: ${withoutOptions(text)}`))))

/** @param {Api.SwitchOff} one */
export function answerNotice({ broker, answer, blockers, unchecked, drift }) {
  const [tone, title] = ANSWERS[answer]
  return notice(tone, el('b', {}, title(broker)), itemList('Remaining', blockers), itemList('Not checked', unchecked),
    ...(drift ?? []).map(driftNotice))
}

/** @returns {Promise<Api.SwitchOff[]>} */
export const checkOldBrokers = () => get('old-brokers')

/** @param {string} label */
export const working = (label) => el('div', { class: 'move-progress' }, el('progress', { 'aria-label': label }), el('small', {}, `${label}…`))

/** The check loads the old brokers, so it runs only on request. */
export function switchOffCard() {
  const result = slot()
  const hint = (/** @type {string} */ text) => el('p', { class: 'muted' }, text)
  const check = button('Check now', async () => {
    check.disabled = true
    result.update(working('Checking the old broker'))
    try {
      const all = await checkOldBrokers()
      result.update(...all.map(answerNotice),
        hint(all.length > 0 ? `Checked at ${new Date().toLocaleTimeString()}.` : 'No move comes from another broker.'))
    } catch (error) {
      result.update(notice('danger', error instanceof Error ? error.message : String(error)))
    }
    check.disabled = false
  })
  result.node.setAttribute('aria-live', 'polite')
  result.update(hint('Checks the whole broker for clients, backlogs, scheduled messages, subscriptions, retained messages, dropped messages and differing definitions.'))
  return card({ title: 'Can the old broker be switched off?', actions: [check] }, result.node)
}
