// Takes the screenshots of the manual: the console at the first argument, into the directory at the second.
// The third is the broker's scenario: `demo`, `mesh` or `migration`.

import { join } from 'node:path'

import { launch, logIn, open, visit } from './console.js'

const [address, directory, scenario] = process.argv.slice(2)
const DEMO = [
  { name: 'overview', page: 'overview', colorScheme: 'light' },
  { name: 'flow', page: 'flow?vhost=demo', colorScheme: 'light', isWhole: true },
  { name: 'queue', page: 'queues/demo/invoices', colorScheme: 'dark' },
  { name: 'messages', page: 'queues/demo/orders.dead-letters/messages', colorScheme: 'light', opens: true },
  { name: 'phone', page: 'queues/demo/invoices', colorScheme: 'dark', width: 390 },
]
const SCENARIOS = {
  demo: DEMO,
  mesh: [{ name: 'mesh', page: 'federation', colorScheme: 'light', isWhole: true }],
  migration: [{ name: 'migration', page: 'migration', colorScheme: 'light', checks: true, isWhole: true }],
}

const browser = await launch()
for (const { name, page: hash, colorScheme, width = 1360, opens, checks, isWhole } of SCENARIOS[scenario]) {
  const page = await visit(browser, address, { colorScheme, width })
  await page.setViewportSize({ width, height: 860 })
  await logIn(page)
  await open(page, hash)
  if (opens) await page.locator('.message-line button').first().click()
  if (checks) {
    await page.getByRole('button', { name: 'Check the cutover' }).click()
    await page.getByText('Checked at').waitFor()
  }
  if (isWhole) await page.setViewportSize({ width, height: await page.evaluate(() => document.body.scrollHeight) })
  await page.waitForTimeout(1_000)
  await page.screenshot({ path: join(directory, `console-${name}.png`) })
  await page.context().close()
}
await browser.close()
