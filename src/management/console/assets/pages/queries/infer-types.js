// Finds the SQL type that fits a list of values from JSON or CSV.

import { identifier } from './sql-text.js'

/** Deeper or wider objects are more likely documents or maps than rows. */
const DEPTH_MAX = 8
export const FIELDS_MAX = 200

const DATE = /^\d{4}-(0[1-9]|1[0-2])-(0[1-9]|[12]\d|3[01])$/
const TIMESTAMP = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d(?:\.\d+)?)(Z|[+-]\d\d:\d\d)?$/

/** A DOUBLE could round the next integer of this size. */
const EXACT_MAX = 1e15
const IDENTIFIER_NAME = /(^|[\W_])ids?$/i

/** Whether a field's name matches, with `camelCase` read as `camel_Case`. @param {RegExp} pattern @param {string} name */
export const isNamed = (pattern, name) => pattern.test(name.replace(/(?<=[a-z])(?=[A-Z])/g, '_'))

/** A number as it was written: 21.0 is not an integer, and JavaScript cannot tell it from 21. */
export class Numeral {
  /** @param {string} text */
  constructor(text) {
    this.value = Number(text)
    this.isInteger = /^-?\d+$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text)
  }
}

/** @param {unknown} value @returns {value is Record<string, unknown>} */
export const isObject = (value) => value instanceof Object && !Array.isArray(value) && !(value instanceof Numeral)

/** Unix time in milliseconds, or NaN. Times without a zone are UTC. @param {unknown} value */
export function timestampMs(value) {
  const [, day, time, zone = 'Z'] = (typeof value === 'string' && TIMESTAMP.exec(value)) || []
  return day ? Date.parse(`${day}T${time}${zone}`) : NaN
}

/**
 * The values of each key. Keys that a textarea cannot hold as a name are left out.
 * @param {Record<string, unknown>[]} objects
 */
export function fieldsOf(objects) {
  /** @type {Map<string, unknown[]>} */
  const fields = new Map()
  for (const [key, value] of objects.flatMap(Object.entries)) {
    if (!/^[^\p{Cc}\p{Cs}]+$/u.test(key)) continue
    if (!fields.has(key)) fields.set(key, [])
    fields.get(key)?.push(value)
  }
  return fields
}

/** `name TYPE` for each field. @param {[string, unknown[]][]} fields @returns {string[]} */
export const columnsOf = (fields, depth = 0) => fields.map(([key, values]) => `${identifier(key)} ${typeOf(values, key, depth)}`)

/**
 * JSON writes 150.0 as 150, so whole samples do not show that a field has no fractions.
 * @param {Numeral[]} numerals
 * @param {string} name
 */
function numberType(numerals, name) {
  const mustBeExact = isNamed(IDENTIFIER_NAME, name) || numerals.some(({ value }) => Math.abs(value) >= EXACT_MAX)
  return mustBeExact && numerals.every(({ isInteger }) => isInteger) ? 'BIGINT' : 'DOUBLE'
}

/**
 * What fits no other type is a STRING, which takes objects and arrays as JSON text.
 * @param {unknown[]} all
 * @param {string} name of their field
 * @returns {string}
 */
export function typeOf(all, name, depth = 0) {
  const values = all.filter((value) => value !== null)
  if (values.length === 0) return 'STRING'
  if (values.every((value) => typeof value === 'boolean')) return 'BOOLEAN'
  if (values.every((value) => value instanceof Numeral)) return numberType(values, name)
  if (values.every((value) => timestampMs(value) >= 0)) return 'TIMESTAMP(3)'
  if (values.every((value) => typeof value === 'string' && DATE.test(value))) return 'DATE'
  if (depth >= DEPTH_MAX) return 'STRING'
  if (values.every(Array.isArray)) return `ARRAY<${typeOf(values.flat(), name, depth + 1)}>`
  const fields = values.every(isObject) ? [...fieldsOf(values)] : []
  const columns = fields.length > FIELDS_MAX ? [] : columnsOf(fields, depth + 1)
  return columns.length > 0 ? `ROW<${columns.join(', ')}>` : 'STRING'
}
