// IAM policies of users, and roles. They apply to requests of AWS's SDKs.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { vhostSelect } from '../queues/queues.js'

/**
 * @typedef {{ name: string, vhost: string | null, policies: Record<string, object>,
 *   tags?: Record<string, string> }} Identity
 */
/**
 * @typedef {Identity & { vhost: string, user: string | null, trust_policy: object,
 *   max_session_duration: number }} Role
 */

/** @param {object} statement */
const example = (statement) => ({ Version: '2012-10-17', Statement: [{ Effect: 'Allow', ...statement }] })
const POLICY = example({ Action: ['sqs:GetQueueUrl', 'sqs:SendMessage'], Resource: 'arn:aws:sqs:*:*:QUEUE' })
const TRUST = example({ Action: 'sts:AssumeRole', Principal: { AWS: 'arn:aws:iam::000000000000:user/USER' } })

/** @param {Identity | Role} owner */
const pathOf = (owner) => 'trust_policy' in owner
  ? path`iam/roles/${owner.vhost}/${owner.name}` : path`iam/users/${owner.name}`

/** @param {object} policy */
const editor = (policy) => el('textarea', { rows: 14, spellcheck: 'false', class: 'code', required: true },
  JSON.stringify(policy, null, 2))

/** @param {string} [name] one that cannot be changed */
const nameInput = (name) => el('input', { value: name ?? '', disabled: Boolean(name), required: true,
  maxlength: 64, spellcheck: 'false' })

/** @returns {Promise<string[]>} */
const userNames = async () => (await get('users')).map((/** @type {{ name: string }} */ user) => user.name)

/**
 * @param {string} label
 * @param {string} name what screen readers say
 * @param {() => void} action
 */
const quiet = (label, name, action) => button(label, action, { kind: 'quiet', name })

export function iam() {
  const users = table({
    caption: 'IAM policies of users', key: (/** @type {Identity} */ user) => JSON.stringify(user),
    empty: 'No IAM policies. Access keys may do what their users’ permissions allow.',
    columns: [
      { label: 'User', text: (user) => user.name },
      { label: 'Policies', control: policies },
      { label: 'Tags', text: tagsOf, isWide: true },
      { label: '', control: (user) => el('span', { class: 'controls' },
        quiet('Tags', `Tags of ${user.name}`, () => editTags(user)),
        quiet('Clear', `Clear the policies of ${user.name}`, () => clear(user))) },
    ],
  })
  const roles = table({
    caption: 'IAM roles', key: (/** @type {Role} */ role) => JSON.stringify(role),
    empty: 'No roles. Programs assume a role to get temporary credentials with its policies.',
    columns: [
      { label: 'Name', text: (role) => role.name },
      { label: 'Virtual host', text: (role) => role.vhost, isWide: true },
      { label: 'Acts as', text: (role) => role.user ?? 'whoever assumes it', isWide: true },
      { label: 'Policies', control: policies },
      { label: 'Tags', text: tagsOf, isWide: true },
      { label: '', control: (role) => el('span', { class: 'controls' },
        quiet('Add policy', `Add policy to ${role.name}`, () => editPolicy(role)),
        quiet('Tags', `Tags of role ${role.name}`, () => editTags(role)),
        quiet('Edit', `Edit role ${role.name}`, () => editRole(role)),
        quiet('Delete', `Delete role ${role.name}`, () => removeRole(role))) },
    ],
  })
  return {
    node: el('section', {}, users.node, roles.node, el('div', { class: 'actions' },
      button('New IAM policy', () => editPolicy()), button('New IAM role', () => editRole()))),
    refresh: async () => {
      users.update(await get('iam/users'))
      roles.update(await get('iam/roles'))
    },
  }
}

/** @param {Identity | Role} owner */
function policies(owner) {
  const names = Object.keys(owner.policies)
  return el('div', {}, names.length === 0 && 'none: only policies of queues and topics allow anything',
    ...names.map((name) => el('div', {}, `${name} `,
      quiet('Edit', `Edit policy ${name} of ${owner.name}`, () => editPolicy(owner, name)),
      quiet('Remove', `Remove policy ${name} of ${owner.name}`, () => removePolicy(owner, name)))))
}

/**
 * @param {Identity | Role} [owner] without one, the dialog asks for a user
 * @param {string} [existing] the name of the policy that is changed
 */
async function editPolicy(owner, existing) {
  const user = select({}, owner ? [] : await userNames())
  const name = nameInput(existing)
  const text = editor(owner && existing ? owner.policies[existing] : POLICY)
  ask({
    title: owner ? `Policy of ${owner.name}` : 'New IAM policy', action: 'Save',
    content: [!owner && field('User', user, 'Access keys may then do only what policies allow.'),
      field('Name', name), field('Document', text, 'It never gives more than the broker’s permissions.')],
    requests: () => [{ method: 'PUT', body: text.value,
      path: (owner ? pathOf(owner) : path`iam/users/${user.value}`) + path`/policies/${name.value}` }],
    done: 'Policy saved.',
  })
}

/**
 * @param {Identity | Role} owner
 * @param {string} name
 */
function removePolicy(owner, name) {
  ask({
    title: `Remove the policy ${name}?`, action: 'Remove', isDangerous: true,
    content: [el('p', {}, `What it allows or denies no longer applies to ${owner.name}.`)],
    requests: () => [{ method: 'DELETE', path: pathOf(owner) + path`/policies/${name}` }],
    done: 'Policy removed.',
  })
}

/** @param {Identity | Role} owner */
const tagLines = (owner) => Object.entries(owner.tags ?? {}).map(([name, value]) => `${name}=${value}`)

/** @param {Identity | Role} owner */
const tagsOf = (owner) => tagLines(owner).join(', ')

/** @param {Identity | Role} owner */
function editTags(owner) {
  const text = el('textarea', { rows: 6, spellcheck: 'false', class: 'code' }, tagLines(owner).join('\n'))
  const tags = () => Object.fromEntries(text.value.split('\n').filter((line) => line.trim()).map((line) => {
    const [name, ...value] = line.split('=')
    return [name, value.join('=')]
  }))
  ask({
    title: `Tags of ${owner.name}`, action: 'Save',
    content: [field('Tags', text, 'One NAME=VALUE per line. Policies see them as aws:PrincipalTag/NAME.')],
    requests: () => [{ method: 'PUT', path: pathOf(owner), body: { ...owner, tags: tags() } }],
    done: 'Tags saved.',
  })
}

/** @param {Identity} user */
function clear(user) {
  ask({
    title: `Clear the policies of ${user.name}?`, action: 'Clear', isDangerous: true,
    content: [el('p', {}, 'The user’s access keys may then do all that the broker’s permissions allow.')],
    requests: () => [{ method: 'DELETE', path: pathOf(user) }], done: 'Policies cleared.',
  })
}

/** @param {Role} [role] the one that is changed */
async function editRole(role) {
  const name = nameInput(role?.name)
  const vhost = role ? select({ disabled: true }, [role.vhost]) : await vhostSelect()
  const user = select({}, [['', 'Whoever assumes it'], ...await userNames()], role?.user ?? '')
  const seconds = el('input', { type: 'number', min: 900, max: 43200, required: true,
    value: String(role?.max_session_duration ?? 3600) })
  const trust = editor(role?.trust_policy ?? TRUST)
  ask({
    title: role ? `Role ${role.name}` : 'New IAM role', action: 'Save',
    content: [field('Name', name), field('Virtual host', vhost),
      field('Acts as', user, 'This user’s permissions and limits bound the role.'),
      field('Longest session in seconds', seconds), field('Trust policy', trust, 'Who may assume the role.')],
    requests: () => [{ method: 'PUT', path: path`iam/roles/${vhost.value}/${name.value}`,
      body: { trust_policy: trust.value, policies: role?.policies, tags: role?.tags, user: user.value || null,
        max_session_duration: Number(seconds.value) } }],
    done: 'Role saved.',
  })
}

/** @param {Role} role */
function removeRole(role) {
  ask({
    title: `Delete the role ${role.name}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, 'Its sessions end, and subscriptions that they made get no more messages.')],
    requests: () => [{ method: 'DELETE', path: pathOf(role) }], done: 'Role deleted.',
  })
}
