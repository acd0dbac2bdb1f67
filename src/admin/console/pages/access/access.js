// Users, their permissions and access keys, and virtual hosts.

import { get, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { count, counted } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may, userName } from '../../user.js'
import { vhostSelect } from '../queues/queues.js'
import { accessKeys } from './access-keys.js'
import { iam } from './iam.js'
import { keyRing } from './key-ring.js'
import { mayTest } from './permission-test.js'

/** @typedef {{ name: string, tags: string[], loopback_only: boolean }} User */
/** @typedef {{ user: string, vhost: string, configure: string, write: string, read: string }} Permission */
/** @typedef {{ name: string, messages: number }} Vhost */

/** @type {Record<string, { label: string, tags: string, pattern: string }>} */
const ROLES = {
  application: { label: 'Application: publishes and consumes', tags: '', pattern: '.*' },
  reader: { label: 'Reads figures: sees all, changes nothing', tags: 'monitoring', pattern: '' },
  operator: { label: 'Operator: queues, policies, figures', tags: 'monitoring,policymaker', pattern: '.*' },
  administrator: { label: 'Administrator: everything, also users', tags: 'administrator', pattern: '.*' },
}

/** 24 characters of 64 are 144 bits. */
const PASSWORD_CHARACTERS = 24

/** @returns {import('../../routes.js').Page} */
export function access() {
  const vhosts = vhostTable()
  const newVhost = button('New virtual host', makeVhost, { tag: 'administrator' })
  const keys = accessKeys()
  const below = el('section', {}, vhosts.node, el('div', { class: 'actions' }, newVhost))
  if (!may('administrator')) {
    const refresh = async () => {
      vhosts.update(await get('vhosts'))
      await keys.refresh()
    }
    return { title: 'Access', refresh, content: [
      el('p', { class: 'verdict' }, `You are ${userName()}.`),
      el('p', { class: 'muted' }, 'Users and permissions are shown to administrators.'), keys.node, below] }
  }
  const users = userTable()
  const permissions = permissionTable()
  const policies = iam()
  const ring = keyRing()
  const test = el('div')
  let tested = ''

  async function refresh() {
    /** @type {User[]} */
    const all = await get('users')
    users.update(all)
    permissions.update(await get('permissions'))
    await keys.refresh()
    await policies.refresh()
    await ring.refresh()
    /** @type {Vhost[]} */
    const hosts = await get('vhosts')
    vhosts.update(hosts)
    const known = [all.map(({ name }) => name), hosts.map(({ name }) => name)]
    // A form that somebody fills in stays as it is.
    if (JSON.stringify(known) !== tested) fill(test, mayTest(known[0], known[1]))
    tested = JSON.stringify(known)
  }
  return { title: 'Access', refresh, content: [
    el('div', { class: 'actions' }, button('New user', newUser, { kind: 'primary' }),
      button('Set permissions', () => setPermission())), users.node, permissions.node, keys.node,
    policies.node, ring.node, test, below] }
}

function userTable() {
  return table({
    caption: 'Users', key: (/** @type {User} */ user) => JSON.stringify(user),
    columns: [
      { label: 'Name', text: (u) => u.name },
      { label: 'Tags', text: (u) => u.tags.join(', ') || 'none' },
      { label: 'May log in from', isWide: true,
        text: (u) => u.loopback_only ? 'the broker’s machine' : 'anywhere' },
      { label: '', control: (u) => el('span', { class: 'controls' },
        button('Password', () => newPassword(u), { kind: 'quiet', name: `New password for ${u.name}` }),
        button('Delete', () => removeUser(u), { kind: 'quiet', name: `Delete ${u.name}` })) },
    ],
  })
}

function permissionTable() {
  return table({
    caption: 'Permissions', key: (/** @type {Permission} */ p) => JSON.stringify(p),
    columns: [
      { label: 'User', text: (p) => p.user },
      { label: 'Virtual host', text: (p) => p.vhost },
      { label: 'Configure', text: (p) => p.configure || 'nothing', isWide: true },
      { label: 'Write', text: (p) => p.write || 'nothing', isWide: true },
      { label: 'Read', text: (p) => p.read || 'nothing', isWide: true },
      { label: '', control: (p) => el('span', { class: 'controls' },
        button('Edit', () => setPermission(p), { kind: 'quiet',
          name: `Edit permissions of ${p.user} in ${p.vhost}` }),
        button('Remove', () => removePermission(p), { kind: 'quiet',
          name: `Remove permissions of ${p.user} in ${p.vhost}` })) },
    ],
  })
}

function vhostTable() {
  return table({
    caption: 'Virtual hosts', key: (/** @type {Vhost} */ vhost) => vhost.name,
    columns: [
      { label: 'Name', text: (v) => v.name },
      { label: 'Messages', text: (v) => count(v.messages), isNumber: true },
      { label: '', control: (v) => button('Delete', () => removeVhost(v.name),
        { tag: 'administrator', kind: 'quiet', name: `Delete ${v.name}` }) },
    ],
  })
}

/** A password that nobody chose. */
function madePassword() {
  const letters = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'
  const bytes = crypto.getRandomValues(new Uint8Array(PASSWORD_CHARACTERS))
  return Array.from(bytes, (byte) => letters[byte % letters.length]).join('')
}

const passwordField = () => {
  const input = el('input', { value: madePassword(), required: true, autocomplete: 'off',
    spellcheck: 'false', class: 'code' })
  return { input, node: field('Password', input, 'Copy it now: it is not shown again.') }
}

async function newUser() {
  const vhost = await vhostSelect()
  const name = el('input', { required: true, maxlength: 128, autocomplete: 'off', spellcheck: 'false' })
  const password = passwordField()
  const role = select({ onchange: choose }, Object.entries(ROLES).map(([id, { label }]) => [id, label]))
  const tags = el('input', { spellcheck: 'false' })
  const patterns = ['Configure', 'Write', 'Read'].map((label) => ({ label, input: el('input') }))
  function choose() {
    const chosen = ROLES[role.value]
    tags.value = chosen.tags
    for (const { input } of patterns) input.value = chosen.pattern
  }
  choose()
  ask({
    title: 'New user', action: 'Make user',
    content: [field('Name', name), password.node, field('Role', role), field('Virtual host', vhost),
      el('details', {}, el('summary', {}, 'Exactly'), field('Tags', tags, 'Separated by commas.'),
        ...patterns.map(({ label, input }) => field(`${label}: names that match`, input)))],
    requests: () => {
      const [configure, write, read] = patterns.map(({ input }) => input.value)
      const user = { method: /** @type {const} */ ('PUT'), path: path`users/${name.value}`,
        body: { password: password.input.value, tags: tags.value } }
      const permission = { method: /** @type {const} */ ('PUT'), body: { configure, write, read },
        path: path`permissions/${vhost.value}/${name.value}` }
      return configure || write || read ? [user, permission] : [user]
    },
    done: 'User made.',
  })
}

/** @param {User} user */
function newPassword({ name, tags }) {
  const password = passwordField()
  ask({
    title: `New password for ${name}`, action: 'Set password',
    content: [password.node, el('p', {}, 'The old one stops working for new connections at once.')],
    requests: () => [{ method: 'PUT', path: path`users/${name}`,
      body: { password: password.input.value, tags: tags.join(',') } }],
    done: 'Password set.',
  })
}

/** @param {User} user */
function removeUser({ name }) {
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, 'The user’s permissions, limits, access keys, IAM policies and the roles that ',
      'act as this user go as well, and all connections of this user are closed. Queues stay.')],
    requests: () => [{ method: 'DELETE', path: path`users/${name}` }], done: 'User deleted.',
  })
}

/** @param {Permission} [permission] the one that is changed */
async function setPermission(permission) {
  /** @type {User[]} */
  const users = permission ? [] : await get('users')
  const user = select({ disabled: Boolean(permission) },
    permission ? [permission.user] : users.map(({ name }) => name))
  const vhost = permission ? select({ disabled: true }, [permission.vhost]) : await vhostSelect()
  const configure = el('input', { value: permission?.configure ?? '.*', spellcheck: 'false' })
  const write = el('input', { value: permission?.write ?? '.*', spellcheck: 'false' })
  const read = el('input', { value: permission?.read ?? '.*', spellcheck: 'false' })
  ask({
    title: 'Permissions', action: 'Save',
    content: [el('p', { class: 'muted' }, 'Regular expressions for names of queues and exchanges. An ',
      'empty one allows nothing.'), field('User', user), field('Virtual host', vhost),
    field('Configure', configure, 'Declare and delete.'), field('Write', write, 'Publish.'),
    field('Read', read, 'Consume and purge.')],
    requests: () => [{ method: 'PUT', path: path`permissions/${vhost.value}/${user.value}`,
      body: { configure: configure.value, write: write.value, read: read.value } }],
    done: 'Permissions saved.',
  })
}

/** @param {Permission} permission */
function removePermission({ user, vhost }) {
  ask({
    title: `Remove the permissions of ${user}?`, action: 'Remove', isDangerous: true,
    content: [el('p', {}, `${user} can no longer enter the virtual host ${vhost}.`)],
    requests: () => [{ method: 'DELETE', path: path`permissions/${vhost}/${user}` }],
    done: 'Permissions removed.',
  })
}

function makeVhost() {
  const name = el('input', { required: true, maxlength: 255, spellcheck: 'false' })
  ask({
    title: 'New virtual host', action: 'Make virtual host',
    content: [field('Name', name, 'Queues, exchanges and permissions of its own. You get all ' +
      'permissions in it.')],
    requests: () => [{ method: 'PUT', path: path`vhosts/${name.value}` }], done: 'Virtual host made.',
  })
}

/** @param {string} name */
async function removeVhost(name) {
  const { total_count: queues } = await get(`${path`queues/${name}`}?page=1&page_size=1`)
  const { messages } = await get(path`vhosts/${name}`)
  ask({
    title: `Delete the virtual host ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `${counted(queues, 'queue')} with ${counted(messages, 'message')}, all `,
      'exchanges, policies and permissions in it will be deleted and cannot be brought back.')],
    requests: () => [{ method: 'DELETE', path: path`vhosts/${name}` }], done: 'Virtual host deleted.',
  })
}
