// A bridge's life in the web console of a new broker, which is at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, api, launch, logIn, messages, open, visit } from './console.js'

const { ISTHMUS_TEST_CONSOLE: URL } = process.env

test('define, test, mend, pause and delete a bridge', async (t) => {
  const browser = await launch()
  t.after(() => browser.close())
  await api(URL, 'PUT', 'queues/%2F/orders', { durable: true })
  await api(URL, 'POST', 'exchanges/%2F/amq.default/publish',
    { routing_key: 'orders', payload: MARKUP, payload_encoding: 'string', properties: {} })
  const page = await visit(browser, URL)
  const press = (name) => page.getByRole('button', { name, exact: true }).last().click()
  const [from, to] = ['From', 'To'].map((name) => page.getByRole('region', { name, exact: true }))
  await logIn(page)
  await page.locator('main[aria-busy="false"]').waitFor()
  await open(page, 'bridges')

  await press('New bridge')
  await page.getByLabel('Name', { exact: true }).fill(MARKUP)
  await from.getByLabel('Queue', { exact: true }).fill('orders')
  await to.getByLabel('Or exchange').fill('amq.direct')
  await press('Test')
  await page.getByText('as it would be sent').waitFor()
  await press('Save')
  await page.getByText("routes key 'orders' to no queue").waitFor()

  await page.getByRole('link', { name: MARKUP }).click()
  await page.getByText('No queue takes the next message.').waitFor()
  await press('Edit')
  await to.getByLabel('Or exchange').fill('')
  await to.getByLabel('Queue', { exact: true }).fill('billing')
  await press('Save')
  await page.getByText(`1 (${MARKUP.length} B)`).waitFor()
  await press('Pause')
  await page.getByText('Paused.').waitFor()
  await press('Delete')
  await press('Delete')
  await page.getByText('No bridges.').waitFor()
  assert.deepEqual(messages, [])
})
