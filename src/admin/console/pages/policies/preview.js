// Which queues and exchanges a policy would apply to, while its pattern is typed.

import { get, path } from '../../api.js'
import { el, fill } from '../../dom.js'
import { count, counted } from '../../format.js'

const WAIT_MS = 300
const NAMED_MAX = 12

/** @typedef {{ name: string, replaces: string | null, overridden_by: string | null }} Match */
/** @typedef {{ matching: number, applies_to: number, items: Match[] }} Matches */

/** @param {Match} match */
const named = ({ name, replaces, overridden_by: other }) => el('li', {}, name,
  replaces && el('small', {}, ` in place of ${replaces}`),
  other && el('small', {}, ` no: ${other} has priority`))

/** @param {string} what @param {Matches} matches */
function list(what, { matching, applies_to: applies, items }) {
  if (matching === 0) return null
  const overridden = matching - applies
  return el('div', {}, el('b', {}, `Applies to ${counted(applies, what)}`),
    overridden > 0 && `, and to ${count(overridden)} more not: another policy has priority there`,
    el('ul', {}, ...items.slice(0, NAMED_MAX).map(named),
      matching > NAMED_MAX && el('li', { class: 'muted' }, `and ${count(matching - NAMED_MAX)} more`)))
}

/**
 * @param {'policies' | 'operator-policies'} kind
 * @param {() => { vhost: string, name: string, pattern: string, 'apply-to': string, priority: string }} wanted
 * @param {HTMLElement[]} controls what it depends on
 */
export function policyPreview(kind, wanted, controls) {
  const node = el('div', { class: 'preview', role: 'status' })
  /** @type {number | undefined} */
  let timer

  async function look() {
    const { vhost, ...asked } = wanted()
    if (!asked.pattern) return fill(node, el('p', { class: 'muted' }, 'A pattern shows what it applies to.'))
    if (asked['apply-to'] === 'topics') {
      return fill(node, 'It applies to the routing keys at amq.topic that match.')
    }
    try {
      const found = await get(`${kind}/${path`${vhost}`}/matches?${new URLSearchParams(asked)}`)
      if (JSON.stringify(wanted()) !== JSON.stringify({ vhost, ...asked })) return
      const lists = [list('queue', found.queues), list('exchange', found.exchanges)].filter(Boolean)
      fill(node, ...lists, lists.length === 0 &&
        'No queue or exchange has such a name now. It will apply to those that are made later.')
    } catch (error) {
      fill(node, el('p', { class: 'error' }, error instanceof Error ? error.message : String(error)))
    }
  }
  for (const control of controls) {
    control.addEventListener('input', () => {
      clearTimeout(timer)
      timer = setTimeout(look, WAIT_MS)
    })
  }
  void look()
  return node
}
