// The dialog that edits a stream's retention. Arguments cannot change, so it writes a policy for this stream alone.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { bytes } from '../../format.js'
import { notice } from '../../ui/card.js'
import { NO_LOSS, createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { bytesField, row, secondsField } from '../../ui/form.js'
import { ageSeconds, ageText, milliseconds } from '../policies/keys.js'
import { streamPath } from './model.js'

/** At four bytes each, a policy's name still fits into 255 bytes. */
const NAME_CHARACTERS_MAX = 56

/**
 * The stream's own policy. Only one policy applies to a stream, so a new one inherits the keys of the current one.
 * @param {Api.Stream} stream
 * @param {Api.Policy[]} policies
 */
function ownPolicy(stream, policies) {
  const pattern = `^${stream.name.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')}$`
  const current = policies.find(({ name }) => name === stream.policy)
  if (current?.pattern === pattern && current['apply-to'] === 'streams') return current
  const base = `retention-${[...stream.name].slice(0, NAME_CHARACTERS_MAX).join('')}`
  let name = base
  for (let n = 2; policies.some((one) => one.name === name); n += 1) name = `${base}-${n}`
  return { name, pattern, priority: (current?.priority ?? 0) + 1, definition: current?.definition ?? {} }
}

/** @param {{ vhost: string, name: string }} target */
export async function editRetention({ vhost, name }) {
  const [stream, policies, operatorPolicies] = /** @type {[Api.Stream, Api.Policy[], Api.Policy[]]} */ (
    await Promise.all([streamPath({ vhost, name }), path`policies/${vhost}`, path`operator-policies/${vhost}`].map(get)))
  const policy = ownPolicy(stream, policies)
  const operator = operatorPolicies.find((one) => one.name === stream.operator_policy)
  const age = secondsField('Maximum age', { value: stream.max_age_seconds, min: 1, placeholder: 'Unlimited', unit: 'days' })
  const size = bytesField('Maximum size', { value: stream.max_bytes, min: 1, placeholder: 'Unlimited', unit: 'GiB' })

  /**
   * Rejects a value that would have no effect.
   * @param {string} key
   * @param {number | null} value
   * @param {(stored: any) => number | null} parse
   * @param {(value: number) => string} format
   */
  function checked(key, value, parse, format) {
    const [cap, declared] = [operator?.definition[key], stream.arguments[`x-${key}`]].map((one) => one === undefined ? null : parse(one))
    if (cap !== null && (value ?? Infinity) > cap) throw new Error(`The operator policy ${operator?.name} allows at most ${format(cap)}.`)
    if (declared !== null && value === null) {
      throw new Error(`The stream was declared with a limit of ${format(declared)}, which cannot be removed. Enter a higher limit instead.`)
    }
    return value
  }

  /** @returns {import('../../ui/dialog.js').Request[]} */
  function requests() {
    const seconds = checked('max-age', age.value(), ageSeconds, (n) => milliseconds(n * 1_000))
    const limits = { 'max-age': seconds && ageText(seconds), 'max-length-bytes': checked('max-length-bytes', size.value(), Number, bytes) }
    const keys = Object.entries({ ...policy.definition, ...limits }).filter(([, value]) => value !== null)
    // A policy cannot be empty, and deleting it could let another one remove messages. This key changes nothing.
    if (keys.length === 0) keys.push(['stream-filter-size-bytes', Number(stream.arguments['x-stream-filter-size-bytes'] ?? 16)])
    return [{ method: 'PUT', path: path`policies/${vhost}/${policy.name}`, body: /** @satisfies {Api.PutPolicy} */ (
      { pattern: policy.pattern, 'apply-to': 'streams', priority: policy.priority, definition: Object.fromEntries(keys) }),
    ...createOrEdit(policies.find((one) => one === policy)), loss: NO_LOSS }]
  }

  ask({
    title: `Edit retention of ${name}`, action: 'Save', done: 'Retention saved.', requests,
    content: [row(age.node, size.node), notice('warning', 'Lowering a limit deletes the oldest messages immediately.'),
      el('p', { class: 'muted' }, `The limits are saved in the policy ${policy.name}, which applies only to this stream.`,
        stream.policy !== null && stream.policy !== policy.name && ` It overrides the policy ${stream.policy}, and copies its other settings.`)],
  })
}
