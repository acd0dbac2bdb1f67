// The inputs of a permission, for the forms that create a user and that set its permissions.

import { el, field } from '../../dom.js'

/** @typedef {'configure' | 'write' | 'read'} Action */
/** @typedef {Partial<Record<Action, string> & Pick<Api.Permission, 'publish' | 'subscribe' | 'topic_exchange'>>} Values */

export const LABELS = { configure: 'Configure', write: 'Write', read: 'Read' }

export const FILTERS = /** @type {const} */ ([['publish', 'MQTT publish filters'], ['subscribe', 'MQTT subscribe filters']])

const EVERYTHING = '.*'

/** @type {Values} */
export const FULL_ACCESS = { configure: EVERYTHING, write: EVERYTHING, read: EVERYTHING }

export const OWN_TOPICS = 'devices/{username}/#'

export const PATTERNS_HELP = 'Regular expressions for the names of queues and exchanges. An empty one allows nothing.'

export const KEYS_HELP = 'Regular expressions for the routing keys of a topic exchange, which include MQTT topics.'

const CODE = { class: 'code', autocapitalize: 'none', spellcheck: 'false' }

/** @param {string} help @param {Partial<Record<Action, string>>} hints of the actions that are offered */
function patternFields(help, hints) {
  const offered = /** @type {Action[]} */ (Object.keys(hints))
  const inputs = offered.map(() => el('input', CODE))
  return {
    inputs,
    nodes: [el('p', { class: 'muted' }, help), ...offered.map((action, i) => field(LABELS[action], inputs[i], hints[action]))],
    value: () => /** @type {Values} */ (Object.fromEntries(offered.map((action, i) => [action, inputs[i].value]))),
    set: (/** @type {Values} */ values) => offered.forEach((action, i) => { inputs[i].value = values[action] ?? '' }),
  }
}

export const topicPermissionFields = () => patternFields(KEYS_HELP,
  { write: 'Publish. May contain {username}, {vhost} and {client_id}.', read: 'Bind and subscribe.' })

export function permissionFields() {
  const patterns = patternFields(PATTERNS_HELP,
    { configure: 'Create and delete.', write: 'Publish.', read: 'Consume and purge.' })
  // Filters restrict nothing beside a pattern that allows everything, and the broker refuses that.
  const restrict = (/** @type {Event} */ { target }) => {
    if (!(target instanceof HTMLTextAreaElement) || !target.value.trim()) return
    for (const input of patterns.inputs) if (input.value === EVERYTHING) input.value = ''
  }
  const inputs = FILTERS.map(() => el('textarea', { ...CODE, rows: 2, oninput: restrict }))
  /** @type {Values} */
  let initial = {}

  /** Spaces count in a topic, so those of a stored filter stay. @param {string} text @param {string[]} [stored] */
  const lines = (text, stored = []) => text.split('\n').map((line) => stored.includes(line) ? line : line.trim()).filter(Boolean)

  return {
    nodes: [...patterns.nodes,
      el('p', { class: 'muted' }, `To allow only some MQTT topics, list one filter per line, such as ${OWN_TOPICS}. ` +
        `Filters can contain +, #, {username} and {client_id}. They replace the pattern ${EVERYTHING} above.`),
      ...FILTERS.map(([, label], i) => field(label, inputs[i]))],
    /** @returns {Values} */
    value: () => ({ ...patterns.value(), topic_exchange: initial.topic_exchange,
      ...Object.fromEntries(FILTERS.map(([name], i) => [name, lines(inputs[i].value, initial[name])])) }),
    /** @param {Values} values */
    set(values) {
      initial = values
      patterns.set(values)
      FILTERS.forEach(([name], i) => { inputs[i].value = (values[name] ?? []).join('\n') })
    },
  }
}

/** What a permission allows, as labels with their patterns and filters. @param {Values} values @returns {[string, string][]} */
export const grantsOf = (values) => [
  .../** @type {Action[]} */ (Object.keys(LABELS)).map((action) => /** @type {[string, string]} */ ([action, values[action] ?? ''])),
  ...FILTERS.flatMap(([name]) => (values[name] ?? []).map((filter) => /** @type {[string, string]} */ ([name, filter]))),
].filter(([, text]) => text)

/** @param {[string, string][]} grants */
export const grantLines = (grants) => grants.length === 0 ? el('span', { class: 'muted' }, 'None')
  : el('div', {}, ...grants.map(([name, text]) => el('code', { class: 'pattern' }, el('span', { class: 'muted' }, `${name} `), text)))
