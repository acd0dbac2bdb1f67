// What a policy would do, while it is edited.

import { change, get, path } from '../../api.js'
import { el, fill } from '../../dom.js'
import { count, counted } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { effectsNotice } from './effects.js'

const WAIT_MS = 300
const NAMED_MAX = 8

/** @param {string} text */
const hint = (text) => el('p', { class: 'muted' }, text)

/** @param {Api.PolicyMatch} match */
const named = ({ name, replaces, overridden_by: other }) => el('li', {}, name,
  replaces && el('small', {}, ` (replaces ${replaces})`), other && el('small', {}, ` (overridden by ${other})`))

/** @param {string} what @param {Api.PolicyMatches} matches */
function list(what, { matching, applies_to: applies, items }) {
  if (matching === 0) return null
  const overridden = matching - applies
  return el('div', {}, el('b', {}, `Applies to ${counted(applies, what)}.`),
    overridden > 0 && ` Another policy takes precedence for ${count(overridden)} more.`,
    el('ul', {}, ...items.slice(0, NAMED_MAX).map(named),
      matching > NAMED_MAX && el('li', { class: 'muted' }, `and ${count(matching - NAMED_MAX)} more`)))
}

/**
 * @typedef {object} Draft
 * @property {string} vhost
 * @property {string} name
 * @property {Api.PutPolicy} policy its definition is empty until a key is set
 */

/** @param {string} base @param {Draft} draft @returns {Promise<Api.PolicyPreview>} */
function load(base, { vhost, name, policy }) {
  const { pattern, priority, 'apply-to': scope, definition } = policy
  const query = new URLSearchParams({ name, pattern, 'apply-to': String(scope), priority: String(priority) })
  return Object.keys(definition).length === 0 ? get(`${base}/${path`${vhost}`}/matches?${query}`)
    : change('POST', `${base}/${path`${vhost}/${name || ' '}`}/preview`, policy)
}

/**
 * @param {string} base `policies` or `operator-policies`
 * @param {() => Draft} wanted
 */
export function policyPreview(base, wanted) {
  const node = el('div', { class: 'preview', role: 'status', tabindex: '0', 'aria-label': 'Preview' })
  /** @type {number | undefined} */
  let timer

  /** @param {Draft} draft */
  async function describe(draft) {
    const { pattern, 'apply-to': scope } = draft.policy
    if (!pattern) return [hint('Enter a pattern to see what the policy would apply to.')]
    if (scope === 'topics') return [hint('Applies to the matching routing keys at amq.topic.')]
    const found = await load(base, draft)
    const parts = [effectsNotice(found.effects), list(scope === 'streams' ? 'stream' : 'queue', found.queues),
      list('exchange', found.exchanges)].filter(Boolean)
    return parts.length > 0 ? parts : [hint('Nothing matches yet. The policy also applies to what is created later.')]
  }

  async function update() {
    const asked = wanted()
    const content = await describe(asked).catch((error) => [el('p', { class: 'error' }, error.message)])
    if (stringifyJson(wanted()) === stringifyJson(asked)) fill(node, ...content)
  }
  void update()
  return {
    node,
    /** Call it when a field has changed. */
    schedule() {
      clearTimeout(timer)
      timer = setTimeout(update, WAIT_MS)
    },
  }
}
