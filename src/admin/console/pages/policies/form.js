// The fields for the keys of a policy.

import { el, field, select } from '../../dom.js'

/**
 * @typedef {object} Setting
 * @property {string} name
 * @property {string} label
 * @property {'integer' | 'number' | 'text' | 'flag' | 'targets' | string[]} type a list is a choice
 * @property {string} [hint]
 * @property {boolean} [isForOperators]
 */

/** @type {Setting[]} */
const COMMON = [
  { name: 'message-ttl', label: 'Messages expire after (ms)', type: 'integer', isForOperators: true },
  { name: 'expires', label: 'Unused queues expire after (ms)', type: 'integer', isForOperators: true },
  { name: 'max-length', label: 'Messages at most', type: 'integer', isForOperators: true },
  { name: 'max-length-bytes', label: 'Bytes at most', type: 'integer', isForOperators: true },
  { name: 'delivery-limit', label: 'Redeliveries at most', type: 'integer', isForOperators: true },
  { name: 'dead-letter-exchange', label: 'Dead-letter exchange', type: 'text' },
]

/** @type {[string, Setting[]][]} */
const GROUPS = [
  ['Dead-letter queues', [
    { name: 'dead-letter-queue', label: 'Dead-letter queue', type: 'text',
      hint: 'Such as DLQ.{queue}. It is created when it is needed.' },
    { name: 'expiry-queue', label: 'Queue for expired messages', type: 'text' },
    { name: 'dead-letter-expired', label: 'Keep expired messages', type: 'flag' },
    { name: 'dead-letter-non-persistent', label: 'Keep non-persistent messages', type: 'flag' },
  ]],
  ['Delayed retries', [
    { name: 'delayed-retry-type', label: 'Delayed messages', type: ['failed', 'returned', 'all', 'disabled'],
      isForOperators: true },
    { name: 'delayed-retry-poison', label: 'Retry poison messages of JMS consumers', type: 'flag' },
    { name: 'delayed-retry-min', label: 'First delay (ms)', type: 'integer', isForOperators: true },
    { name: 'delayed-retry-max', label: 'Longest delay (ms)', type: 'integer', isForOperators: true },
    { name: 'delayed-retry-multiplier', label: 'Multiplier', type: 'number' },
  ]],
  ['Forwarding', [
    { name: 'forward-to', label: 'Targets, one per line', type: 'targets',
      hint: 'Such as queue://audit, or topic://orders.big WHERE total > 1000' },
    { name: 'forward-mode', label: 'Mode', type: ['copy', 'divert', 'only'],
      hint: 'The source keeps all messages (copy), those that no target takes (divert), or none (only).' },
  ]],
  ['More settings', [
    { name: 'expires-when-empty', label: 'Delete empty, unused queues after (ms)', type: 'integer' },
    { name: 'last-value-key', label: 'Last-value header', type: 'text', hint: 'Such as _AMQ_LVQ_NAME' },
    { name: 'virtual-topic-prefix', label: 'Virtual topic prefix', type: 'text', hint: 'Such as Consumer.*.' },
  ]],
]

/** @typedef {{ queue?: string, topic?: string, selector?: string }} Target */

/** @param {Target} target */
const lineOf = ({ queue, topic, selector }) =>
  (queue ? `queue://${queue}` : `topic://${topic}`) + (selector ? ` WHERE ${selector}` : '')

/** @param {string} line @returns {Target} */
function targetOf(line) {
  const [, kind = 'queue', name, selector] = /^(?:(queue|topic):\/\/)?(.*?)(?:\s+WHERE\s+(.*))?$/i.exec(line) ?? []
  return { [kind.toLowerCase()]: name, ...selector && { selector } }
}

/** @param {Setting} setting @param {unknown} value */
function control({ type }, value) {
  if (type === 'targets') {
    const lines = /** @type {Target[]} */ (value ?? []).map(lineOf)
    return el('textarea', { rows: 3, spellcheck: 'false', class: 'code' }, lines.join('\n'))
  }
  if (type === 'flag' || Array.isArray(type)) {
    return select({}, [['', 'Not set'], ...type === 'flag' ? ['true', 'false'] : type], String(value ?? ''))
  }
  return el('input', { type: type === 'text' ? 'text' : 'number', step: type === 'number' && 'any',
    min: 0, placeholder: value === '' ? 'Default exchange' : 'Not set', value: /** @type {string} */ (value) })
}

/** @param {Setting} setting @param {string} text */
function valueOf({ type }, text) {
  if (type === 'targets') return text.split('\n').map((line) => line.trim()).filter(Boolean).map(targetOf)
  if (type === 'flag') return text === 'true'
  return type === 'integer' || type === 'number' ? Number(text) : text
}

/**
 * The fields for a definition, and a function that reads it back.
 * @param {Record<string, unknown>} before
 * @param {boolean} isForOperators
 */
export function definitionFields(before, isForOperators) {
  /** @type {{ setting: Setting, input: { value: string }, initial: string }[]} */
  const inputs = []
  const fields = (/** @type {Setting[]} */ settings) => settings
    .filter((setting) => !isForOperators || setting.isForOperators)
    .map((setting) => {
      const input = control(setting, before[setting.name])
      inputs.push({ setting, input, initial: input.value })
      return field(setting.label, input, setting.hint)
    })
  const groups = GROUPS.flatMap(([title, settings]) => {
    const content = fields(settings)
    const open = settings.some(({ name }) => name in before)
    return content.length === 0 ? [] : [el('details', { open }, el('summary', {}, title), ...content)]
  })
  const content = [...fields(COMMON), ...groups]

  function definition() {
    const entries = { ...before }
    for (const { setting, input: { value }, initial } of inputs) {
      // What nobody has touched stays: an empty name is the default exchange, not none.
      if (value === initial) continue
      if (value === '') delete entries[setting.name]
      else entries[setting.name] = valueOf(setting, value)
    }
    return entries
  }
  return { content, definition }
}
