// SMS and mobile push in the web console at ISTHMUS_TEST_CONSOLE, whose broker captures.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, api, launch, logIn, messages, visit } from './console.js'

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
  await page.getByText(MARKUP).first().waitFor()

  await press('Record an opt-out')
  await dialog.getByLabel('Phone number').fill(NUMBER)
  await press('Opt out')
  await press('New application')
  await dialog.getByLabel('Name').fill('shop')
  await dialog.getByLabel('Credential').fill('any')
  await press('Save')
  await page.getByRole('link', { name: 'shop' }).waitFor()
  await press(`Opt ${NUMBER} in`)
  await press('Opt in', dialog)
  await page.getByText('No opt-outs.').waitFor()
  await press('Delete all')
  await press('Delete', dialog)
  await page.getByText('No captured messages.').waitFor()

  await page.getByRole('link', { name: 'shop' }).click()
  await press('New endpoint')
  await dialog.getByLabel('Device token').fill('device')
  await dialog.getByLabel('Enabled').uncheck()
  await press('Save')
  await page.getByRole('cell', { name: 'Disabled' }).waitFor()
  await press('Delete application')
  await dialog.getByLabel('to confirm').fill('shop')
  assert.deepEqual(messages, [])
  await press('Delete', dialog)
  await page.getByText('No platform applications.').waitFor()
})
