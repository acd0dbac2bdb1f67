// Which queues and exchanges a policy would apply to, while its pattern is typed.

import { get, path } from '../../api.js'
import { el, fill } from '../../dom.js'
import { count, counted } from '../../format.js'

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
 * @param {string} base `policies` or `operator-policies`
 * @param {() => { vhost: string, name: string, pattern: string, 'apply-to': string, priority: string }} wanted
 * @param {(HTMLElement | undefined)[]} controls what it depends on
 */
export function policyPreview(base, wanted, controls) {
  const node = el('div', { class: 'preview', role: 'status', tabindex: '0', 'aria-label': 'Preview' })
  /** @type {number | undefined} */
  let timer

  /** @param {ReturnType<typeof wanted>} policy */
  async function describe({ vhost, ...asked }) {
    if (!asked.pattern) return [hint('Enter a pattern to see what the policy would apply to.')]
    if (asked['apply-to'] === 'topics') return [hint('Applies to the matching routing keys at amq.topic.')]
    /** @type {Api.PolicyPreview} */
    const found = await get(`${base}/${path`${vhost}`}/matches?${new URLSearchParams(asked)}`)
    const lists = [list(asked['apply-to'] === 'streams' ? 'stream' : 'queue', found.queues),
      list('exchange', found.exchanges)].filter(Boolean)
    return lists.length > 0 ? lists : [hint('Nothing matches yet. The policy also applies to what is created later.')]
  }

  async function update() {
    const asked = wanted()
    const content = await describe(asked).catch((error) => [el('p', { class: 'error' }, error.message)])
    if (JSON.stringify(wanted()) === JSON.stringify(asked)) fill(node, ...content)
  }
  for (const control of controls) {
    control?.addEventListener('input', () => {
      clearTimeout(timer)
      timer = setTimeout(update, WAIT_MS)
    })
  }
  void update()
  return node
}
