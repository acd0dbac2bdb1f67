// Inputs for dialogs. Each has a `node` and a `value()`, which throws an error that names the field.

import { get, vhostNames } from '../api.js'
import { el, field, fill, select } from '../dom.js'
import { exactNumber, isLarge, parseJson, stringifyJson, typeOf } from '../json.js'
import { icon } from './icons.js'

/** @typedef {import('../dom.js').Child} Child */

/** A group of fields with a heading. @param {string} title @param {...Child} children */
export const section = (title, ...children) => el('fieldset', { class: 'section' },
  el('legend', {}, title), ...children)

/** A group that is closed until it is needed. @param {string} title @param {boolean} isOpen @param {...Child} children */
export const optional = (title, isOpen, ...children) => el('details', { class: 'optional', open: isOpen },
  el('summary', {}, title), el('div', { class: 'stack' }, ...children))

/** Fields side by side where there is room. @param {...Child} children */
export const row = (...children) => el('div', { class: 'field-row' }, ...children)

/** @param {string} label @param {{ value?: boolean, hint?: string }} [options] */
export function checkbox(label, { value, hint } = {}) {
  const input = el('input', { type: 'checkbox', checked: value })
  const node = el('div', { class: 'field' }, el('label', { class: 'check' }, input, label),
    hint && el('small', { class: 'check-hint' }, hint))
  return { node, input, value: () => input.checked }
}

let groups = 0

/**
 * A few alternatives, each with an explanation.
 * @template {string} Name
 * @param {string} label
 * @param {{ name: Name, label: string, hint?: string }[]} choices
 * @param {Name} initial
 * @param {(name: Name) => void} [onChange]
 */
export function choice(label, choices, initial, onChange) {
  const group = `choice-${groups += 1}`
  const inputs = choices.map(({ name }) => el('input', { type: 'radio', name: group, checked: name === initial,
    onchange: () => onChange?.(name) }))
  const node = el('fieldset', { class: 'choices' }, el('legend', {}, label), el('div', {},
    ...choices.map(({ label, hint }, i) => el('label', {}, inputs[i],
      el('span', {}, el('b', {}, label), hint && el('small', {}, ` ${hint}`))))))
  return { node, value: () => choices[inputs.findIndex((input) => input.checked)].name }
}

/**
 * @typedef {object} Amount
 * @property {number | null} [value] in the smallest unit
 * @property {string} [hint]
 * @property {string} [placeholder]
 * @property {number} [min]
 * @property {number} [max]
 * @property {string} [unit] the one that is selected while there is no value
 */

/** @type {[string, number][]} */
const SECONDS = [['seconds', 1], ['minutes', 60], ['hours', 3_600], ['days', 86_400]]
/** @type {[string, number][]} */
const MILLISECONDS = [['milliseconds', 1], ...SECONDS.map(
  ([name, size]) => /** @type {[string, number]} */ ([name, size * 1_000]))]
/** @type {[string, number][]} */
const BYTES = [['bytes', 1], ['KiB', 2 ** 10], ['MiB', 2 ** 20], ['GiB', 2 ** 30]]

/** A whole number; `null` if it is empty. @param {string} label @param {Amount} [options] */
export const numberField = (label, options = {}) => amount(label, [['', 1]], 0, options)

/** A time with a unit, in seconds. @param {string} label @param {Amount} [options] */
export const secondsField = (label, options = {}) => amount(label, SECONDS, 0, options)

/** A time with a unit, in milliseconds. @param {string} label @param {Amount} [options] */
export const millisecondsField = (label, options = {}) => amount(label, MILLISECONDS, 1, options)

/** A size with a unit, in bytes. @param {string} label @param {Amount} [options] */
export const bytesField = (label, options = {}) => amount(label, BYTES, 2, options)

/** @param {string} label @param {[string, number][]} all @param {number} usual @param {Amount} options */
function amount(label, all, usual, options) {
  const { value: initial, hint, placeholder, min = 0, max = Number.MAX_SAFE_INTEGER } = options
  const units = all.filter(([, size]) => size <= max)
  const exact = (/** @type {number} */ n) => (n && !isLarge(n) && units.findLast(([, size]) => n % size === 0)) || units[0]
  const words = (/** @type {number} */ n) => `${(n / exact(n)[1]).toLocaleString('en')} ${exact(n)[0]}`.trim()
  const [, size] = initial ? exact(initial) : units.find(([name]) => name === options.unit) ?? units[usual] ?? units[0]
  const input = el('input', { type: 'number', step: 'any', placeholder,
    value: typeof initial === 'number' ? initial / size : initial })
  const unit = select({ 'aria-label': `Unit of ${label.toLowerCase()}` },
    units.map(([name, size]) => [String(size), name]), String(size))
  const node = field(label, input, hint, units.length > 1 ? unit : undefined)

  function value() {
    if (input.value === '' && !input.validity.badInput) return null
    // The broker checks the range of a 64-bit value.
    const product = /^\d+$/.test(input.value) && exactNumber(String(BigInt(input.value) * BigInt(unit.value)))
    if (product && isLarge(product) && options.max === undefined) return product
    const typed = input.valueAsNumber * Number(unit.value)
    // 0.1 minutes are 6 seconds, although floating point says otherwise.
    const n = Math.round(typed)
    if (!(Math.abs(typed - n) < 1e-6)) {
      throw new Error(`${label} must be a whole number${units[0][0] && ` of ${units[0][0]}`}.`)
    }
    if (n < min) throw new Error(`${label} must be at least ${words(min)}.`)
    if (n > max) throw new Error(`${label} must be at most ${words(max)}.`)
    return n
  }
  return { node, input, value }
}

/**
 * A JSON document; `undefined` if it is empty.
 * @param {string} label
 * @param {{ value?: string, hint?: string, placeholder?: string, rows?: number }} [options]
 */
export function jsonField(label, { value: initial = '', hint, placeholder, rows = 8 } = {}) {
  const input = el('textarea', { class: 'code', rows, placeholder, spellcheck: 'false' }, initial)
  /** @returns {any} */
  function value() {
    if (!input.value.trim()) return undefined
    try {
      return parseJson(input.value)
    } catch (error) {
      throw new Error(`${label} is not valid JSON: ${error instanceof Error ? error.message : error}`)
    }
  }
  return { node: field(label, input, hint), input, value }
}

/**
 * Rows of inputs that the user adds and removes.
 * @template Item
 * @param {string} what one of them: "tag"
 * @param {Partial<Item>[]} initial
 * @param {(item: Partial<Item>) => { inputs: HTMLElement[], read: () => Item }} build makes one row
 */
export function rowsField(what, initial, build) {
  /** @type {Set<() => Item>} */
  const readers = new Set()
  const rows = el('div', { class: 'pairs' })
  const changed = () => rows.dispatchEvent(new Event('input', { bubbles: true }))

  /** @param {Partial<Item>} item */
  function add(item) {
    const { inputs, read } = build(item)
    const line = el('div', {}, ...inputs,
      el('button', { type: 'button', class: 'icon-button', 'aria-label': `Remove ${what}`, onclick: () => {
        readers.delete(read)
        line.remove()
        adder.focus()
        changed()
      } }, icon('close')))
    readers.add(read)
    rows.append(line)
    changed()
    return inputs[0]
  }

  /** @param {Partial<Item>[]} items */
  function reset(items) {
    readers.clear()
    rows.replaceChildren()
    items.forEach(add)
  }

  const adder = el('button', { type: 'button', class: 'quiet', onclick: () => add({}).focus() },
    icon('plus'), `Add ${what}`)
  reset(initial)
  return { node: el('div', { class: 'pairs-field' }, rows, adder), reset, value: () => [...readers].map((read) => read()) }
}

/** @typedef {{ name: string, value: string, type: string }} Pair */

/**
 * Names with values, such as tags or headers.
 * @param {string} what one of them: "tag"
 * @param {Partial<Pair>[]} [initial]
 * @param {string[]} [types] offered for each value; the first is the default
 */
export function pairsField(what, initial = [], types = []) {
  const title = what[0].toUpperCase() + what.slice(1)
  const rows = rowsField(what, initial, (pair) => {
    const name = el('input', { 'aria-label': `${title} name`, placeholder: 'Name', value: pair.name,
      autocapitalize: 'none', spellcheck: 'false' })
    const text = el('input', { 'aria-label': `${title} value`, placeholder: 'Value', value: pair.value })
    const type = select({ 'aria-label': `${title} type` }, types, pair.type)
    return { inputs: types.length > 0 ? [name, text, type] : [name, text],
      read: () => ({ name: name.value.trim(), value: text.value, type: type.value }) }
  })

  function value() {
    const all = rows.value().filter(({ name, value }) => name || value)
    const names = new Set()
    for (const { name, value } of all) {
      if (!name) throw new Error(`The ${what} with the value “${value}” needs a name.`)
      if (names.has(name)) throw new Error(`The ${what} “${name}” is set twice.`)
      names.add(name)
    }
    return all
  }

  return { node: rows.node, value }
}

/**
 * AMQP arguments or headers: names with typed values.
 * @param {string} what
 * @param {Record<string, unknown>} [initial]
 * @param {{ keepsDecimals?: boolean }} [options]
 */
export function argumentsField(what, initial = {}, options = {}) {
  /** @type {Record<string, string>} */
  const TYPES = { string: 'String', number: 'Number', boolean: 'Boolean', object: 'JSON' }
  const pairs = pairsField(what, Object.entries(initial).map(([name, value]) => ({ name, type: TYPES[typeOf(value)],
    value: typeof value === 'string' ? value : stringifyJson(value) })), Object.values(TYPES))

  /** @param {Pair} pair @returns {[string, unknown]} */
  function typed({ name, value, type }) {
    if (type === 'String') return [name, value]
    try {
      const parsed = parseJson(value, options)
      if (type === 'JSON' || TYPES[typeOf(parsed)] === type) return [name, parsed]
    } catch {
      // Reported below, with the name.
    }
    const expected = { Number: 'a number', Boolean: 'true or false' }[type] ?? 'valid JSON'
    throw new Error(`The ${what} “${name}” must be ${expected}.`)
  }
  return { node: pairs.node, value: () => Object.fromEntries(pairs.value().map(typed)) }
}

let pickers = 0

/**
 * A name, with suggestions from a list of the API that follow what is typed.
 * @param {string} label
 * @param {() => string} path of a list; it may have a query
 * @param {{ value?: string, hint?: string, placeholder?: string, isRequired?: boolean }} [options]
 */
export function picker(label, path, { value, hint, placeholder, isRequired } = {}) {
  const suggestions = el('datalist', { id: `picker-${pickers += 1}` })
  const input = el('input', { list: suggestions.id, value, placeholder, required: isRequired, autocomplete: 'off',
    autocapitalize: 'none', spellcheck: 'false', onfocus: suggest, oninput: suggest })

  async function suggest() {
    const name = input.value
    const words = new URLSearchParams({ page: '1', page_size: '20', name, columns: 'name' })
    /** @type {Promise<Api.Page<{ name: string }> | Api.Parameter[]>} parameters are not paged */
    const request = get(`${path()}${path().includes('?') ? '&' : '?'}${words}`)
    const answer = await request.catch(() => [])
    const items = Array.isArray(answer) ? answer : answer.items
    if (name === input.value) fill(suggestions, ...items.map(({ name }) => name && el('option', { value: name })))
  }
  const node = field(label, input, hint)
  node.append(suggestions)
  return { node, input, value: () => input.value }
}

/** The virtual host of something new. Hidden if there is only one. @param {string} [initial] */
export async function vhostField(initial) {
  const all = await vhostNames()
  if (all.length === 0) throw new Error('You have no permissions in any virtual host.')
  const input = select({}, all.map(({ name }) => name), initial || '/')
  const node = field('Virtual host', input)
  node.hidden = all.length === 1
  return { node, input, value: () => input.value }
}

/**
 * Reads only what differs from how the form began, so that a save does not undo the changes of others.
 * @template {Record<string, unknown>} Values
 * @param {() => Values} read
 */
export function changesOf(read) {
  const initial = read()
  return () => /** @type {Partial<Values>} */ (
    Object.fromEntries(Object.entries(read()).filter(([name, value]) => value !== initial[name])))
}
