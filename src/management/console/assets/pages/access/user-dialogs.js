// Creating, changing and deleting users.

import { change, get, path, vhostNames } from '../../api.js'
import { el, field, fill, link, select, setText } from '../../dom.js'
import { badge, badges } from '../../ui/badge.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { checkbox, choice, optional, vhostField } from '../../ui/form.js'
import { isTeam, userName } from '../../user.js'
import { find } from './lookup.js'
import { FULL_ACCESS, OWN_TOPICS, grantLines, grantsOf, permissionFields } from './permission-fields.js'

const TAGS = new Map(Object.entries({
  management: 'Uses the console and the API within the user’s virtual hosts.',
  'message-browser': 'Views messages in the user’s virtual hosts, without the read permission.',
  policymaker: 'Uses the console, and manages application users, policies, bridges, upstreams and queries, within the user’s virtual hosts.',
  monitoring: 'Sees all virtual hosts, connections and nodes.',
  administrator: 'Manages everything, including users and permissions.',
}))

/** @type {{ name: string, label: string, hint: string, tags: string[], permission: import('./permission-fields.js').Values }[]} */
const LEVELS = [
  { name: 'application', label: 'Application', hint: 'Uses all queues and exchanges. No console.', tags: [],
    permission: FULL_ACCESS },
  { name: 'device', label: 'Device', hint: 'Uses only its own MQTT topics. No console.', tags: [],
    permission: { publish: [OWN_TOPICS], subscribe: [OWN_TOPICS] } },
  { name: 'team', label: 'Team operator', hint: 'Manages one virtual host, and sees no other.', tags: ['policymaker'],
    permission: FULL_ACCESS },
  { name: 'browser', label: 'Message browser', hint: 'Views messages. Cannot consume or purge.',
    tags: ['management', 'message-browser'], permission: {} },
  { name: 'monitoring', label: 'Monitoring', hint: 'Sees the statistics of all virtual hosts.', tags: ['monitoring'], permission: {} },
  { name: 'administrator', label: 'Administrator', hint: 'Manages everything.', tags: ['administrator'], permission: FULL_ACCESS },
]

/** @param {string[]} tags */
export const tagBadges = (tags) => tags.length === 0 ? el('span', { class: 'muted' }, '–')
  : badges(...tags.map((tag) => badge(tag, TAGS.has(tag) ? 'info' : 'neutral')))

/** @param {Api.User} user */
export const loginMethod = (user) => user.password_hash || user.has_password ? 'Password' : 'No password'

/** Only a password that the broker has generated gets a cheap hash. */
async function passwordField() {
  /** @type {Api.GeneratedPasswords} */
  const { passwords: [generated] } = await change('POST', 'generated-passwords', {})
  const input = el('input', { value: generated.password, required: true, autocomplete: 'off', spellcheck: 'false',
    class: 'code' })
  const value = () => generated.password === input.value
    ? { password_hash: generated.password_hash, hashing_algorithm: generated.hashing_algorithm } : { password: input.value }
  const hint = 'Generated; you can type your own. Copy it now: it is not shown again.'
  return { value, node: field('Password', input, hint) }
}

/** @param {string[]} initial */
function tagsField(initial) {
  const boxes = [...TAGS].map(([tag, hint]) => ({ tag, ...checkbox(tag, { hint }) }))
  const others = el('input', { autocapitalize: 'none', spellcheck: 'false' })
  /** @param {string[]} tags */
  function set(tags) {
    for (const { tag, input } of boxes) input.checked = tags.includes(tag)
    others.value = tags.filter((tag) => !TAGS.has(tag)).join(', ')
  }
  set(initial)
  const value = () => [...new Set([...boxes.filter((box) => box.value()).map(({ tag }) => tag),
    ...others.value.split(',').map((tag) => tag.trim()).filter(Boolean)])]
  return { set, value, nodes: [...boxes.map(({ node }) => node), field('Other tags', others, 'Separated by commas.')] }
}

/** Where the user manages application users; nothing for an administrator. */
async function ownTeams() {
  if (!isTeam()) return []
  /** @type {Api.CurrentUser} */
  const { teams = [], is_internal_user: isInternal } = await get('whoami')
  if (!isInternal) throw new Error('Only a policymaker who is an internal user can manage application users.')
  return teams
}

export async function createUser() {
  const [vhost, teams] = await Promise.all([vhostField(), ownTeams()])
  const team = () => teams.find((one) => one.vhost === vhost.value())
  const levels = LEVELS.filter(({ tags }) => !isTeam() || tags.length === 0)
  const name = el('input', { required: true, autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })
  const prefix = () => team()?.user_prefix ?? ''
  const fullName = () => (name.value.trim().startsWith(prefix()) ? '' : prefix()) + name.value.trim()
  const nameField = field('Name', name, isTeam() ? 'It gets the prefix of your team.' : undefined)
  const password = await passwordField()
  const tags = tagsField([])
  const permission = permissionFields()
  const adopt = checkbox('Adopt existing objects', { hint: 'Hands over the sessions, subscriptions, bridges and ' +
    'queries of a deleted user with this name, including their messages.' })
  // Working in a virtual host needs access to it, which empty patterns give. Monitoring sees all without.
  const entersVhost = () => grantsOf(permission.value()).length > 0 ||
    tags.value().some((tag) => ['management', 'policymaker'].includes(tag) || tag.startsWith('message-browser'))
  const summary = el('dl', { class: 'granted' })

  function summarize() {
    const hint = nameField.querySelector('small')
    if (hint) setText(hint, `The application logs in as ${name.value.trim() ? fullName() : `${prefix()}NAME`}.`)
    const grants = grantsOf(permission.value())
    fill(summary, el('dt', {}, 'Tags'), el('dd', {}, tags.value().length === 0 ? el('span', { class: 'muted' }, 'None')
      : el('div', {}, ...tags.value().map((tag) => el('div', { class: 'granted-tag' }, tagBadges([tag]), el('small', {}, TAGS.get(tag)))))),
    el('dt', {}, entersVhost() ? `Permissions in ${vhost.value()}` : 'Permissions'),
    el('dd', {}, entersVhost() && grants.length === 0 ? 'May enter it, but cannot publish, consume or delete.' : grantLines(grants)))
  }

  /** @param {string} chosen */
  function apply(chosen) {
    const level = LEVELS.find(({ name }) => name === chosen) ?? LEVELS[0]
    tags.set(level.tags)
    permission.set(level.permission === FULL_ACCESS ? team() ?? FULL_ACCESS : level.permission)
    summarize()
    summary.dispatchEvent(new Event('input', { bubbles: true }))
  }

  const level = choice('Access level', levels, 'application', apply)
  const sections = [optional('Edit permissions', false, ...permission.nodes), ...isTeam() ? [] : [optional('Edit tags', false, ...tags.nodes)]]
  for (const node of [name, vhost.node, ...sections]) node.addEventListener('input', summarize)
  if (isTeam()) vhost.node.addEventListener('change', () => apply(level.value()))
  apply(level.value())
  ask({
    title: 'Create user', action: 'Create user', done: 'User created.',
    content: [nameField, password.node, level.node, vhost.node, summary, ...sections,
      !isTeam() && optional('Deleted user', false, adopt.node)],
    // In one request, so that a refused pattern leaves no user behind.
    requests: () => [{ method: 'PUT', path: path`users/${fullName()}?if_absent=true` + (adopt.value() ? '&adopt=true' : ''),
      body: /** @satisfies {Api.PutUser} */ ({ ...password.value(), tags: tags.value(), team: team()?.vhost,
        permissions: entersVhost() ? { [vhost.value()]: /** @type {Api.SetPermission} */ (permission.value()) } : {} }) }],
    then: () => { location.hash = link('users', fullName()) },
  })
}

/**
 * A warning if no other administrator can log in with a password.
 * @param {string} name
 * @param {string} condition the change, as the start of a sentence
 */
async function lastAdministratorWarning(name, condition) {
  /** @param {Api.User | null} user */
  const isAdministrator = (user) => user?.tags.includes('administrator')
  if (isTeam() || !isAdministrator(await find(path`users/${name}`))) return null
  /** @type {Api.User[]} */
  const users = await get('users')
  if (users.some((user) => user.name !== name && isAdministrator(user) && user.password_hash)) return null
  return notice('warning', `${name} is the last administrator. ${condition}, no local user can manage users and ` +
    'permissions, and recovery needs the CLI on a node. Create another administrator first.')
}

/** @param {Api.User} user */
export async function editTags({ name, tags: initial }) {
  const warning = await lastAdministratorWarning(name, 'If you remove the administrator tag')
  const tags = tagsField(initial)
  ask({
    title: `Edit tags of ${name}`, action: 'Save', done: 'Tags saved.',
    content: [warning ?? (name === userName() && notice('warning', 'This is your own account. Without the ' +
      'administrator tag, you cannot undo this change.')), ...tags.nodes],
    requests: () => [{ method: 'PUT', path: path`users/${name}/tags`,
      body: /** @satisfies {Api.SetUserTags} */ ({ tags: tags.value() }) }],
  })
}

/** @param {Api.User} user */
export async function editTeam({ name, team }) {
  const vhosts = new Set([...(await vhostNames()).map((vhost) => vhost.name), team ?? ''].filter(Boolean))
  const input = select({}, [['', 'None'], ...vhosts], team ?? '')
  ask({
    title: `Edit the team of ${name}`, action: 'Save', done: 'Team saved.',
    content: [field('Virtual host', input, 'Its policymakers can change the user’s password, permissions and limits, or delete ' +
      'the user, as long as the user has no tags and no more permissions than they have.')],
    requests: () => [{ method: 'PUT', path: path`users/${name}/team`, body: /** @satisfies {Api.SetUserTeam} */ ({ team: input.value }) }],
  })
}

/** @param {Api.User} user */
export async function changePassword({ name }) {
  const password = await passwordField()
  ask({
    title: `Change the password of ${name}`, action: 'Change password', done: 'Password changed.',
    content: [password.node, el('p', {}, 'The old password stops working for new connections and in the console.')],
    requests: () => [{ method: 'PUT', path: path`users/${name}`, only: 'edit',
      body: /** @satisfies {Api.PutUser} */ (password.value()) }],
  })
}

/** @param {string} name @param {() => void} [then] */
export async function deleteUser(name, then) {
  const warning = await lastAdministratorWarning(name, 'If you delete this user')
  ask({
    title: `Delete user ${name}?`, action: 'Delete', isDangerous: true, typed: name, done: 'User deleted.', then,
    content: [warning, el('p', {}, 'This closes the user’s connections, and deletes the user’s permissions, limits, access ',
      'keys, IAM policies and the roles that act as this user. ',
      'The user’s bridges, upstreams, queries, SNS subscriptions and Firehose sources stop. ',
      'Queues and persistent sessions are kept.')],
    requests: () => [{ method: 'DELETE', path: path`users/${name}` }],
  })
}
