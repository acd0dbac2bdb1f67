// Shows the refused version 1 certificate of the broker at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { checkLayout, checkPage, launch, logIn, messages, open, visit } from './console.js'

test('a refused client is shown with its cause and setting', async (context) => {
  const browser = await launch()
  context.after(() => browser.close())
  const page = await visit(browser, process.env.ISTHMUS_TEST_CONSOLE)
  await logIn(page)
  await open(page, 'connections?tab=refused')
  await page.getByRole('row', { name: /CN=meter-7.*version 1.*tls\.legacy_client_certificates/ }).waitFor()
  await checkPage(page)
  await page.setViewportSize({ width: 390, height: 800 })
  await checkLayout(page, 'refused clients on a phone')
  assert.deepEqual(messages, [])
})
