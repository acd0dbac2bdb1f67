// Shows where a message would be routed, and why. Nothing is published.

import { change, path } from '../../api.js'
import { el, field, fill, link } from '../../dom.js'
import { count, counted } from '../../format.js'
import { badge } from '../../ui/badge.js'
import { actions } from '../../ui/button.js'
import { card, notice } from '../../ui/card.js'
import { argumentsField, optional } from '../../ui/form.js'
import { icon } from '../../ui/icons.js'
import { milliseconds } from '../policies/keys.js'
import { argumentsOf } from './binding.js'

/** @typedef {import('../../dom.js').Child} Child */

/** Matching bindings that are listed for one exchange. */
const LISTED_MAX = 50

/** @param {string} vhost @param {string} type @param {string} name @param {string} why */
const target = (vhost, type, name, why) => el('li', {}, icon('arrow'),
  type === 'topic' ? el('span', {}, name) : el('a', { href: link(`${type}s`, vhost, name) }, name),
  badge(type[0].toUpperCase() + type.slice(1)), why && el('span', { class: 'muted' }, why))

/** @param {string} text */
const remark = (text) => el('li', { class: 'muted' }, text)

/** @param {string} name @param {string} kind @param {Child[]} lines */
const stage = (name, kind, lines) => el('li', {}, el('p', {}, el('b', {}, name), ' ', badge(kind, 'info')),
  el('ul', {}, ...lines))

/** @param {string} vhost @param {Api.ForwardingStep} hop */
const forwarded = (vhost, { policy, mode, targets }) => stage(`Policy ${policy}`, mode, [
  ...targets.map(({ type, name, selector }) => target(vhost, type, name, selector ?? '')),
  targets.length === 0 && remark('No selector matches.')])

/** @param {string} vhost @param {Api.RouteStep} step */
function routed(vhost, { exchange, type, bindings, bindings_total: total, random, alternate, delay_ms: delay }) {
  const [unlisted, skipped] = [bindings.length - LISTED_MAX, total - bindings.length]
  /** @param {Api.Binding} binding */
  const why = (binding) => [binding.routing_key && `Key ${binding.routing_key}`, argumentsOf(binding)]
    .filter(Boolean).join(', ')
  return stage(exchange || 'Default exchange', type, [
    delay !== null && remark(`The message waits here for ${milliseconds(delay)}.`),
    random && bindings.length > 1 && remark('It follows one of these bindings at random.'),
    ...bindings.slice(0, LISTED_MAX).map((one) => target(vhost, one.destination_type, one.destination, why(one))),
    unlisted > 0 && remark(`${count(unlisted)} more ${unlisted === 1 ? 'matches' : 'match'}.`),
    exchange !== '' && skipped > 0 && remark(`${counted(skipped, 'binding does', 'bindings do')} not match.`),
    alternate !== null && target(vhost, 'exchange', alternate, 'Alternate exchange')])
}

/** @param {Api.RouteExplanation} answer */
function verdict({ queues, steps, reason }) {
  if (reason) return notice('warning', `The message would reach no queue: ${reason}.`)
  const isRandom = queues.length > 1 && steps.some((step) => step.random)
  return notice('ok', `The message ${isRandom ? 'could' : 'would'} reach `,
    `${queues.length === 1 ? queues[0] : counted(queues.length, 'queue')}.`)
}

/** @param {string} vhost @param {string} exchange */
export function routeTest(vhost, exchange) {
  const key = el('input', { autocapitalize: 'none', spellcheck: 'false', placeholder: 'order.new' })
  const headers = argumentsField('header')
  const payload = el('textarea', { class: 'code', rows: 3, spellcheck: 'false' })
  const result = el('div', { class: 'slot stack', role: 'status' })

  /** @param {SubmitEvent} event */
  async function test(event) {
    event.preventDefault()
    try {
      /** @type {Api.RouteExplanation} */
      const answer = await change('POST', path`exchanges/${vhost}/${exchange || 'amq.default'}/route`,
        { routing_key: key.value, properties: { headers: headers.value() }, payload: payload.value })
      fill(result, verdict(answer), el('ol', { class: 'route-steps' },
        ...answer.steps.map((step) => routed(vhost, step)),
        ...answer.forwarding.map((hop) => forwarded(vhost, hop))))
    } catch (error) {
      fill(result, notice('danger', error instanceof Error ? error.message : String(error)))
    }
  }
  return card({ title: 'Test a message', description: 'See which queues a message would reach. Nothing is published.' },
    el('form', { class: 'stack test-form', onsubmit: test }, field('Routing key', key),
      optional('Headers and body', false, headers.node, field('Body', payload, 'Only filter policies look at it.')),
      actions(el('button', {}, icon('test'), 'Test'))), result)
}
