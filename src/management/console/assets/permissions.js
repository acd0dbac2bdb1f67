// Disables the buttons of actions that the user may not perform. The broker evaluates the permissions,
// because they may come from LDAP or a token. Until it has answered, a button stays enabled.

import { change } from './api.js'
import { may, userName } from './user.js'

/**
 * A permission, a list of alternatives, or the reason why an action is unavailable.
 * @typedef {Api.AccessCheck | { any: Api.AccessCheck[] } | string | false} Need
 */

/**
 * @typedef {object} Guard
 * @property {import('./user.js').Tag} [tag]
 * @property {Need[] | (() => Need[])} [needs] all are required; a function is called only while the button is visible
 */

const FRESH_MS = 15_000
const CHECKS_PER_REQUEST = 100
const CACHED_MAX = 5_000

/** @type {WeakMap<HTMLElement, Guard>} */
const guards = new WeakMap()
/** @type {Map<string, { reason: string | null, askedAt: number }>} */
const answers = new Map()
let isScheduled = false

/**
 * Without a name or a virtual host, any is enough.
 * @param {Api.AccessKind} access
 * @param {{ vhost?: string, name?: string }} [object]
 * @param {string} [routingKey]
 * @returns {Api.AccessCheck}
 */
export const need = (access, { vhost, name } = {}, routingKey) => ({ access, vhost, name, routing_key: routingKey })

/** Publishing to a queue through the default exchange. @param {{ vhost: string, name?: string }} queue */
export const needToPublish = ({ vhost, name }) => need('write_exchange', { vhost, name: '' }, name)

/** An SNS topic is a routing key of amq.topic. @param {'read' | 'write'} action @param {{ vhost: string, name: string }} topic */
export const needOnTopic = (action, { vhost, name }) => need(`${action}_exchange`, { vhost, name: 'amq.topic' }, name)

/** @param {string | null | undefined} owner @returns {Need} */
export const needToOwn = (owner) =>
  owner !== userName() && !may('administrator') && 'This belongs to another user, so it requires the administrator tag.'

/** @param {Guard} guard */
const needsOf = ({ tag, needs = [] }) => tag && !may(tag) ? [`Requires the ${tag} tag. An administrator can add it.`]
  : Array.isArray(needs) ? needs : needs()

/** @param {Need} one @returns {string | null} */
function denial(one) {
  if (typeof one !== 'object') return one || null
  if ('any' in one) return one.any.every(denial) ? denial(one.any[0]) : null
  const reason = answers.get(JSON.stringify(one))?.reason
  return reason ? `You do not have permission: ${reason.replace(/\.$/, '')}.` : null
}

/** Enables or disables a button, and returns why it is disabled. @param {HTMLElement} button */
export function applyGuard(button) {
  const reason = needsOf(guards.get(button) ?? {}).map(denial).find(Boolean) ?? null
  // Unlike `disabled`, this keeps the reason reachable by keyboard and touch.
  button.ariaDisabled = reason && 'true'
  if (reason) button.title = reason
  else button.removeAttribute('title')
  return reason
}

/** @param {HTMLElement} button @param {Guard} guard */
export function addGuard(button, guard) {
  guards.set(button, guard)
  if (typeof guard.needs !== 'function') applyGuard(button)
  refreshGuards()
}

/** Updates all buttons, once the current task has attached them. */
export function refreshGuards() {
  if (!isScheduled) setTimeout(update)
  isScheduled = true
}

const guardedButtons = () => [...document.querySelectorAll('button')].filter((one) => guards.has(one) && !one.closest('[hidden]'))

async function update() {
  isScheduled = false
  const buttons = guardedButtons()
  buttons.forEach(applyGuard)
  if (answers.size > CACHED_MAX) answers.clear()
  const all = buttons.flatMap((one) => needsOf(guards.get(one) ?? {}))
    .flatMap((one) => typeof one !== 'object' ? [] : 'any' in one ? one.any : [one])
  const due = all.flatMap((check) => {
    const key = JSON.stringify(check)
    const answer = answers.get(key) ?? { reason: null, askedAt: 0 }
    if (Date.now() - answer.askedAt < FRESH_MS) return []
    answer.askedAt = Date.now()
    answers.set(key, answer)
    return [{ check, answer }]
  })
  while (due.length > 0) {
    const batch = due.splice(0, CHECKS_PER_REQUEST)
    /** @type {Promise<Api.AccessResult[]>} */
    const request = change('POST', 'access-checks', /** @satisfies {Api.AccessChecks} */ ({ checks: batch.map(({ check }) => check) }))
    // The page reports outages.
    const results = await request.catch(() => [])
    results.forEach(({ reason }, i) => { batch[i].answer.reason = reason })
    guardedButtons().forEach(applyGuard)
  }
}
