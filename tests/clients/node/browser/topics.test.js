// SNS topics in the web console at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, api, launch, logIn, messages, open, visit } from './console.js'

const URL = process.env.ISTHMUS_TEST_CONSOLE

test('a topic is made, subscribed to with a filter, tried and deleted', async (context) => {
  const browser = await launch()
  context.after(() => browser.close())
  const page = await visit(browser, URL)
  const dialog = page.getByRole('dialog')
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click()
  await api(URL, 'PUT', `queues/%2F/${encodeURIComponent(MARKUP)}`, { durable: true })
  await logIn(page)
  await page.getByRole('link', { name: 'SNS topics' }).click()
  await press('New topic')
  await dialog.getByLabel('Name').fill('orders')
  await press('Make topic')

  await press('Subscribe')
  await dialog.getByLabel('Endpoint').fill(MARKUP)
  await dialog.getByLabel('Filter policy').fill('{"region": ["eu"]}')
  await dialog.getByText('Try the filter').click()
  await press('Test', dialog)
  await dialog.getByText('the message has no "region"').waitFor()
  await press('Subscribe', dialog)
  await page.getByText('Bound to the queue').waitFor()
  await page.getByLabel('Attributes, one a line').fill('region=eu')
  await press('Test')
  await page.getByText(`${MARKUP} would get it.`).waitFor()

  await press(`Change ${MARKUP}`)
  await dialog.getByLabel('without an envelope').check()
  await press('Save')
  await page.getByText('sqs, raw').waitFor()
  await press('Settings')
  await dialog.getByLabel('Display name').fill('Orders')
  await press('Save')
  await api(URL, 'POST', 'topics/%2F/orders/subscriptions', { protocol: 'sqs', endpoint: 'missing' })
  await page.getByText('Deliveries to 1 subscription fail.').waitFor()
  await press('Remove missing')
  await press('Unsubscribe')
  await page.getByText('Messages go to 1 subscription.').waitFor()
  assert.deepEqual((await api(URL, 'GET', 'topics/%2F/orders')).attributes, { DisplayName: 'Orders' })

  await open(page, 'topics')
  await page.getByRole('link', { name: 'orders' }).click()
  await press('Delete')
  await dialog.getByLabel('to confirm').fill('orders')
  assert.deepEqual(messages, [])
  await press('Delete', dialog)
  await page.getByText('No topics.').waitFor()
})
