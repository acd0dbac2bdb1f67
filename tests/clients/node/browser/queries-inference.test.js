// The tables that the console infers, and whether the worker reads the samples with them. Needs no browser.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'

import { inferTable } from '../../../../src/management/console/assets/pages/queries/infer-table.js'
import { withSource, withTarget } from '../../../../src/management/console/assets/pages/queries/sql-text.js'
import { api } from './console.js'

const ask = (...request) => api(process.env.ISTHMUS_TEST_CONSOLE, ...request)
const watermark = (name, seconds) => `WATERMARK FOR \`${name}\` AS \`${name}\` - INTERVAL '${seconds}' SECOND`
const ARRIVAL = ["`arrived` TIMESTAMP(3) METADATA FROM 'timestamp'", watermark('arrived', 1)]

/** The samples, the table's columns, and some values of the first row that the worker reads. */
const CASES = {
  'numbers and nulls': [
    ['{"a": 1, "b": 21.0, "c": null, "d": 1, "e": 99999999999999999999}', '{"a": 2, "b": 3, "d": 0.5, "f": true}'],
    ['`a` DOUBLE', '`b` DOUBLE', '`c` STRING', '`d` DOUBLE', '`e` DOUBLE', '`f` BOOLEAN', ...ARRIVAL],
    { a: 1, b: 21, c: null, d: 1, e: 1e20, f: null }],
  'integers that must stay exact': [
    ['{"orderId": 7, "part_ids": [1], "nanos": 1767261600000000001, "paid": 50, "sensor_id": 1.5}'],
    ['`orderId` BIGINT', '`part_ids` ARRAY<BIGINT>', '`nanos` BIGINT', '`paid` DOUBLE', '`sensor_id` DOUBLE', ...ARRIVAL],
    { orderId: 7, part_ids: [1], paid: 50 }],
  'nested values': [
    ['{"at": {"lat": 1, "tags": []}, "list": [{"n": 1}, {"m": [1, 2.5]}]}', '{"at": {"lat": 1.5, "tags": ["x", null]}}'],
    ['`at` ROW<`lat` DOUBLE, `tags` ARRAY<STRING>>', '`list` ARRAY<ROW<`n` DOUBLE, `m` ARRAY<DOUBLE>>>', ...ARRIVAL],
    { at: { lat: 1, tags: [] }, list: [{ n: 1, m: null }, { n: null, m: [1, 2.5] }] }],
  'mixed types': [
    ['{"a": 1, "b": {"c": 1}, "empty": {}}', '{"a": "one", "b": "none"}'],
    ['`a` STRING', '`b` STRING', '`empty` STRING', ...ARRIVAL], { a: '1', b: '{"c":1}', empty: '{}' }],
  "odd names: '); -- \\": [
    ['{"a`b": 1, "select": 2, "x.y z": 3, "__proto__": 4, "größe": 5, "": 6, "a\\nb": 7, "A`B": 8, "\\\\": 9}'],
    ['`a``b` DOUBLE', '`select` DOUBLE', '`x.y z` DOUBLE', '`__proto__` DOUBLE', '`größe` DOUBLE', '`A``B` DOUBLE',
      '`\\` DOUBLE', ...ARRIVAL], { 'a`b': 1, select: 2, 'x.y z': 3, größe: 5, 'A`B': 8, '\\': 9 }],
  'timestamps out of order': [
    ['{"born": "1990-01-01 00:00:00", "ts": "2026-01-01T11:00:30.123456+01:00", "day": "2026-01-01"}',
      '{"born": "1980-01-01 00:00:00", "ts": "2026-01-01T10:00:20.123", "day": "2026-01-02"}'],
    ['`born` TIMESTAMP(3)', '`ts` TIMESTAMP(3)', '`day` DATE', watermark('ts', 20)],
    { ts: '2026-01-01 10:00:30.123', day: '2026-01-01' }],
  'Unix milliseconds': [
    ['{"id": 1767261600000, "createdAt": 1767261600001}'],
    ['`id` BIGINT', '`createdAt` DOUBLE', '`event_time` AS TO_TIMESTAMP_LTZ(`createdAt`, 3)', watermark('event_time', 5)],
    { event_time: '2026-01-01 10:00:00.001' }],
  'Unix seconds': [
    ['{"event_time": 1767261600.5}'],
    ['`event_time` DOUBLE', '`event_time_` AS TO_TIMESTAMP_LTZ(`event_time`, 0)', watermark('event_time_', 5)],
    { event_time_: '2026-01-01 10:00:00.500' }],
  CSV: [
    ['"a, ""b""",007,1,2026-01-01 10:00:00,true\r\n', 'c,8,,2026-01-01 10:00:01,false'],
    ['`column1` STRING', '`column2` STRING', '`column3` DOUBLE', '`column4` TIMESTAMP(3)', '`column5` BOOLEAN', watermark('column4', 5)],
    { column1: 'a, "b"', column2: '007', column3: 1, column5: true }],
  'CSV with tabs': [['a,b\t1.5\t2'], ['`column1` STRING', '`column2` DOUBLE', '`column3` DOUBLE', ...ARRIVAL], { column1: 'a,b' }],
  'bare numbers': [['21', '21.5'], ['`value` DOUBLE', ...ARRIVAL], { value: 21 }],
  text: [['door open', '[1, 2]'], ['`body` STRING', ...ARRIVAL], { body: 'door open' }],
}

const samplesOf = (bodies) => bodies.map((body) => ({ body, key: null, partition: '0' }))

async function preview(sql) {
  const { id } = await ask('POST', 'query-previews/%2F', { sql: sql.replace("'format'", "'scan.bounded.mode' = 'latest-offset', $&") })
  for (;; await setTimeout(20)) {
    const answer = await ask('GET', `query-previews/%2F/${id}?after=0`)
    if (answer.state === 'running') continue
    await ask('DELETE', `query-previews/%2F/${id}`)
    assert.equal(answer.error, null)
    return answer.rows
  }
}

for (const [name, [bodies, columns, first]] of Object.entries(CASES)) {
  test(name, async () => {
    const { sql, unfit } = inferTable('t', { connector: 'stream', name }, samplesOf(bodies))
    assert.deepEqual([sql.split('\n) WITH')[0].split(/,?\n {2}/).slice(1), unfit], [columns, 0])
    await ask('PUT', `queues/%2F/${encodeURIComponent(name)}`, { arguments: { 'x-queue-type': 'stream' } })
    for (const payload of bodies) await ask('POST', 'exchanges/%2F/amq.default/publish', { routing_key: name, payload })
    const rows = await preview(withSource('', 't', sql))
    assert.deepEqual(rows.filter(({ output }) => output === null), [])
    assert.equal(rows.length, bodies.length)
    assert.deepEqual(Object.fromEntries(Object.keys(first).map((key) => [key, rows[0].row[key]])), first)
  })
}

test('what does not fit is reported', () => {
  const source = { connector: 'topic', name: 'a/#' }
  assert.equal(inferTable('t', source, samplesOf(['{"a": 1}', 'offline', '{"a": 2}'])).unfit, 1)
  const wide = JSON.stringify(Object.fromEntries(Array.from({ length: 201 }, (_, i) => [`f${i}`, i])))
  assert.deepEqual(inferTable('t', source, samplesOf([wide])).leftOut, ['f200'])
  assert.match(inferTable('t', source, samplesOf([null, 'text'])).sql, /`body` BYTES/)
})

test('a target goes before the last statement', () => {
  const select = "SELECT ';' AS `;` /* ; */ FROM s; -- the end; really"
  assert.equal(withTarget(`CREATE s; -- it's\n${select}`, 't', 'CREATE t;'), `CREATE s; -- it's\nCREATE t;\nINSERT INTO \`t\`\n${select}`)
})
