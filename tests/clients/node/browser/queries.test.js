// The Queries pages. The tests follow on each other.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, checkLayout, checkPage, logIn, messages, open, session, visit } from './console.js'

const s = session()
const OWN = `queries/%2F/${encodeURIComponent(MARKUP)}`
/** JavaScript's numbers would round it. */
const SERIAL = '9007199254740993'
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), s.page.locator('tbody tr'))
const editor = (page = s.page) => page.getByRole('textbox', { name: 'SQL' })
const publish = (payload) => s.api('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'readings', payload })
const reading = (time, value) => publish(JSON.stringify({ ts: `2026-01-01 ${time}`, [MARKUP]: MARKUP, value })
  .replace('{', `{"serial":${SERIAL},`))

/** The browser itself reports refused requests. */
const expectRefusals = (pattern) => assert.deepEqual(messages.splice(0).filter((text) => !pattern.test(text)), [])

test('a query is written from sample records, previewed and created', async () => {
  const { page, dialog } = s
  await s.api('PUT', 'queues/%2F/readings', { arguments: { 'x-queue-type': 'stream' } })
  await s.api('PUT', 'queues/%2F/sums', { durable: true })
  await reading('10:00:10', 1)
  await reading('10:00:20', 2.5)
  await open(page, 'queries/new')
  await press('Add a source')
  await dialog.getByLabel('Name').fill('readings')
  await page.keyboard.press('Enter')
  await dialog.getByText('Inferred from 2 records').waitFor()
  await press('Insert into the editor')
  await press('Start preview')
  await row(MARKUP, '2.5', SERIAL).waitFor()

  const [table] = (await editor().inputValue()).split('SELECT')
  const sql = `${table}SELECT '😀' AS face, SUM(valeu) AS total
    FROM TABLE(TUMBLE(TABLE readings, DESCRIPTOR(ts), INTERVAL '1' MINUTE)) GROUP BY window_start, window_end`
  await editor().fill(sql)
  assert.equal(await page.locator('.sql-field mark').textContent(), 'valeu')
  await checkPage(page)
  await press('Go to the error')
  assert.equal(await editor().evaluate((input) => input.selectionStart), sql.indexOf('valeu'))

  await editor().fill(sql.replace('valeu', '`value`'))
  await publish('not JSON')
  await reading('10:01:30', 7)
  await row('😀', '3.5').waitFor()
  await row('unreadable', 'not JSON').waitFor()

  await press('Add a target')
  await dialog.getByLabel('Target').selectOption('Queue')
  await dialog.getByLabel('Name').fill('sums')
  await press('Insert into the editor')
  await page.getByRole('heading', { name: 'Results for sums' }).waitFor()
  await page.getByLabel('Name', { exact: true }).fill(MARKUP)
  const ended = page.waitForResponse((answer) => answer.request().method() === 'DELETE' && answer.ok())
  await press('Create query')
  await page.getByRole('heading', { name: MARKUP }).waitFor()
  assert.match((await ended).url(), /query-previews/)
  expectRefusals(/status of 40[04]/)
})

test('it is shown, paused, changed and deleted', async () => {
  const { page, dialog } = s
  await page.getByText('0 late, 1 unreadable, 0 failed').waitFor()
  const [result] = await s.api('POST', 'queues/%2F/sums/get', { count: 1, ackmode: 'ack_requeue_true', encoding: 'auto' })
  assert.deepEqual(JSON.parse(result.payload), { face: '😀', total: 3.5 })
  await page.getByRole('link', { name: `${MARKUP}.rejected` }).waitFor()
  await page.setViewportSize({ width: 390, height: 800 })
  await checkPage(page)
  await press('Pause')
  await page.getByRole('button', { name: 'Resume' }).waitFor()

  await press('Edit')
  const changed = (await editor().inputValue()).replace('SUM(', 'MAX(')
  await editor().fill(changed)
  await checkLayout(page, 'the editor')
  await open(page, 'queries')
  await row(MARKUP, 'Paused').waitFor()
  await open(page, 'queries?tab=workers')
  await row('started by the broker').waitFor()
  await open(page, `${OWN}/edit`)
  await press('Save')
  await dialog.getByText('its open windows and joins').waitFor()
  await press('Discard and save')
  await press('Resume')
  assert.equal((await s.api('GET', OWN)).sql, changed)

  const value = { sql: changed.replace('MAX(', 'AVG('), semantics: 'legacy' }
  await s.api('POST', 'definitions', { parameters: [{ vhost: '/', component: 'query', name: MARKUP, value }] })
  await page.getByText('Paused since the upgrade').waitFor()
  await page.getByText('the function AVG').waitFor()

  await press('Delete query')
  await dialog.getByRole('textbox').fill(MARKUP)
  await press('Delete')
  await page.getByText('No queries yet').waitFor()
  expectRefusals(/status of 40[49]/)
})

test('a column that is inferred from whole numbers takes fractions, and splitting its table asks first', async () => {
  const { page, dialog } = s
  const order = (payload) => s.api('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'orders', payload })
  await s.api('PUT', 'queues/%2F/orders', { arguments: { 'x-queue-type': 'stream' } })
  await order('{"id": 1, "amount": 50}')
  await order('{"id": 2, "amount": 150}')
  await open(page, 'queries/new')
  await press('Add a source')
  await dialog.getByLabel('Name').fill('orders')
  await page.keyboard.press('Enter')
  await dialog.getByText('Inferred from 2 records').waitFor()
  await press('Insert into the editor')
  const [table] = (await editor().inputValue()).split('SELECT')
  await editor().fill(`${table}SELECT id, amount FROM orders WHERE amount > 100`)
  await order('{"id": 3, "amount": 199.99}')
  await order('{"id": 4, "amount": 100.5}')
  await order('{"id": 5.5, "amount": 300}')
  await press('Start preview')
  await row('199.99').waitFor()
  await row('100.5').waitFor()
  await row('unreadable', "'5.5' does not fit into BIGINT").waitFor()

  const sql = `${table}CREATE TABLE o (amount DOUBLE) WITH ('connector' = 'queue', 'queue' = 'sums');
    INSERT INTO o SELECT amount FROM orders`
  await s.api('PUT', 'queries/%2F/split', { sql })
  await open(page, 'queries/%2F/split/edit')
  const split = `${table.replace('`orders`', '`large`')}${sql} WHERE amount <= 100; INSERT INTO o SELECT amount FROM large WHERE amount > 100`
  await editor().fill(split)
  await press('Save')
  await dialog.getByText('their results are repeated').waitFor()
  assert.equal((await s.api('GET', 'queries/%2F/split')).sql, sql)
  await press('Discard and save')
  await page.getByRole('button', { name: 'Pause' }).waitFor()
  assert.equal((await s.api('GET', 'queries/%2F/split')).sql, split)
  expectRefusals(/status of 40[49]/)
})

test('without a worker, the editor says how to get one', async () => {
  const page = await visit(s.browser, `${process.env.ISTHMUS_TEST_WORKERLESS}#/queries/new`)
  await logIn(page)
  await editor(page).fill('SELECT 1')
  await page.getByText('No SQL worker is available').waitFor()
  await page.getByRole('link', { name: 'View workers' }).click()
  await page.getByText('No workers are connected').waitFor()
  expectRefusals(/status of 503/)
})
