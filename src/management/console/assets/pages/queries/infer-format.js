// Finds the format of sample bodies, and decodes them.

import { Numeral, isObject } from './infer-types.js'

/** @typedef {Record<string, unknown>} Fields */
/** @typedef {{ options: Record<string, string>, records: (Fields | null)[] }} Decoded null: the body does not fit */

const DELIMITERS = [',', ';', '\t', '|']
/** Without leading zeros, which belong to codes. */
const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|(-?\d[\d.e+-]*)/gi

/** @param {string} body @returns {Fields | null} */
function fromJson(body) {
  try {
    if (!isObject(JSON.parse(body))) return null
    // Not every browser gives a reviver the text of a number, so each is replaced by its index.
    /** @type {Numeral[]} */
    const numerals = []
    const indexed = body.replace(STRING_OR_NUMBER, (token, number) => number ? String(numerals.push(new Numeral(number)) - 1) : token)
    return JSON.parse(indexed, (_, value) => typeof value === 'number' ? numerals[value] : value)
  } catch {
    return null
  }
}

/** @param {string} text */
const csvValue = (text) => text === '' ? null : NUMBER.test(text) ? new Numeral(text)
  : /^(true|false)$/i.test(text) ? text.toLowerCase() === 'true' : text

/** None if it is not one line of CSV. @param {string} body @param {string} delimiter */
function csvValues(body, delimiter) {
  const line = body.replace(/\r?\n$/, '')
  if (/^\s*[[{<]/.test(line)) return []
  const field = new RegExp(`(?:"((?:[^"]|"")*)"|([^"\\n${delimiter}]*))([${delimiter}]|$)`, 'y')
  const values = []
  for (let found; (found = field.exec(line));) {
    values.push(csvValue(found[1] ?? found[2]))
    if (!found[3]) return values
  }
  return []
}

/** @param {string[]} bodies @param {string} delimiter @returns {Decoded & { width: number }} */
function fromCsv(bodies, delimiter) {
  const lines = bodies.map((body) => csvValues(body, delimiter))
  // If most lines have one width, it is the median.
  const width = lines.map(({ length }) => length).sort((a, b) => a - b)[lines.length >> 1]
  // A single field is worth a column only if it is a number, as many sensors send.
  const fits = (/** @type {unknown[]} */ line) => line.length === width && (width > 1 || line[0] instanceof Numeral)
  return { width, options: { format: 'csv', ...delimiter !== ',' && { 'csv.field-delimiter': delimiter } },
    records: lines.map((line) => fits(line)
      ? Object.fromEntries(line.map((value, i) => [width > 1 ? `column${i + 1}` : 'value', value])) : null) }
}

/** The format that fits most bodies; null if neither JSON nor CSV does. @param {string[]} bodies @returns {Decoded | null} */
export function decode(bodies) {
  const json = { options: { format: 'json' }, records: bodies.map(fromJson) }
  const csv = DELIMITERS.map((delimiter) => fromCsv(bodies, delimiter)).sort((a, b) => b.width - a.width)
  return [json, ...csv].find(({ records }) => records.filter(Boolean).length * 2 > bodies.length) ?? null
}
