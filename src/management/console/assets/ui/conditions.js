// Sends a dialog's request so that it does only what the dialog has shown.

import { ApiError, change, get } from '../api.js'
import { counted } from '../format.js'
import { stringifyJson, typeOf } from '../json.js'

/**
 * @typedef {object} Loss the most that a request may lose; what is left out has no limit
 * @property {number} [messages]
 * @property {number} [targets] queues that lose a dead-letter target
 */

/**
 * @typedef {object} Conditions
 * @property {'create' | 'edit'} [only] fails if the object exists, or if it has gone
 * @property {object | null} [stored] the object that the form was opened with, if the request replaces all of it.
 *   The fields that the form has not changed are then sent as they are at that moment
 * @property {(path: string) => Promise<any>} [read] reads it again, as the form has read it
 * @property {(response: any) => object | null | undefined} [unwrap] finds that object in a status
 * @property {Loss} [loss] what the dialog has shown; the user must confirm a greater loss
 */

/** @type {Loss} */
export const NO_LOSS = { messages: 0, targets: 0 }

const NAMED_MAX = 8

/** For a form that creates an object, or edits `stored`. @param {object | null} [stored] @returns {Conditions} */
export const createOrEdit = (stored) => ({ only: stored ? 'edit' : 'create', stored })

/** @param {Api.PolicyEffects} effects @returns {Required<Loss>} */
export const lossIn = (effects) => ({ messages: effects.discarded + effects.at_risk, targets: effects.stop_dead_lettering })

/** The messages that would be lost, as a sentence. @param {Api.PolicyEffects} effects */
export function lossOf(effects) {
  const { messages, targets } = lossIn(effects)
  const sources = effects.queues.filter((queue) => queue.stops_dead_lettering.length > 0 || queue.lost_targets?.length)
    .slice(0, NAMED_MAX).map((queue) => queue.name)
  const harms = [
    messages > 0 && `deletes ${effects.at_risk ? 'up to ' : ''}${counted(messages, 'message')}`,
    targets > 0 && `stops dead-lettering in ${counted(targets, 'queue')} (${[...sources, ...targets > sources.length ? ['…'] : []].join(', ')})`,
  ].filter(Boolean)
  return harms.length > 0 ? `This ${harms.join(' and ')}.` : null
}

/** What a request would have lost, if it was refused for that. @param {unknown} failure */
export const unconfirmedEffects = (failure) => failure instanceof ApiError && failure.status === 409
  ? /** @type {{ effects?: Api.PolicyEffects } | null} */ (failure.body)?.effects : undefined

/** The path with the conditions as parameters. @param {{ path: string } & Conditions} request */
export function conditionalPath({ path, only, loss }) {
  const parameters = [only && `${only === 'create' ? 'if-absent' : 'if-exists'}=true`,
    ...Object.entries(loss ?? {}).map(([name, max]) => max !== undefined && `max-lost-${name}=${max}`)].filter(Boolean)
  return parameters.length === 0 ? path : `${path}${path.includes('?') ? '&' : '?'}${parameters.join('&')}`
}

/** @param {unknown} value @returns {value is Record<string, unknown>} */
const isObject = (value) => typeOf(value) === 'object' && value !== null && !Array.isArray(value)

/**
 * The form's value where the form has changed it, and otherwise the current one.
 * @param {unknown} stored
 * @param {unknown} edited
 * @param {unknown} current
 * @returns {unknown}
 */
function merged(stored, edited, current) {
  const isStored = (/** @type {unknown} */ value) => stringifyJson(value ?? null) === stringifyJson(stored ?? null)
  if (isStored(current)) return edited
  if (isStored(edited)) return current
  if (!isObject(stored) || !isObject(edited) || !isObject(current)) return edited
  const keys = Object.keys({ ...edited, ...current })
  return Object.fromEntries(keys.map((key) => [key, merged(stored[key], edited[key], current[key])]))
}

/** @param {import('./dialog.js').Request} request */
async function bodyOf({ path, body, stored, read = get, unwrap = (response) => response }) {
  if (!isObject(stored) || !isObject(body)) return body
  const current = await read(path).then(unwrap, (error) => {
    if (error.status !== 404) throw error
  })
  if (!isObject(current)) throw new Error('It no longer exists, so nothing was changed.')
  // The response has more fields than the request takes.
  return Object.fromEntries(Object.entries(body).map(([key, value]) => [key, merged(stored[key], value, current[key])]))
}

/** @template T @param {import('./dialog.js').Request} request @returns {Promise<T>} */
export const sendConditional = async (request) => change(request.method, conditionalPath(request), await bodyOf(request))
