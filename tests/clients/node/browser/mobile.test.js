// SMS and mobile push in the web console at ISTHMUS_TEST_CONSOLE, whose broker captures.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, api, checkPage, launch, logIn, messages, visit } from './console.js'

const URL = process.env.ISTHMUS_TEST_CONSOLE
const NUMBER = '+15555550123'

test('captured messages, opt-outs, applications and endpoints', async (context) => {
  const browser = await launch()
  context.after(() => browser.close())
  const page = await visit(browser, URL)
  const dialog = page.getByRole('dialog')
  const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click()
  await api(URL, 'PUT', 'topics/%2F/alerts', {})
  await api(URL, 'POST', 'topics/%2F/alerts/subscriptions', { protocol: 'sms', endpoint: NUMBER })
  await api(URL, 'POST', 'exchanges/%2F/amq.topic/publish', { routing_key: 'alerts', payload: MARKUP })
  await logIn(page)
  await page.getByRole('link', { name: 'SMS and push' }).click()
  await page.getByRole('tab', { name: 'Captured messages' }).click()
  await press(`View the message to ${NUMBER}`)
  await dialog.getByText(MARKUP).waitFor()
  await press('Close')
  await press('Delete all')
  await press('Delete', dialog)
  await page.getByText('No captured messages').waitFor()

  await page.getByRole('tab', { name: 'SMS' }).click()
  await press('Add opt-out')
  await dialog.getByLabel('Phone number').fill(NUMBER)
  await press('Add opt-out', dialog)
  await press(`Opt in ${NUMBER}`)
  await press('Opt in', dialog)
  await page.getByText('No opt-outs').waitFor()

  await press('Create application')
  await dialog.getByLabel('Name').fill('shop')
  await dialog.getByLabel('Service account key').fill('any')
  await press('Create application', dialog)
  await press('Create endpoint')
  await dialog.getByLabel('Device token').fill('device')
  await dialog.getByLabel('Enabled').uncheck()
  await press('Create endpoint', dialog)
  await page.getByRole('cell', { name: 'Disabled' }).waitFor()
  await checkPage(page)
  await page.getByLabel('Filter endpoints').fill('another')
  await page.getByText('No matching endpoints').waitFor()
  await press('Delete')
  await dialog.getByLabel('to confirm').fill('shop')
  assert.deepEqual(messages, [])
  await press('Delete', dialog)
  await page.getByText('No platform applications yet').waitFor()
})
