// Permissions and topic permissions, of one user or in one virtual host.

import { get, path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { picker, vhostField } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'
import { FILTERS, FULL_ACCESS, KEYS_HELP, LABELS, PATTERNS_HELP, grantLines, grantsOf, permissionFields,
  topicPermissionFields } from './permission-fields.js'

/** @typedef {import('./permission-fields.js').Action} Action */
/**
 * @typedef {Pick<Api.Permission | Api.TopicPermission, 'user' | 'vhost' | 'read' | 'write'>
 *   & Partial<Api.Permission & Api.TopicPermission>} Permission
 */
/** @typedef {{ user?: string, vhost?: string }} Scope one of the two */

/**
 * @typedef {object} Kind
 * @property {string} path
 * @property {string} what
 * @property {string} title
 * @property {string} description
 * @property {string} empty what it means to have none
 * @property {Action[]} actions
 * @property {typeof permissionFields | typeof topicPermissionFields} fields
 */

/** @type {Kind} */
const RESOURCES = { path: 'permissions', what: 'permissions', title: 'Permissions', description: PATTERNS_HELP,
  empty: 'A user needs permissions in a virtual host to connect to it.',
  actions: ['configure', 'write', 'read'], fields: permissionFields }

/** @type {Kind} */
const TOPICS = { path: 'topic-permissions', what: 'topic permissions', title: 'Topic permissions', description: KEYS_HELP,
  empty: 'Without topic permissions or MQTT filters, all routing keys are allowed.',
  actions: ['write', 'read'], fields: topicPermissionFields }

/** @type {import('../../ui/table.js').Column<Permission>} */
const FILTER_COLUMN = { label: 'MQTT filters', isWide: true,
  content: ({ publish, subscribe }) => grantLines(grantsOf({ publish, subscribe })) }

/** A phone has no room for a column each. @type {import('../../ui/table.js').Column<Permission>} */
const SUMMARY_COLUMN = { label: 'Allows', isNarrow: true, content: (row) => grantLines(grantsOf(row)) }

/** @param {Permission} permission */
const whose = ({ user, vhost, exchange }) => `of ${user} ${exchange === undefined ? '' : `for ${exchange} `}in ${vhost}`

/** @param {Scope} scope @returns {import('../../ui/tabs.js').View} */
export function permissionLists(scope) {
  const lists = [RESOURCES, TOPICS].map((kind) => list(kind, scope))
  return { content: lists.map(({ node }) => node),
    refresh: async () => { await Promise.all(lists.map(({ refresh }) => refresh())) } }
}

/** @param {Kind} kind @param {Scope} scope */
function list(kind, scope) {
  const { what, title, description } = kind
  const [other, label, page] = scope.user === undefined
    ? /** @type {const} */ (['user', 'User', 'users']) : /** @type {const} */ (['vhost', 'Virtual host', 'vhosts'])
  const owner = scope.user === undefined ? path`vhosts/${scope.vhost ?? ''}` : path`users/${scope.user}`
  /** @param {Action} action @returns {import('../../ui/table.js').Column<Permission>} */
  const pattern = (action) => ({ label: LABELS[action], isWide: true, content: (row) => row[action]
    ? el('code', { class: 'pattern' }, row[action]) : el('span', { class: 'muted' }, 'None') })
  return serverList({
    what, title, description, sort: other, prefix: kind === TOPICS ? 'topic-' : '',
    path: () => `${owner}/${kind.path}`, placeholder: `Filter by ${label.toLowerCase()}`,
    key: (/** @type {Permission} */ row) => JSON.stringify([row.user, row.vhost, row.exchange]),
    empty: emptyState({ title: `No ${what}`, text: kind.empty }),
    actions: [button(`Set ${what}`, () => edit(kind, scope), { icon: 'plus' })],
    columns: [
      { label, sort: other, text: (row) => row[other], href: (row) => link(page, row[other]),
        note: (row) => row.exchange === undefined ? '' : `Exchange ${row.exchange}` },
      ...kind.actions.map(pattern),
      ...kind === RESOURCES ? [FILTER_COLUMN] : [],
      SUMMARY_COLUMN,
      { label: '', control: (row, latest) => actions(
        button('Edit', () => edit(kind, latest()), { kind: 'quiet', name: `Edit ${what} ${whose(row)}` }),
        button('Remove', () => remove(kind, row), { kind: 'quiet danger', name: `Remove ${what} ${whose(row)}` })) },
    ],
  })
}

/** @param {Kind} kind @param {string} user @returns {Promise<Permission[]>} */
const permissionsOf = (kind, user) => get(path`users/${user}/` + kind.path)

/** The API omits empty lists. @param {Permission} permission */
const withLists = (permission) => ({ ...Object.fromEntries(FILTERS.map(([name]) => [name, []])), ...permission })

/**
 * The form shows the stored permission of whatever is chosen, and replaces none that it has not shown.
 * @param {Kind} kind
 * @param {Partial<Permission>} known the dialog asks for the rest
 */
async function edit(kind, known) {
  const own = known.user === undefined ? [] : await permissionsOf(kind, known.user)
  const first = own.find(({ vhost }) => vhost === '/') ?? own.at(0)
  const fixed = (/** @type {string} */ value) => ({ node: null, value: () => value })
  const user = known.user === undefined ? picker('User', () => 'users', { isRequired: true }) : fixed(known.user)
  const vhost = known.vhost === undefined ? await vhostField(first?.vhost) : fixed(known.vhost)
  const exchange = kind === TOPICS && known.exchange === undefined
    ? picker('Exchange', () => path`exchanges/${vhost.value()}`, { value: first?.exchange ?? 'amq.topic', isRequired: true })
    : fixed(known.exchange ?? '')
  const target = () => kind.path + path`/${vhost.value()}/${user.value()}` + (kind === TOPICS ? path`/${exchange.value()}` : '')
  const fields = kind.fields()
  const state = el('p', { role: 'status' })
  /** @type {{ target: string, stored: Permission } | undefined} */
  let shown

  /** @param {Permission[]} all of the chosen user */
  function show(all) {
    const stored = all.find((one) => one.vhost === vhost.value() && (one.exchange ?? '') === exchange.value())
    // What was typed for a new permission stays while the choice is still being made.
    if (stored || shown) fields.set(stored ?? FULL_ACCESS)
    shown = stored && { target: target(), stored }
    setText(state, stored ? `These are the current ${kind.what}.` : `Saving adds these ${kind.what}.`)
    state.dispatchEvent(new Event('input', { bubbles: true }))
  }

  async function load() {
    const chosen = target()
    // After a failure, the request only creates, so it cannot replace what was not shown.
    const all = user.value() ? await permissionsOf(kind, user.value()).catch(() => []) : []
    if (chosen === target() && chosen !== shown?.target) show(all)
  }

  function request() {
    const stored = shown?.target === target() ? withLists(shown.stored) : null
    return { method: /** @type {const} */ ('PUT'), path: target(), body: fields.value(), ...createOrEdit(stored), unwrap: withLists }
  }

  fields.set(FULL_ACCESS)
  show(own)
  for (const { node } of [user, vhost, exchange]) node?.addEventListener('input', load)
  const subject = known.user && known.vhost ? whose(/** @type {Permission} */ (known))
    : known.user ? `of ${known.user}` : `in ${known.vhost}`
  ask({
    title: `${kind.title} ${subject}`, action: 'Save', done: `${kind.title} saved.`,
    content: [user.node, vhost.node, exchange.node, state, ...fields.nodes],
    requests: () => [request()],
  })
}

/** @param {Kind} kind @param {Permission} permission */
function remove(kind, permission) {
  const { user, vhost, exchange } = permission
  ask({
    title: `Remove the ${kind.what} ${whose(permission)}?`, action: 'Remove', isDangerous: true,
    done: `${kind.title} removed.`,
    content: [el('p', {}, exchange === undefined ? `${user} can no longer use the virtual host ${vhost}.`
      : `${user} can then use every routing key of ${exchange} that its other permissions allow.`)],
    requests: () => [{ method: 'DELETE',
      path: kind.path + path`/${vhost}/${user}` + (exchange === undefined ? '' : path`/${exchange}`) }],
  })
}
