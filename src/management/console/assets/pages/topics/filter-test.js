// Compares a message with filter policies. Nothing is published.

import { change, path } from '../../api.js'
import { el, field, fill, link } from '../../dom.js'
import { count, counted } from '../../format.js'
import { status } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState, notice } from '../../ui/card.js'
import { argumentsField, section } from '../../ui/form.js'
import { localList } from '../../ui/list.js'

/** The most subscriptions that the broker tests. */
const TESTED_MAX = 1_000

/**
 * The fields of a message, a button that tests it, and the answer.
 * @param {string} vhost
 * @param {string} topic
 * @param {() => object} more other fields of the request
 * @param {(verdicts: Required<Api.FilterVerdict>[]) => HTMLElement} summarize
 */
function tester(vhost, topic, more, summarize) {
  const attributes = argumentsField('attribute', { '': '' })
  const body = el('textarea', { class: 'code', rows: 3, spellcheck: 'false', placeholder: '{"order": {"price": 120}}' })
  const answer = el('div', { class: 'slot', role: 'status' })

  async function test() {
    try {
      const message = { attributes: attributes.value(), body: body.value, ...more() }
      fill(answer, summarize(await change('POST', path`topics/${vhost}/${topic}/test`, message)))
    } catch (error) {
      fill(answer, notice('danger', error instanceof Error ? error.message : String(error)))
    }
  }
  return [el('div', { class: 'stack test-form' },
    el('fieldset', { class: 'choices' }, el('legend', {}, 'Message attributes'), el('section', {}, attributes.node)),
    field('Message body', body), actions(button('Test', test, { icon: 'test' }))), answer]
}

/**
 * Tests a policy that is being edited.
 * @param {string} vhost
 * @param {string} topic
 * @param {() => { policy: string, scope: string }} draft
 */
export function draftTest(vhost, topic, draft) {
  return section('Test with a message', ...tester(vhost, topic, draft, ([{ reason }]) =>
    reason ? notice('warning', `No match: ${reason}.`) : notice('ok', 'The message matches this filter policy.')))
}

/** A reason of the broker as a sentence. @param {string} text */
export const sentence = (text) => `${text.charAt(0).toUpperCase()}${text.slice(1)}${text.endsWith('.') ? '' : '.'}`

/** @param {Required<Api.FilterVerdict>} verdict */
const outcome = ({ matches, blocked }) =>
  blocked ? status('Blocked', 'danger') : matches ? status('Match', 'ok') : status('No match', 'neutral')

/** @param {Required<Api.FilterVerdict>} verdict */
function explanation({ reason, blocked }) {
  if (!blocked) return reason ? sentence(reason) : ''
  return `${sentence(reason ?? 'the message matches')} Deliveries are blocked: ${blocked}`
}

/** @param {Required<Api.FilterVerdict>[]} verdicts */
function summary(verdicts) {
  const matching = verdicts.filter(({ matches }) => matches)
  const blocked = matching.filter((one) => one.blocked).length
  const delivered = matching.length - blocked
  return notice(blocked > 0 || delivered === 0 ? 'warning' : 'ok',
    `The message would be sent to ${count(delivered)} of ${counted(verdicts.length, 'subscription')}.`,
    blocked > 0 && ` ${count(blocked)} more ${blocked === 1 ? 'matches but is' : 'match but are'} blocked.`,
    verdicts.length === TESTED_MAX && ` Only ${count(TESTED_MAX)} are tested, starting with filtered and blocked ones.`)
}

/** Tests all subscriptions of a topic. @param {string} vhost @param {string} topic */
export function filterTest(vhost, topic) {
  /** @type {Required<Api.FilterVerdict>[]} */
  let verdicts = []
  const results = localList({
    what: 'results', title: 'Results', sort: 'endpoint', placeholder: 'Filter by endpoint', load: () => verdicts,
    key: (/** @type {Required<Api.FilterVerdict>} */ verdict) => verdict.id, empty: emptyState({ title: 'No subscriptions' }),
    columns: [
      { label: 'Endpoint', sort: 'endpoint', text: (v) => v.endpoint, href: (v) => link('topics', vhost, topic, v.id) },
      { label: 'Result', sort: 'matches', content: outcome },
      { label: 'Reason', isWide: true, text: explanation },
    ],
  })
  results.node.hidden = true
  const form = tester(vhost, topic, () => ({}), (answer) => {
    verdicts = answer
    results.node.hidden = answer.length === 0
    void results.refresh()
    return answer.length > 0 ? summary(answer) : notice('info', 'The topic has no subscriptions.')
  })
  return { refresh: results.refresh, content: [card({ title: 'Test a message',
    description: 'See which subscriptions would receive a message. Nothing is published.' }, ...form), results.node] }
}
