// Where would a message go, and why? Nothing is published.

import { change, path } from '../../api.js'
import { el, field, fill, link } from '../../dom.js'
import { counted } from '../../format.js'
import { headersFrom } from '../queues/publish.js'
import { argumentsOf } from './binding.js'

/** @typedef {import('./binding.js').Binding} Binding */

/**
 * What one exchange does with the message.
 * @typedef {object} Step
 * @property {string} exchange
 * @property {string} type
 * @property {number} bindings_total
 * @property {Binding[]} bindings
 * @property {boolean} random
 * @property {string | null} alternate
 * @property {number | null} delay_ms
 */

/**
 * What one policy does with the message.
 * @typedef {object} Hop
 * @property {string} policy
 * @property {string} mode
 * @property {{ type: string, name: string, selector: string | null }[]} targets
 */

/** @param {string} vhost @param {Hop} hop */
function forwarded(vhost, { policy, mode, targets }) {
  return el('li', {}, el('b', {}, `Policy ${policy}`), ' ', el('small', {}, `forward-mode ${mode}`),
    el('ul', {}, ...targets.map(({ type, name, selector }) => el('li', {},
      el('span', { class: 'muted' }, `${selector ?? 'no condition'} → `),
      type === 'queue' ? el('a', { href: link('queues', vhost, name) }, name) : `${name} (topic)`)),
    targets.length === 0 && el('li', { class: 'muted' }, 'No selector matches')))
}

/** @param {string} vhost @param {Binding} binding */
function followed(vhost, binding) {
  const { destination, destination_type: type, routing_key: key } = binding
  const why = [key && `key ${key}`, argumentsOf(binding)].filter(Boolean).join(', ') || 'no condition'
  return el('li', {}, el('span', { class: 'muted' }, `${why} → `),
    el('a', { href: link(type === 'queue' ? 'queues' : 'exchanges', vhost, destination) }, destination),
    type === 'exchange' && el('span', { class: 'muted' }, ' (exchange)'))
}

/** @param {string} vhost @param {Step} step */
function taken(vhost, step) {
  const name = step.exchange || 'Default exchange'
  const skipped = step.bindings_total - step.bindings.length
  return el('li', {}, el('b', {}, name), ' ', el('small', {}, step.type),
    step.delay_ms !== null && el('p', {}, `Waits here for ${step.delay_ms} ms first.`),
    step.random && step.bindings.length > 1 && el('p', {}, 'Follows one of these bindings, at random.'),
    el('ul', {}, ...step.bindings.map((binding) => followed(vhost, binding)),
      step.exchange !== '' && skipped > 0 && el('li', { class: 'muted' },
        `${counted(skipped, 'other binding')} ${skipped === 1 ? 'does' : 'do'} not match`),
      step.alternate !== null && el('li', {}, 'No binding matches: on to the alternate exchange ',
        el('a', { href: link('exchanges', vhost, step.alternate) }, step.alternate))))
}

/**
 * The form and its answer.
 * @param {string} vhost
 * @param {string} exchange
 */
export function routeTest(vhost, exchange) {
  const key = el('input', { spellcheck: 'false', placeholder: 'order.new' })
  const headers = el('textarea', { rows: 1, spellcheck: 'false', class: 'code', placeholder: 'region=eu' })
  const answer = el('div', { class: 'answer', role: 'status' })

  async function ask() {
    try {
      const body = { routing_key: key.value, properties: { headers: headersFrom(headers.value) } }
      /** @type {{ queues: string[], steps: Step[], forwarding: Hop[], reason: string | null }} */
      const { queues, steps, forwarding, reason } = await change('POST',
        `${path`exchanges/${vhost}/${exchange || 'amq.default'}`}/route`, body)
      const isRandom = queues.length > 1 && steps.some((step) => step.random)
      fill(answer,
        el('p', { class: reason ? 'verdict bad' : 'verdict' }, reason ? `It would reach no queue: ${reason}.`
          : `It ${isRandom ? 'could' : 'would'} reach ${queues.length === 1 ? queues[0] : counted(queues.length, 'queue')}.`),
        el('ol', { class: 'steps' }, ...steps.map((step) => taken(vhost, step)),
          ...forwarding.map((hop) => forwarded(vhost, hop))))
    } catch (failure) {
      fill(answer, el('p', { class: 'error' }, failure instanceof Error ? failure.message : String(failure)))
    }
  }
  return el('section', {}, el('h2', {}, 'Where would a message go?'),
    el('form', { class: 'bar', onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault()
      void ask()
    } }, field('Routing key', key), field('Headers, one a line', headers), el('button', {}, 'Test')),
    answer)
}
