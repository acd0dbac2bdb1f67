// One user.

import { get, path } from '../../api.js'
import { link } from '../../dom.js'
import { count } from '../../format.js'
import { button, linkButton } from '../../ui/button.js'
import { card, notice, properties, slot, stats } from '../../ui/card.js'
import { tabs } from '../../ui/tabs.js'
import { isTeam } from '../../user.js'
import { accessKeys } from './access-keys.js'
import { userPolicies } from './iam.js'
import { limitsCard } from './limits.js'
import { existing, find, total } from './lookup.js'
import { permissionTest } from './permission-test.js'
import { permissionLists } from './permissions.js'
import { changePassword, deleteUser, editTags, editTeam, loginMethod, tagBadges } from './user-dialogs.js'

/** @param {string} name @returns {import('../../routes.js').Page} */
export function user(name) {
  const own = path`users/${name}`
  /** Dialogs start from the stored state. @param {(user: Api.User) => unknown} open */
  const withUser = (open) => async () => {
    /** @type {Api.User | null} */
    const found = await find(own)
    if (found) await open(found)
  }
  const notices = slot()
  const numbers = stats(isTeam() ? ['Connections', 'Virtual hosts'] : ['Connections', 'Virtual hosts', 'Access keys'])
  const details = properties()
  const limits = limitsCard('user', name)
  const overview = [card({ title: 'Details', actions: isTeam() ? [] : [
    button('Edit team', withUser(editTeam), { icon: 'users' }), button('Edit tags', withUser(editTags), { icon: 'tag' })] },
  details.node), limits.node]
  const all = tabs([
    { name: 'overview', label: 'Overview', open: () => ({ content: overview }) },
    { name: 'permissions', label: 'Permissions', open: () => permissionLists({ user: name }) },
    !isTeam() && { name: 'keys', label: 'Access keys', open: () => accessKeys(name) },
    !isTeam() && { name: 'iam', label: 'IAM policies', open: () => userPolicies(name) },
    !isTeam() && { name: 'test', label: 'Permission test', open: () => permissionTest(name) },
  ])
  const actions = [
    button('Delete', () => deleteUser(name, () => { location.hash = link('users') }), { kind: 'danger', icon: 'trash' }),
    linkButton('Connections', `${link('connections')}?${new URLSearchParams({ user: name })}`, { icon: 'connection' }),
    button('Change password', withUser(changePassword), { kind: 'primary', icon: 'lock' })]
  const page = existing({ icon: 'user', title: 'User not found', back: ['View all users', 'users'],
    text: isTeam() ? 'It does not exist, or is not one of your application users.'
      : 'Users of LDAP, OAuth 2.0 and single sign-on are managed at their provider.' },
  actions, notices.node, numbers.node, all.node)

  async function refresh() {
    /** @type {Api.User | null} */
    const found = await find(own)
    page.update(found !== null)
    if (!found) return
    const [connections, vhosts, keys, [set]] = await Promise.all([total(path`connections/username/${name}`),
      total(`${own}/permissions`), isTeam() ? null : total(path`access-keys?user=${name}`),
      /** @type {Promise<Api.UserLimits[]>} */ (get(path`user-limits/${name}`)), all.refresh()])
    notices.update(vhosts === 0 && found.tags.length === 0 &&
      notice('warning', 'This user cannot connect: it has no permissions in any virtual host.'))
    numbers.update([{ label: 'Connections', value: count(connections) },
      { label: 'Virtual hosts', value: count(vhosts) }, ...keys === null ? [] : [{ label: 'Access keys', value: count(keys) }]])
    details.update([['Tags', tagBadges(found.tags)], ['Login', loginMethod(found)],
      ['Allowed from', found.loopback_only ? 'Localhost only' : 'Any address'],
      ['Managed by', found.team ? `The team of ${found.team}` : 'Administrators']])
    limits.update(/** @type {Record<string, number>} */ (set?.value ?? {}), { 'max-connections': connections },
      (limit) => !found.team ? '' : set?.set_by_team?.includes(limit) ? 'Set by the team' : 'Set by an administrator')
  }
  return { title: name, actions, content: page.content, refresh }
}
