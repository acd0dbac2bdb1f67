// Completes the two prepared transactions of the broker at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { checkPage, launch, logIn, messages, open, visit } from './console.js'

test('transactions are committed, rolled back and forgotten', async (context) => {
  const browser = await launch()
  context.after(() => browser.close())
  const page = await visit(browser, process.env.ISTHMUS_TEST_CONSOLE)
  await logIn(page)
  await open(page, 'transactions')
  await page.getByText('1–2 of 2').waitFor()
  await checkPage(page)
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 800 })
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth))
  }
  for (const [action, xid] of [['Commit', '1:61'], ['Roll back', '1:62'], ['Forget', '1:61']]) {
    const button = page.getByRole('button', { name: `${action} transaction ${xid}` })
    await button.click()
    await page.getByRole('dialog').getByRole('button', { name: action, exact: true }).click()
    await button.waitFor({ state: 'detached' })
  }
  await page.getByText('1–1 of 1').waitFor()
  await page.getByRole('cell', { name: 'Rolled back' }).waitFor()
  assert.deepEqual(messages, [])
})
