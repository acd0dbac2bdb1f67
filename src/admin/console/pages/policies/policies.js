// Policies, operator policies, and limits of virtual hosts and users.

import { get, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { count, plain } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'
import { vhostSelect } from '../queues/queues.js'
import { definitionFields } from './form.js'
import { policyPreview } from './preview.js'

/** @typedef {'policies' | 'operator-policies'} PolicyKind */

/**
 * @typedef {object} Policy
 * @property {string} vhost
 * @property {string} name
 * @property {string} pattern
 * @property {string} apply-to
 * @property {number} priority
 * @property {Record<string, unknown>} definition
 */

/** @typedef {{ user?: string, vhost?: string, value: Record<string, number> }} LimitsOf */
/** @typedef {{ kind: 'user' | 'vhost', name: string, limit: string, value: number }} Limit */

const USER_LIMITS = ['max-connections', 'max-channels', 'max-publishes-per-second',
  'max-publish-bytes-per-second']
const VHOST_LIMITS = ['max-connections', 'max-queues', 'max-publishes-per-second',
  'max-publish-bytes-per-second']

/** @returns {import('../../routes.js').Page} */
export function policies() {
  const own = policyTable('policies', 'Policies')
  const ofOperators = policyTable('operator-policies', 'Operator policies')
  const limits = limitTable()
  const limited = el('section', {}, limits.node, el('div', { class: 'actions' },
    button('Set limit of a user', () => setLimit('user'), { tag: 'administrator' }),
    button('Set limit of a virtual host', () => setLimit('vhost'), { tag: 'administrator' })))

  async function refresh() {
    own.update(await get('policies'))
    ofOperators.update(await get('operator-policies'))
    if (may('monitoring')) {
      limits.update([...await limitsOf('user'), ...await limitsOf('vhost')])
    } else fill(limited, el('p', { class: 'muted' }, 'Limits are shown to users with the tag monitoring.'))
  }
  const actions = el('div', { class: 'actions' },
    button('New policy', () => edit('policies'), { tag: 'policymaker' }),
    button('New operator policy', () => edit('operator-policies'), { tag: 'administrator' }))
  const about = el('p', { class: 'muted' }, 'One policy applies to a queue or exchange: of those whose ',
    'pattern matches its name, the one with the highest priority. Beside it applies one operator ',
    'policy. Of two numbers the smaller holds.')
  return { title: 'Policies and limits', refresh,
    content: [about, actions, own.node, ofOperators.node, limited] }
}

/** @param {PolicyKind} kind @param {string} caption */
function policyTable(kind, caption) {
  const tag = kind === 'policies' ? 'policymaker' : 'administrator'
  return table({
    caption, key: (/** @type {Policy} */ policy) => JSON.stringify(policy),
    columns: [
      { label: 'Name', text: (p) => p.name },
      { label: 'Virtual host', text: (p) => p.vhost, isWide: true },
      { label: 'Pattern', text: (p) => p.pattern },
      { label: 'Applies to', text: (p) => p['apply-to'].replaceAll('_', ' '), isWide: true },
      { label: 'Sets', isWide: true, text: (p) => Object.entries(p.definition).map(
        ([name, value]) => `${name} = ${plain(value)}`).join(', ') },
      { label: 'Priority', text: (p) => String(p.priority), isNumber: true, isWide: true },
      { label: '', control: (p) => el('span', { class: 'controls' },
        button('Edit', () => edit(kind, p), { tag, kind: 'quiet', name: `Edit ${p.name}` }),
        button('Delete', () => remove(kind, p), { tag, kind: 'quiet', name: `Delete ${p.name}` })) },
    ],
  })
}

/** @param {PolicyKind} kind @param {Policy} [policy] the one that is changed */
async function edit(kind, policy) {
  const isForOperators = kind === 'operator-policies'
  const vhost = policy ? select({ disabled: true }, [policy.vhost]) : await vhostSelect()
  const name = el('input', { required: true, value: policy?.name, readonly: Boolean(policy),
    spellcheck: 'false' })
  const pattern = el('input', { required: true, value: policy?.pattern, spellcheck: 'false' })
  const scope = select({}, isForOperators ? [['queues', 'Queues']]
    : [['queues', 'Queues'], ['exchanges', 'Exchanges'], ['all', 'Queues and exchanges'],
      ['topics', 'Topics (forwarding only)']],
  policy?.['apply-to'])
  // A scope that the form does not offer stays.
  const other = policy && scope.value !== policy['apply-to'] ? policy['apply-to'] : null
  if (other) scope.append(el('option', { value: other, selected: true }, other.replaceAll('_', ' ')))
  const priority = el('input', { type: 'number', value: policy?.priority ?? 0, required: true })
  const { content, definition } = definitionFields(policy?.definition ?? {}, isForOperators)
  const preview = policyPreview(kind, () => ({ vhost: vhost.value, name: name.value,
    pattern: pattern.value, 'apply-to': scope.value, priority: priority.value }),
  [vhost, name, pattern, scope, priority])
  ask({
    title: policy ? `Change ${policy.name}` : isForOperators ? 'New operator policy' : 'New policy',
    action: 'Save',
    content: [field('Name', name), field('Virtual host', vhost), field('Pattern', pattern,
      'A regular expression for names, such as ^orders\\. It applies at once to all that match.'),
    field('Applies to', scope), field('Priority', priority), preview, ...content],
    requests: () => [{ method: 'PUT', path: `${kind}/${path`${vhost.value}/${name.value}`}`,
      body: { pattern: pattern.value, 'apply-to': scope.value, priority: Number(priority.value),
        definition: definition() } }],
    done: 'Policy saved.',
  })
}

/** @param {PolicyKind} kind @param {Policy} policy */
function remove(kind, { vhost, name }) {
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, 'What it set no longer holds. The matching policy with the next lower ',
      'priority applies instead.')],
    requests: () => [{ method: 'DELETE', path: `${kind}/${path`${vhost}/${name}`}` }],
    done: 'Policy deleted.',
  })
}

/** @param {'user' | 'vhost'} kind @returns {Promise<Limit[]>} */
async function limitsOf(kind) {
  /** @type {LimitsOf[]} */
  const all = await get(`${kind}-limits`)
  return all.flatMap((one) => Object.entries(one.value).map(
    ([limit, value]) => ({ kind, name: one[kind] ?? '', limit, value })))
}

function limitTable() {
  return table({
    caption: 'Limits', key: (/** @type {Limit} */ l) => JSON.stringify([l.kind, l.name, l.limit]),
    columns: [
      { label: 'Of', text: (l) => `${l.kind === 'user' ? 'user' : 'virtual host'} ${l.name}` },
      { label: 'Limit', text: (l) => l.limit },
      { label: 'Value', text: (l) => l.value < 0 ? 'none' : count(l.value), isNumber: true },
      { label: '', control: (l) => button('Remove', () => removeLimit(l),
        { tag: 'administrator', kind: 'quiet', name: `Remove ${l.limit} of ${l.name}` }) },
    ],
  })
}

/** @param {'user' | 'vhost'} kind */
async function setLimit(kind) {
  /** @type {{ name: string }[]} */
  const all = kind === 'user' ? await get('users') : await get('vhosts')
  const who = select({}, all.map(({ name }) => name))
  const limit = select({}, kind === 'user' ? USER_LIMITS : VHOST_LIMITS)
  const value = el('input', { type: 'number', min: 0, required: true })
  ask({
    title: kind === 'user' ? 'Limit of a user' : 'Limit of a virtual host', action: 'Set limit',
    content: [field(kind === 'user' ? 'User' : 'Virtual host', who), field('Limit', limit),
      field('Value', value)],
    requests: () => [{ method: 'PUT', path: `${kind}-limits/${path`${who.value}/${limit.value}`}`,
      body: { value: Number(value.value) } }],
    done: 'Limit set.',
  })
}

/** @param {Limit} limit */
function removeLimit({ kind, name, limit }) {
  ask({
    title: `Remove ${limit} of ${name}?`, action: 'Remove', content: [],
    requests: () => [{ method: 'DELETE', path: `${kind}-limits/${path`${name}/${limit}`}` }],
    done: 'Limit removed.',
  })
}
