// Proposes a table for sample records: its format, columns and watermark.

import { decode } from './infer-format.js'
import { FIELDS_MAX, Numeral, columnsOf, fieldsOf, isNamed, timestampMs, typeOf } from './infer-types.js'
import { createTable, identifier, unique } from './sql-text.js'

/** @typedef {{ body: string | null, key: string | null, partition: string }} Sample `body` is null if it is not text */
/** @typedef {{ name: string, expression: string | null, times: number[] }} Clock a field that may be the event time */

const DELAY_S_MIN = 5
/** A field that is further out of order, such as a date of birth, is not the time of the event. */
const DELAY_S_MAX = 3_600
/** Numbers are taken for Unix time if their name suggests it, and they are between these years. */
const TIME_NAME = /time|date|epoch|(^|[\W_])(t|ts|at|ms)$/i
const [EARLIEST_MS, LATEST_MS] = [Date.UTC(2000, 0), Date.UTC(2100, 0)]

/** @type {Record<string, string>} */
const KEY_NAMES = { topic: 'topic', exchange: 'routing_key', stream: 'record_key' }

/** @param {string} name @param {unknown[]} values @returns {Clock | undefined} */
function clockOf(name, values) {
  if (typeOf(values, name) === 'TIMESTAMP(3)') return { name, expression: null, times: values.map(timestampMs) }
  if (!isNamed(TIME_NAME, name) || !values.every((value) => value instanceof Numeral)) return
  for (const factor of [1, 1_000]) {
    const times = values.map(({ value }) => value * factor)
    if (!times.every((time) => time >= EARLIEST_MS && time < LATEST_MS)) continue
    return { name, expression: `TO_TIMESTAMP_LTZ(${identifier(name)}, ${factor > 1 ? 0 : 3})`, times }
  }
}

/** How many seconds the times are out of order within a partition. @param {number[]} times @param {Sample[]} samples */
function disorder(times, samples) {
  const newest = new Map()
  return Math.ceil(Math.max(...times.map((time, i) => {
    newest.set(samples[i].partition, Math.max(time, newest.get(samples[i].partition) ?? time))
    return newest.get(samples[i].partition) - time
  })) / 1_000)
}

/**
 * The field in every record that is least out of order, or else the time of arrival.
 * @param {[string, unknown[]][]} fields
 * @param {Sample[]} samples those that the fields are from
 * @param {(name: string) => string} free
 */
function eventTime(fields, samples, free) {
  const [best] = fields.filter(([, values]) => values.length === samples.length && !values.includes(null))
    .flatMap(([name, values]) => clockOf(name, values) ?? [])
    .map((clock) => ({ ...clock, seconds: disorder(clock.times, samples) }))
    .filter(({ seconds }) => seconds <= DELAY_S_MAX).sort((a, b) => a.seconds - b.seconds)
  if (!best) {
    const column = identifier(free('arrived'))
    return [`${column} TIMESTAMP(3) METADATA FROM 'timestamp'`, `WATERMARK FOR ${column} AS ${column} - INTERVAL '1' SECOND`]
  }
  const column = identifier(best.expression ? free('event_time') : best.name)
  return [...best.expression ? [`${column} AS ${best.expression}`] : [],
    `WATERMARK FOR ${column} AS ${column} - INTERVAL '${Math.max(DELAY_S_MIN, best.seconds * 2)}' SECOND`]
}

/**
 * @param {string} name
 * @param {Api.QueryEndpoint} source
 * @param {Sample[]} samples at least one
 * @returns {{ sql: string, unfit: number, leftOut: string[] }} `unfit` samples are not in the table's format
 */
export function inferTable(name, source, samples) {
  const decoded = decode(samples.map(({ body }) => body ?? ''))
  const records = decoded?.records.filter((record) => record !== null) ?? []
  const found = [...fieldsOf(records)]
  const fields = found.slice(0, FIELDS_MAX)
  const isRaw = !decoded || fields.length === 0
  const fitting = isRaw ? samples : samples.filter((_, i) => decoded.records[i])
  const free = (/** @type {string} */ wanted) => unique(wanted, (taken) => fields.some(([key]) => key === taken))
  const columns = isRaw ? [`\`body\` ${samples.some(({ body }) => body === null) ? 'BYTES' : 'STRING'}`]
    : columnsOf(fields)
  if (samples.some(({ key }) => key)) columns.push(`${identifier(free(KEY_NAMES[source.connector]))} STRING METADATA FROM 'key'`)
  columns.push(...eventTime(fields, fitting, free))
  return { sql: createTable(name, columns, source, isRaw ? { format: 'raw' } : decoded.options),
    unfit: samples.length - fitting.length, leftOut: found.filter((one) => !fields.includes(one)).map(([key]) => key) }
}
