// Pages through and deletes the scheduled messages of the broker at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { checkPage, launch, logIn, messages, open, visit } from './console.js'

test('scheduled messages are listed and deleted', async (context) => {
  const browser = await launch()
  context.after(() => browser.close())
  const page = await visit(browser, process.env.ISTHMUS_TEST_CONSOLE)
  const press = (name) => page.getByRole('button', { name, exact: typeof name === 'string' }).first().click()
  const confirm = (name) => page.getByRole('dialog').getByRole('button', { name, exact: true }).click()
  await logIn(page)
  await open(page, 'scheduled')
  await page.getByText('100 scheduled messages on this page').waitFor()
  for (const width of [390, 1280]) {
    await page.setViewportSize({ width, height: 800 })
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
  }
  await press('Next page')
  await page.getByText('Cron 0 0 29 2 *').waitFor()
  await checkPage(page)
  await press(/^Delete ID:/)
  await confirm('Delete')
  await page.getByText('1 scheduled message on this page').waitFor()
  await page.getByLabel('Destination').fill('topic://many')
  await page.getByLabel('Destination').press('Enter')
  await page.getByText('100 scheduled messages', { exact: true }).waitFor()
  await press('Delete all')
  await confirm('Delete all')
  await page.getByText('No scheduled messages for this destination').waitFor()
  assert.deepEqual(messages, [])
})
