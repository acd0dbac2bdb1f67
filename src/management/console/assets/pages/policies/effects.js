// What changed policies do to the existing queues.

import { el } from '../../dom.js'
import { count, counted } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { notice } from '../../ui/card.js'
import { lossOf } from '../../ui/conditions.js'

const NAMED_MAX = 8

/** @param {Api.ValueChange} change */
export function describeChange({ field, old, new: now }) {
  if (old === undefined && now === undefined) return `${field} (not shown)`
  const after = now === undefined ? 'not set' : stringifyJson(now)
  return `${field}: ${old === undefined ? '' : `${stringifyJson(old)} → `}${after}`
}

/** @param {Api.QueueEffect} queue */
const surprisesOf = ({
  replaced_policy: replaced, keys, skipped_because: why, discarded, dead_lettered: moved, at_risk: risk, stops_dead_lettering: reasons,
}) => [
  reasons.length > 0 && `may delete messages instead of dead-lettering them (${reasons.join(', ')})`,
  discarded > 0 && `${counted(discarded, 'message')} would be deleted`,
  moved > 0 && `${counted(moved, 'message')} would be dead-lettered`,
  risk > 0 && `up to ${counted(risk, 'message')} could be deleted`,
  why && `a policy does not apply to it, because ${why}`,
  replaced && [`loses the policy ${replaced}`, keys.filter((key) => key.new === undefined).map((key) => key.field).join(', ')]
    .filter(Boolean).join(', and with it '),
].filter(Boolean)

/** A notice, unless nothing would be lost, replaced or skipped. @param {Api.PolicyEffects | null | undefined} effects */
export function effectsNotice(effects) {
  const queues = effects?.queues.filter((queue) => surprisesOf(queue).length > 0) ?? []
  if (!effects || queues.length === 0) return null
  const loss = lossOf(effects)
  return notice(loss ? 'danger' : 'warning', loss && el('b', {}, loss), el('ul', {},
    ...queues.slice(0, NAMED_MAX).map((queue) => el('li', {}, el('b', {}, queue.name),
      `${queue.vhost === '/' ? '' : ` in ${queue.vhost}`}: ${surprisesOf(queue).join('; ')}.`)),
    queues.length > NAMED_MAX &&
      el('li', {}, `In total, ${counted(effects.changed, 'queue')} change, and a policy skips ${count(effects.skipped)}.`)))
}
