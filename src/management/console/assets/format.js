// Numbers, sizes and times as people read them.

import { isLarge, stringifyJson } from './json.js'

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const tenths = new Intl.NumberFormat('en', { maximumFractionDigits: 1 })
const hundredths = new Intl.NumberFormat('en', { maximumFractionDigits: 2 })
const short = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 })
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium', hourCycle: 'h23' })
const moment = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' })

/** @param {number} n */
export const count = (n) => whole.format(isLarge(n) ? BigInt(String(n)) : n)

/**
 * A count with its noun.
 * @param {number} n
 * @param {string} one
 * @param {string} [many]
 */
export const counted = (n, one, many = `${one}s`) => `${count(n)} ${n === 1 ? one : many}`

/** @param {number} n */
export const rate = (n) => (Math.abs(n) >= 100 ? whole : Math.abs(n) >= 0.1 ? tenths : hundredths).format(n)

/** @param {number} n */
export function bytes(n) {
  if (isLarge(n)) return `${count(n)} B`
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  while (n >= 1024 && unit < units.length - 1) {
    n /= 1024
    unit += 1
  }
  return `${short.format(n)} ${units[unit]}`
}

/** @param {number} seconds */
export function duration(seconds) {
  /** @type {[number, string][]} */
  const units = [[86_400, 'd'], [3_600, 'h'], [60, 'min'], [1, 's']]
  const first = units.findIndex(([length]) => seconds >= length)
  if (first < 0) return '0 s'
  const [length, name] = units[first]
  const next = units[first + 1]
  const rest = next ? Math.floor((seconds % length) / next[0]) : 0
  return `${Math.floor(seconds / length)} ${name}${rest && next ? ` ${rest} ${next[1]}` : ''}`
}

/** How long ago something happened. @param {number} ms */
export const ago = (ms) => Date.now() - ms < 5_000 ? 'just now' : `${duration((Date.now() - ms) / 1_000)} ago`

/** @param {number} ms */
export const time = (ms) => clock.format(ms)

/** @param {number} ms */
export const date = (ms) => moment.format(ms)

/**
 * A value of the API in one line, as it is: somebody may look for it or copy it.
 * @param {unknown} value
 */
export function plain(value) {
  if (typeof value === 'string') return value
  return stringifyJson(value)
}

/** The broker's errors begin in lower case and have no full stop. @param {unknown} failure */
export function sentence(failure) {
  const text = failure instanceof Error ? failure.message : String(failure)
  return `${text.charAt(0).toUpperCase()}${text.slice(1).replace(/\.$/, '')}.`
}
