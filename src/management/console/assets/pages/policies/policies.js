// The lists of policies and operator policies.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { need } from '../../permissions.js'
import { badges } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { lossIn } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { serverList } from '../../ui/list.js'
import { tabs } from '../../ui/tabs.js'
import { shortBadge } from '../exchanges/binding.js'
import { effectsNotice } from './effects.js'
import { SCOPES, editPolicy } from './form.js'
import { describe } from './keys.js'

/**
 * @typedef {object} Kind
 * @property {string} path
 * @property {string} one
 * @property {string} many
 * @property {import('../../user.js').Tag} tag
 * @property {boolean} isForOperators
 * @property {string} about
 */

/** @type {Kind} */
const POLICIES = { path: 'policies', one: 'policy', many: 'policies', tag: 'policymaker', isForOperators: false,
  about: 'A policy sets limits, expiry and dead-lettering for many queues at once, without a change to applications.' }

/** @type {Kind} */
const OF_OPERATORS = { path: 'operator-policies', one: 'operator policy', many: 'operator policies',
  tag: 'administrator', isForOperators: true,
  about: 'An operator policy sets limits that policies and queue arguments cannot exceed.' }

/** @param {Kind} kind @param {'primary'} [look] */
const createButton = (kind, look) =>
  button(`Create ${kind.one}`, () => editPolicy(kind), { tag: kind.tag, kind: look, icon: 'plus',
    needs: [need('manage_vhost')] })

/** @returns {import('../../routes.js').Page} */
export function policies() {
  const buttons = new Map([POLICIES, OF_OPERATORS].map((kind) => [kind, createButton(kind, 'primary')]))
  /** @param {Kind} kind */
  const open = (kind) => () => {
    for (const [of, one] of buttons) one.hidden = of !== kind
    return policyList(kind)
  }
  const { node, refresh } = tabs([
    { name: 'policies', label: 'Policies', open: open(POLICIES) },
    { name: 'operator', label: 'Operator policies', open: open(OF_OPERATORS) },
  ])
  return { title: 'Policies', actions: [...buttons.values()], content: [node], refresh,
    description: 'The matching policy with the highest priority applies. One operator policy also applies; '
      + 'the lower limit wins.' }
}

/** @param {Kind} kind */
function policyList(kind) {
  const { tag } = kind
  return serverList({
    what: kind.many, sort: 'name', hasVhosts: true, placeholder: 'Filter by name or pattern',
    path: (vhost) => vhost ? `${kind.path}/${path`${vhost}`}` : kind.path,
    key: (/** @type {Api.Policy} */ p) => JSON.stringify([p.vhost, p.name]),
    columns: [
      { label: 'Name', sort: 'name', text: (p) => p.name, note: (p) => p.vhost === '/' ? '' : `in ${p.vhost}`,
        draw: (_, td) => td.classList.add('policy-name') },
      { label: 'Pattern', sort: 'pattern', content: (p) => el('code', { class: 'cell' }, p.pattern) },
      { label: 'Apply to', sort: 'apply-to', isWide: true, text: (p) => SCOPES[p['apply-to']] ?? p['apply-to'] },
      { label: 'Priority', sort: 'priority', isNumber: true, isWide: true, text: (p) => String(p.priority) },
      { label: 'Definition', isWide: true,
        content: (p) => badges(...Object.entries(p.definition).map((entry) => shortBadge(describe(...entry)))) },
      { label: '', control: ({ name }, latest) => actions(
        button('Edit', () => editPolicy(kind, latest()), { tag, kind: 'quiet', name: `Edit ${name}`,
          needs: [need('manage_vhost', { vhost: latest().vhost })] }),
        button('Delete', () => deletePolicy(kind, latest()), { tag, kind: 'quiet danger', name: `Delete ${name}`,
          needs: [need('manage_vhost', { vhost: latest().vhost })] })) },
    ],
    empty: emptyState({ icon: 'policy', title: `No ${kind.many} yet`, text: kind.about,
      actions: [createButton(kind)] }),
  })
}

/** @param {Kind} kind @param {Api.Policy} policy */
async function deletePolicy(kind, { vhost, name }) {
  const target = `${kind.path}/${path`${vhost}/${name}`}`
  /** @type {Api.PolicyEffects} */
  const effects = await get(`${target}/deletion-preview`)
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, done: 'Policy deleted.',
    content: [el('p', {}, `Its settings stop applying at once. Where another ${kind.one} matches, that one applies instead.`),
      effectsNotice(effects)],
    requests: () => [{ method: 'DELETE', path: target, loss: lossIn(effects) }],
  })
}
