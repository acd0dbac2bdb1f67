// The dialog that creates or edits a policy.

import { path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { exactNumber } from '../../json.js'
import { stack } from '../../ui/card.js'
import { NO_LOSS, createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { argumentsField, bytesField, millisecondsField, numberField, optional, picker, row, secondsField, vhostField }
  from '../../ui/form.js'
import { GROUPS, ageSeconds, ageText } from './keys.js'
import { policyPreview } from './preview.js'

/** @typedef {import('./keys.js').Key} Key */
/** @typedef {import('./keys.js').Target} Target */
/** @typedef {{ node: HTMLElement, value: () => unknown }} Input its value is null if the key is not set */

/** @type {Record<string, string>} */
export const SCOPES = { queues: 'Queues', classic_queues: 'Classic queues', quorum_queues: 'Quorum queues',
  streams: 'Streams', exchanges: 'Exchanges', all: 'Queues and exchanges', topics: 'Topics' }

const AMOUNTS = { count: numberField, bytes: bytesField, time: millisecondsField }

/** @param {Target} target */
const lineOf = ({ queue, topic, selector }) =>
  (queue ? `queue://${queue}` : `topic://${topic}`) + (selector ? ` WHERE ${selector}` : '')

/** @param {string} line @returns {Target} */
function targetOf(line) {
  const [, kind = 'queue', name, selector] = /^(?:(queue|topic):\/\/)?(.*?)(?:\s+WHERE\s+(.*))?$/i.exec(line) ?? []
  return { [kind.toLowerCase()]: name, ...selector && { selector } }
}

/** @param {Key} key @param {any} value @param {() => string} vhost @returns {Input} */
export function inputFor({ label, type, hint, min, component }, value, vhost) {
  if (type === 'count' || type === 'bytes' || type === 'time') {
    return AMOUNTS[type](label, { value, hint, min: Math.min(min ?? 0, value ?? 0) })
  }
  if (type === 'age') {
    const age = secondsField(label, { value: ageSeconds(value), hint, min: 1, unit: 'days' })
    return { node: age.node, value: () => age.value() && ageText(Number(age.value())) }
  }
  if (type === 'exchange') {
    const name = picker(label, () => path`exchanges/${vhost()}`, { hint, value: value === '' ? 'amq.default' : value })
    return { node: name.node, value: () => name.value() === 'amq.default' ? '' : name.value() || null }
  }
  if (component) {
    const name = picker(label, () => path`parameters/${component}/${vhost()}`, { hint, value })
    return { node: name.node, value: () => name.value() || null }
  }
  /** @param {HTMLElement & { value: string }} input @param {(text: string) => unknown} read */
  const of = (input, read) => ({ node: field(label, input, hint), value: () => input.value ? read(input.value) : null })
  if (type === 'targets') {
    return of(el('textarea', { rows: 3, class: 'code', spellcheck: 'false' }, (value ?? []).map(lineOf).join('\n')),
      (text) => text.split('\n').map((line) => line.trim()).filter(Boolean).map(targetOf))
  }
  if (type === 'fraction') return of(el('input', { type: 'number', step: 'any', min: 0, value }), Number)
  if (type === 'text') return of(el('input', { value, autocapitalize: 'none', spellcheck: 'false' }), String)
  const choices = type === 'flag' ? { true: 'Yes', false: 'No' } : type
  return of(select({}, [['', 'Not set'], ...Object.entries(choices)], String(value ?? '')),
    (text) => type === 'flag' ? text === 'true' : text)
}

/** @param {HTMLElement} field */
function hasValue(field) {
  // The selects for units have no id.
  /** @type {HTMLInputElement | null} */
  const control = field.querySelector('[id]:is(input, select, textarea)')
  return Boolean(control?.value)
}

/** @param {Record<string, unknown>} before @param {boolean} isForOperators @param {() => string} vhost */
function definitionFields(before, isForOperators, vhost) {
  const isNew = Object.keys(before).length === 0
  const groups = GROUPS.flatMap(({ title, scopes, keys }, i) => {
    const inputs = keys.filter((key) => !isForOperators || key.isForOperators).map((key) => {
      const input = inputFor(key, before[key.name], vhost)
      return { name: key.name, scopes: key.only ? [key.only] : scopes, initial: JSON.stringify(input.value()), ...input }
    })
    const isOpen = inputs.some(({ name }) => name in before) || (isNew && (i === 0 || scopes[0] === 'exchanges'))
    const body = stack()
    return inputs.length === 0 ? [] : [{ title, inputs, body, node: optional(title, isOpen, body) }]
  })
  const inputs = groups.flatMap((group) => group.inputs)
  const unlabelled = Object.entries(before).filter(([key]) => !inputs.some(({ name }) => name === key))
  const others = argumentsField('key', Object.fromEntries(unlabelled))

  /** Hides the keys that have no effect there, unless they have values. @param {string} applyTo */
  function setScope(applyTo) {
    const wanted = applyTo === 'all' ? ['queues', 'exchanges'] : [applyTo.replace(/.*_/, '')]
    for (const { title, inputs, body, node } of groups) {
      const nodes = inputs.filter((input) => input.scopes.some((scope) => wanted.includes(scope)) || hasValue(input.node))
        .map((input) => input.node)
      // Two fields make a row.
      fill(body, ...title === 'Forwarding' ? nodes : nodes.flatMap((_, n) => n % 2 ? [] : [row(...nodes.slice(n, n + 2))]))
      node.hidden = nodes.length === 0
    }
  }

  function definition() {
    const entries = others.value()
    for (const { name, initial, value } of inputs) {
      // What was not touched stays exactly as it is, such as an empty routing key.
      const now = JSON.stringify(value()) === initial ? before[name] ?? null : value()
      if (now === null) continue
      if (name in entries) throw new Error(`The key “${name}” is set twice.`)
      entries[name] = now
    }
    if (Object.keys(entries).length === 0) throw new Error('Set at least one value, such as a maximum length.')
    return entries
  }
  return { setScope, definition,
    content: [...groups.map((group) => group.node), optional('Other keys', unlabelled.length > 0, others.node)] }
}

/** @param {import('./policies.js').Kind} kind @param {Api.Policy} [policy] the one to edit */
export async function editPolicy({ path: base, one, isForOperators }, policy) {
  const chosen = policy ? null : await vhostField()
  const vhost = () => policy?.vhost ?? chosen?.value() ?? ''
  const name = el('input', { required: true, value: policy?.name, autocapitalize: 'none', spellcheck: 'false' })
  const pattern = el('input', { required: true, value: policy?.pattern, class: 'code', autocapitalize: 'none',
    spellcheck: 'false' })
  const fields = definitionFields(policy?.definition ?? {}, isForOperators, vhost)
  const offered = Object.keys(SCOPES).filter((key) => !isForOperators || /(queues|streams)$/.test(key))
  const scope = select({ onchange: () => fields.setScope(scope.value) },
    [...new Set([...offered, policy?.['apply-to'] ?? 'queues'])].map(
      (key) => /** @type {[string, string]} */ ([key, SCOPES[key] ?? key])), policy?.['apply-to'])
  const priority = el('input', { type: 'number', value: policy?.priority ?? 0, required: true })
  /** @param {Record<string, unknown>} definition @returns {Api.PutPolicy} */
  const body = (definition) =>
    ({ pattern: pattern.value, 'apply-to': scope.value, priority: exactNumber(priority.value || '0'), definition })

  function draft() {
    try {
      return body(fields.definition())
    } catch {
      return body({})
    }
  }
  fields.setScope(scope.value)
  const preview = policyPreview(base, () => ({ vhost: vhost(), name: name.value, policy: draft() }))
  ask({
    title: policy ? `Edit ${policy.name}` : `Create ${one}`, action: policy ? 'Save' : `Create ${one}`,
    done: 'Policy saved.', isWide: true,
    content: [
      row(!policy && field('Name', name), chosen?.node,
        field('Pattern', pattern, 'A regular expression for names, such as ^orders\\.')),
      row(field('Apply to', scope), field('Priority', priority, 'If several policies match, the highest wins.')),
      preview.node, ...fields.content],
    requests: () => [{ method: 'PUT', path: `${base}/${path`${vhost()}/${name.value}`}`, body: body(fields.definition()),
      ...createOrEdit(policy), loss: NO_LOSS }],
  })
  for (const event of ['input', 'click']) pattern.form?.addEventListener(event, preview.schedule)
}
