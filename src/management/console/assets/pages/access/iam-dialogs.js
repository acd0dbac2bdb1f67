// Changing IAM policies, tags and roles.

import { path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { stringifyJson } from '../../json.js'
import { notice } from '../../ui/card.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { jsonField, pairsField, picker, row, secondsField, vhostField } from '../../ui/form.js'

/** @param {object} statement */
const example = (statement) => ({ Version: '2012-10-17', Statement: [{ Effect: 'Allow', ...statement }] })
const POLICY = example({ Action: ['sqs:GetQueueUrl', 'sqs:SendMessage'], Resource: 'arn:aws:sqs:*:*:QUEUE' })
const TRUST = example({ Action: 'sts:AssumeRole', Principal: { AWS: 'arn:aws:iam::000000000000:user/USER' } })

/** @param {Api.IamUser | Api.IamRole} owner */
const pathOf = (owner) => /** @satisfies {keyof Api.IamRole} */ ('trust_policy') in owner
  ? path`iam/roles/${owner.vhost}/${owner.name}` : path`iam/users/${owner.name}`

/** @param {Api.IamRole} role */
export const roleLink = ({ vhost, name }) => link('users', 'roles', vhost, name)

/** @param {string} label @param {unknown} policy @param {string} hint */
function editor(label, policy, hint) {
  const json = jsonField(label, { value: stringifyJson(policy, null, 2), rows: 14, hint })
  json.input.required = true
  // The text is sent as it was typed: parsing would hide duplicate keys from the broker's check.
  return { node: json.node, value: () => json.value() && json.input.value }
}

/** @param {string} [name] one that cannot be changed */
const nameInput = (name) => el('input', { value: name, disabled: Boolean(name), required: true, maxlength: 64,
  autocapitalize: 'none', spellcheck: 'false' })

/**
 * @param {Api.IamUser | Api.IamRole} [owner] without one, the dialog asks for a user
 * @param {string} [existing] the name of the policy to edit
 */
export function editPolicy(owner, existing) {
  const user = picker('User', () => 'users', { isRequired: true })
  const name = nameInput(existing)
  const document = editor('Policy document', owner && existing ? owner.policies[existing] : POLICY,
    'A policy can only narrow the user’s permissions. What no policy allows is denied.')
  ask({
    title: `${existing ? 'Edit' : 'Add'} IAM policy${owner ? ` of ${owner.name}` : ''}`, action: 'Save', isWide: true,
    content: [row(!owner && user.node, field('Policy name', name)), document.node], done: 'Policy saved.',
    requests: () => [{ method: 'PUT', body: document.value(), only: existing ? 'edit' : 'create',
      path: (owner ? pathOf(owner) : path`iam/users/${user.value()}`) + path`/policies/${name.value}` }],
  })
}

/** @param {Api.IamUser | Api.IamRole} owner @param {string} name */
export function removePolicy(owner, name) {
  ask({
    title: `Remove policy ${name}?`, action: 'Remove', isDangerous: true, done: 'Policy removed.',
    content: [el('p', {}, `What it allows or denies no longer applies to ${owner.name}.`)],
    requests: () => [{ method: 'DELETE', path: pathOf(owner) + path`/policies/${name}` }],
  })
}

/** @param {Api.IamUser | Api.IamRole} owner @param {boolean} isNew whether IAM does not restrict this user yet */
export function editIamTags(owner, isNew) {
  const tags = pairsField('tag', Object.entries(owner.tags ?? {}).map(([name, value]) => ({ name, value })))
  ask({
    title: `Edit IAM tags of ${owner.name}`, action: 'Save', done: 'Tags saved.',
    content: [isNew && notice('warning', 'Once it has IAM tags, this user’s access keys can do only what policies allow.'),
      el('p', { class: 'muted' }, 'Policies refer to them as ', el('code', {}, 'aws:PrincipalTag/NAME'), '.'), tags.node],
    requests: () => isNew && tags.value().length === 0 ? [] : [{ method: 'PUT', path: pathOf(owner),
      ...createOrEdit(isNew ? null : owner), body: /** @satisfies {Api.PutIamUser} */ ({
        ...owner, tags: Object.fromEntries(tags.value().map(({ name, value }) => [name, value])) }) }],
  })
}

/** @param {Api.IamUser} user */
export function clearPolicies(user) {
  ask({
    title: `Remove all IAM policies of ${user.name}?`, action: 'Remove all', isDangerous: true, done: 'Policies removed.',
    content: [el('p', {}, 'The IAM tags are removed, too. The user’s access keys can then do everything that the ',
      'user’s permissions allow.')],
    requests: () => [{ method: 'DELETE', path: pathOf(user) }],
  })
}

/** @param {Api.IamRole} [role] the one to edit */
export async function editRole(role) {
  const vhost = role ? { node: null, value: () => role.vhost } : await vhostField()
  const name = nameInput(role?.name)
  const user = picker('Acts as user', () => 'users', { value: role?.user ?? '', placeholder: 'The caller',
    hint: 'This user’s permissions and limits apply.' })
  const seconds = secondsField('Maximum session duration', { value: role?.max_session_duration ?? 3_600, min: 900, max: 43_200 })
  const trust = editor('Trust policy', role?.trust_policy ?? TRUST, 'Who can assume the role.')
  const untouched = trust.value()
  ask({
    title: role ? `Edit role ${role.name}` : 'Create role', action: role ? 'Save' : 'Create role', isWide: true,
    content: [row(field('Role name', name), vhost.node), row(user.node, seconds.node), trust.node],
    done: role ? 'Role saved.' : 'Role created.',
    requests: () => [{ method: 'PUT', path: path`iam/roles/${vhost.value()}/${name.value}`, ...createOrEdit(role),
      body: /** @satisfies {Api.PutIamRole} */ ({ trust_policy: role && trust.value() === untouched ? role.trust_policy : trust.value(),
        policies: role?.policies, tags: role?.tags, user: user.value() || null, max_session_duration: seconds.value() }) }],
    then: role ? undefined : () => { location.hash = link('users', 'roles', vhost.value(), name.value) },
  })
}

/** @param {Api.IamRole} role */
export function deleteRole(role) {
  ask({
    title: `Delete role ${role.name}?`, action: 'Delete', isDangerous: true, done: 'Role deleted.',
    content: [el('p', {}, 'Its sessions end, and the subscriptions that they created receive no more messages.')],
    requests: () => [{ method: 'DELETE', path: pathOf(role) }],
    then: () => { location.hash = `${link('users')}?tab=iam` },
  })
}
