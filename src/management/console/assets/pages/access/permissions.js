// Permissions and topic permissions, of one user or in one virtual host.

import { path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { picker, vhostField } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

/** @typedef {'configure' | 'write' | 'read'} Action */
/**
 * @typedef {Pick<Api.Permission | Api.TopicPermission, 'user' | 'vhost' | 'read' | 'write'>
 *   & Partial<Api.Permission & Api.TopicPermission>} Permission
 */
/** @typedef {{ user?: string, vhost?: string }} Scope one of the two */

const LABELS = { configure: 'Configure', write: 'Write', read: 'Read' }

/**
 * @typedef {object} Kind
 * @property {string} path
 * @property {string} what
 * @property {string} title
 * @property {string} description
 * @property {string} empty what it means to have none
 * @property {Partial<Record<Action, string>>} hints
 */

/** @type {Kind} */
const RESOURCES = { path: 'permissions', what: 'permissions', title: 'Permissions',
  description: 'Regular expressions for the names of queues and exchanges. An empty one allows nothing.',
  empty: 'A user needs permissions in a virtual host to connect to it.',
  hints: { configure: 'Create and delete.', write: 'Publish.', read: 'Consume and purge.' } }

/** @type {Kind} */
const TOPICS = { path: 'topic-permissions', what: 'topic permissions', title: 'Topic permissions',
  description: 'Regular expressions for the routing keys of a topic exchange, which include MQTT topics.',
  empty: 'Without topic permissions or MQTT filters, all routing keys are allowed.',
  hints: { write: 'Publish. May contain {username}, {vhost} and {client_id}.', read: 'Bind and subscribe.' } }

/**
 * @param {Action[]} offered
 * @param {Partial<Permission>} [initial]
 * @param {Kind} [kind]
 */
export function patternFields(offered, initial = {}, { hints, description } = RESOURCES) {
  const inputs = offered.map((action) => el('input', { class: 'code', value: initial[action] ?? '.*',
    autocapitalize: 'none', spellcheck: 'false' }))
  return {
    nodes: [el('p', { class: 'muted' }, description),
      ...offered.map((action, i) => field(LABELS[action], inputs[i], hints[action]))],
    value: () => Object.fromEntries(offered.map((action, i) => [action, inputs[i].value])),
    setAll: (/** @type {string} */ pattern) => { for (const input of inputs) input.value = pattern },
  }
}

const FILTERS = /** @type {const} */ ([['publish', 'MQTT publish filters'], ['subscribe', 'MQTT subscribe filters']])

/** @param {Partial<Permission>} initial */
function filterFields(initial) {
  const inputs = FILTERS.map(([name]) => el('textarea', { class: 'code', rows: 2, autocapitalize: 'none',
    spellcheck: 'false', placeholder: 'devices/{username}/#' }, (initial[name] ?? []).join('\n')))
  return {
    nodes: [el('p', { class: 'muted' }, 'To allow only some MQTT topics, empty the patterns above and list one filter ' +
      'per line. Filters can contain +, #, {username} and {client_id}.'),
    ...FILTERS.map(([, label], i) => field(label, inputs[i]))],
    value: () => ({ topic_exchange: initial.topic_exchange,
      ...Object.fromEntries(FILTERS.map(([name], i) => [name, inputs[i].value.split('\n').filter((line) => line.trim())])) }),
  }
}

/** @type {import('../../ui/table.js').Column<Permission>} */
const FILTER_COLUMN = { label: 'MQTT filters', content: (row) => {
  const lines = FILTERS.flatMap(([name]) => (row[name] ?? []).map((filter) =>
    el('code', { class: 'pattern' }, el('span', { class: 'muted' }, `${name} `), filter)))
  return lines.length > 0 ? el('div', {}, ...lines) : el('span', { class: 'muted' }, 'None')
} }

/** @param {Kind} kind */
const actionsOf = (kind) => /** @type {Action[]} */ (Object.keys(kind.hints))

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
  const pattern = (action) => ({ label: LABELS[action], isWide: action === 'configure', content: (row) => row[action]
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
      ...actionsOf(kind).map(pattern),
      ...kind === RESOURCES ? [FILTER_COLUMN] : [],
      { label: '', control: (row, latest) => actions(
        button('Edit', () => edit(kind, latest()), { kind: 'quiet', name: `Edit ${what} ${whose(row)}` }),
        button('Remove', () => remove(kind, row), { kind: 'quiet danger', name: `Remove ${what} ${whose(row)}` })) },
    ],
  })
}

/** @param {Kind} kind @param {Partial<Permission>} known the dialog asks for the rest */
async function edit(kind, known) {
  const fixed = (/** @type {string} */ value) => ({ node: null, value: () => value })
  const user = known.user === undefined ? picker('User', () => 'users', { isRequired: true }) : fixed(known.user)
  const vhost = known.vhost === undefined ? await vhostField() : fixed(known.vhost)
  const exchange = kind === TOPICS && known.exchange === undefined
    ? picker('Exchange', () => path`exchanges/${vhost.value()}`, { value: 'amq.topic', isRequired: true })
    : fixed(known.exchange ?? '')
  const patterns = patternFields(actionsOf(kind), known, kind)
  const filters = kind === RESOURCES ? filterFields(known) : null
  const subject = known.user && known.vhost ? whose(/** @type {Permission} */ (known))
    : known.user ? `of ${known.user}` : `in ${known.vhost}`
  ask({
    title: `${kind.title} ${subject}`, action: 'Save', done: `${kind.title} saved.`,
    content: [user.node, vhost.node, exchange.node, ...patterns.nodes, ...filters?.nodes ?? []],
    requests: () => [{ method: 'PUT', ...known.read !== undefined && createOrEdit(known),
      path: kind.path + path`/${vhost.value()}/${user.value()}` + (kind === TOPICS && known.exchange ? path`/${known.exchange}` : ''),
      body: { ...kind === TOPICS && { exchange: exchange.value() }, ...patterns.value(), ...filters?.value() } }],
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
