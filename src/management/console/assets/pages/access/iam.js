// IAM policies of users, and roles. They apply to requests of AWS SDKs.

import { get, path } from '../../api.js'
import { el, link } from '../../dom.js'
import { duration } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState, properties } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { serverList } from '../../ui/list.js'
import { rowsOf, table } from '../../ui/table.js'
import { clearPolicies, deleteRole, editIamTags, editPolicy, editRole, removePolicy, roleLink } from './iam-dialogs.js'
import { existing, find } from './lookup.js'

/** @param {string[]} texts */
const listed = (texts) => texts.length > 0 ? badges(...texts.map((text) => badge(text))) : el('span', { class: 'muted' }, '–')

/** @type {import('../../ui/table.js').Column<Api.IamUser | Api.IamRole>[]} */
const COLUMNS = [
  { label: 'Policies', content: ({ policies }) => listed(Object.keys(policies)) },
  { label: 'Tags', isWide: true, text: ({ tags = {} }) => Object.entries(tags).map((tag) => tag.join('=')).join(', ') || '–' },
]

/** @returns {import('../../ui/tabs.js').View} */
export function iamLists() {
  const users = serverList({
    what: 'users with IAM policies', title: 'User policies', sort: 'name', path: () => 'iam/users',
    description: 'IAM policies narrow what a user’s access keys can do in SQS and SNS.',
    key: (/** @type {Api.IamUser} */ { name }) => name,
    actions: [button('Add policy', () => editPolicy(), { icon: 'plus' })],
    empty: emptyState({ title: 'No IAM policies', text: 'Access keys can do what their users’ permissions allow.' }),
    columns: [{ label: 'User', sort: 'name', text: ({ name }) => name, href: ({ name }) => `${link('users', name)}?tab=iam` },
      ...COLUMNS],
  })
  const roles = serverList({
    what: 'roles', title: 'Roles', sort: 'name', prefix: 'role-', path: () => 'iam/roles',
    description: 'Applications assume a role through STS to get temporary credentials.',
    key: (/** @type {Api.IamRole} */ { vhost, name }) => JSON.stringify([vhost, name]),
    actions: [button('Create role', () => editRole(), { icon: 'plus' })],
    empty: emptyState({ title: 'No roles', text: 'A role has its own policies, and a trust policy that says who can assume it.' }),
    columns: [{ label: 'Name', sort: 'name', text: ({ name }) => name, href: roleLink },
      { label: 'Virtual host', isWide: true, text: ({ vhost }) => vhost },
      { label: 'Acts as', isWide: true, text: ({ user }) => user ?? 'The caller' }, ...COLUMNS],
  })
  return { content: [users.node, roles.node], refresh: async () => { await Promise.all([users.refresh(), roles.refresh()]) } }
}

/** The actions that a policy allows or denies. @param {any} policy */
function summary(policy) {
  return [policy.Statement].flat().map((one) => `${one.Effect} ${one.NotAction ? 'all but ' : ''}${
    [one.Action ?? one.NotAction].flat().join(', ')}`).join('; ')
}

/**
 * The policies and tags of a user or role.
 * @param {() => Api.IamUser | Api.IamRole} owner
 * @param {() => boolean} isUnrestricted
 * @param {...HTMLElement} more actions for the policies
 */
function principalCards(owner, isUnrestricted, ...more) {
  const none = emptyState({ icon: 'shield', title: 'No IAM policies',
    text: 'The user’s access keys can do everything that the user’s permissions allow.' })
  const policies = rowsOf({
    caption: 'IAM policies', key: (/** @type {[string, unknown]} */ [name]) => name,
    empty: emptyState({ icon: 'shield', title: 'No IAM policies',
      text: 'Only what the access policies of queues and topics allow is permitted.' }),
    columns: [{ label: 'Name', text: ([name]) => name }, { label: 'Actions', isWide: true, text: ([, policy]) => summary(policy) },
      { label: '', isFor: 'Changes', control: ([name]) => actions(
        button('Edit', () => editPolicy(owner(), name), { kind: 'quiet', name: `Edit policy ${name}` }),
        button('Remove', () => removePolicy(owner(), name), { kind: 'quiet danger', name: `Remove policy ${name}` })) }],
  })
  const tags = table({
    caption: 'IAM tags', empty: 'No IAM tags', key: (/** @type {[string, string]} */ [name]) => name,
    actions: [button('Edit IAM tags', () => editIamTags(owner(), isUnrestricted()), { icon: 'tag' })],
    columns: [{ label: 'Name', text: ([name]) => name }, { label: 'Value', text: ([, value]) => value }],
  })
  const nodes = [card({ title: 'IAM policies', isFlush: true,
    actions: [...more, button('Add policy', () => editPolicy(owner()), { icon: 'plus' })] }, policies.node), tags.node]
  function update() {
    policies.update(Object.entries(owner().policies), isUnrestricted() ? none : undefined)
    tags.update(Object.entries(owner().tags ?? {}))
  }
  return { nodes, update }
}

/** @param {string} name @returns {import('../../ui/tabs.js').View} */
export function userPolicies(name) {
  /** @type {Api.IamUser | undefined} */
  let stored
  const owner = () => stored ?? { name, vhost: null, policies: {} }
  const clear = button('Remove all', () => clearPolicies(owner()), { kind: 'danger' })
  clear.hidden = true
  const cards = principalCards(owner, () => !stored, clear)
  async function refresh() {
    // Most users have none, and the list says so without a 404.
    const exact = `^${name.replace(/[\\.+*?()|[\]{}^$]/g, '\\$&')}$`
    /** @type {Api.Page<Api.IamUser>} */
    const answer = await get(path`iam/users?page=1&use_regex=true&name=${exact}`)
    stored = answer.items.find((user) => user.name === name)
    clear.hidden = !stored
    cards.update()
  }
  return { content: cards.nodes, refresh }
}

/** @param {string} vhost @param {string} name @returns {import('../../routes.js').Page} */
export function role(vhost, name) {
  /** @type {Api.IamRole} */
  let stored
  const details = properties()
  const cards = principalCards(() => stored, () => false)
  const buttons = [button('Delete', () => deleteRole(stored), { kind: 'danger', icon: 'trash' }),
    button('Edit role', () => editRole(stored), { kind: 'primary', icon: 'edit' })]
  const page = existing({ icon: 'shield', title: 'Role not found', text: 'It may have been deleted.',
    back: ['View all users', 'users'] }, buttons, card({ title: 'Details' }, details.node), ...cards.nodes)
  async function refresh() {
    /** @type {Api.IamRole | null} */
    const found = await find(path`iam/roles/${vhost}/${name}`)
    page.update(found !== null)
    if (!found) return
    stored = found
    details.update([['Virtual host', el('a', { href: link('vhosts', vhost) }, vhost)],
      ['Acts as', stored.user ? el('a', { href: link('users', stored.user) }, stored.user) : 'The caller'],
      ['Maximum session duration', duration(/** @type {number} */ (stored.max_session_duration))],
      ['Trust policy', codeBlock(stringifyJson(stored.trust_policy, null, 2), 'trust policy')]])
    cards.update()
  }
  return { title: name, badges: badge('IAM role'), actions: buttons, content: page.content, refresh }
}
