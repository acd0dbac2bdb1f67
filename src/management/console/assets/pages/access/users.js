// Users and access: the list of users, and the tabs beside it.

import { el, link } from '../../dom.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState, properties } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { tabs } from '../../ui/tabs.js'
import { isTeam, may, userName, userTags } from '../../user.js'
import { accessKeys } from './access-keys.js'
import { blockedDevices } from './blocked-devices.js'
import { failedLogins } from './failed-logins.js'
import { iamLists, role } from './iam.js'
import { keyRing } from './key-ring.js'
import { permissionTest } from './permission-test.js'
import { createUser, deleteUser, loginMethod, tagBadges } from './user-dialogs.js'
import { user } from './user.js'

const VHOSTS_SHOWN = 3

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function users({ names }) {
  if (!may('policymaker')) return ownAccess()
  if (names.length === 3 && names[0] === 'roles' && !isTeam()) return role(names[1], names[2])
  if (names[0]) return user(names[0])
  if (isTeam()) return teamAccess()
  const all = tabs([
    { name: 'users', label: 'Users', open: userList },
    { name: 'keys', label: 'Access keys', open: () => accessKeys() },
    { name: 'iam', label: 'IAM policies and roles', open: iamLists },
    { name: 'test', label: 'Permission test', open: () => permissionTest() },
    { name: 'logins', label: 'Failed logins', open: failedLogins },
    { name: 'blocked', label: 'Blocked devices', open: blockedDevices },
    { name: 'ring', label: 'Key ring', open: keyRing },
  ])
  return { title: 'Users and access', description: 'Who can connect, and what they can do.',
    actions: [button('Create user', createUser, { kind: 'primary', icon: 'plus' })],
    content: [all.node], refresh: all.refresh }
}

const account = () => card({ title: 'Your account' }, properties([['User', userName()], ['Tags', tagBadges(userTags())]]).node)

/** @returns {import('../../routes.js').Page} */
function teamAccess() {
  const all = tabs([
    { name: 'users', label: 'Application users', open: userList },
    { name: 'keys', label: 'Your account', open: () => {
      const keys = accessKeys(userName())
      return { ...keys, content: [account(), ...keys.content] }
    } },
    may('monitoring') && { name: 'logins', label: 'Failed logins', open: failedLogins },
  ])
  return { title: 'Users and access', description: 'The users of your applications and devices. They can have at most your own permissions.',
    actions: [button('Create user', createUser, { kind: 'primary', icon: 'plus' })],
    content: [all.node], refresh: all.refresh }
}

/** @returns {import('../../routes.js').Page} */
function ownAccess() {
  const all = tabs([
    { name: 'keys', label: 'Access keys', open: () => accessKeys(userName()) },
    may('monitoring') && { name: 'logins', label: 'Failed logins', open: failedLogins },
  ])
  return { title: 'Users and access', description: 'Only administrators and policymakers can manage users and permissions.',
    content: [account(), all.node], refresh: all.refresh }
}

/** @returns {import('../../ui/tabs.js').View} */
function userList() {
  const lacksAccess = () => list.selection.kind === 'no-access'
  /** @type {ReturnType<typeof serverList<Api.User>>} */
  const list = serverList({
    what: 'users', sort: 'name', key: (/** @type {Api.User} */ { name }) => name,
    path: () => lacksAccess() ? 'users/without-permissions' : 'users?with_vhosts=true',
    kinds: isTeam() ? [] : [{ name: 'tagged', label: 'With tags', query: 'having=tags' },
      { name: 'no-access', label: 'Without permissions', query: '' }],
    empty: isTeam() ? emptyState({ icon: 'users', title: 'No application users', text: 'Create a user for each of your applications.' })
      : emptyState({ icon: 'users', title: 'No local users',
        text: 'Users of LDAP, OAuth 2.0 and single sign-on are managed at their provider.' }),
    columns: [
      { label: 'Name', sort: 'name', text: ({ name }) => name, href: ({ name }) => link('users', name),
        note: ({ team }) => team && !isTeam() ? `Team ${team}` : '' },
      !isTeam() && { label: 'Tags', sort: 'tags', content: ({ tags }) => tagBadges(tags) },
      { label: 'Virtual hosts', isWide: true, content: ({ vhosts }) => vhostBadges(lacksAccess() ? [] : vhosts) },
      { label: 'Login', isWide: true, text: loginMethod, note: (one) => one.loopback_only ? 'Localhost only' : '' },
      { label: '', isWide: true, control: ({ name }) => actions(
        button('Delete', () => deleteUser(name), { kind: 'quiet danger', name: `Delete ${name}` })) },
    ],
  })
  return list
}

/** @param {Api.User['vhosts']} vhosts */
function vhostBadges(vhosts) {
  if (!vhosts) return el('span', { class: 'muted' }, '–')
  if (vhosts.length === 0) return badge('No permissions', 'warning')
  return badges(...vhosts.slice(0, VHOSTS_SHOWN).map((name) => badge(name)),
    vhosts.length > VHOSTS_SHOWN && el('small', {}, `+${vhosts.length - VHOSTS_SHOWN} more`))
}
