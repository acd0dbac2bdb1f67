// Takes the pictures of the manual: the console at the first argument, into the directory at the second.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'

import { launch, logIn, open, visit } from './console.js'

const [address, directory] = process.argv.slice(2)
const PICTURES = [
  { name: 'start', page: 'start', colorScheme: 'light' },
  { name: 'queue', page: 'queues/%2F/orders', colorScheme: 'dark' },
  { name: 'messages', page: 'queues/%2F/dead/messages', colorScheme: 'light', opens: true },
  { name: 'phone', page: 'queues/%2F/orders', colorScheme: 'dark', width: 390 },
]

const browser = await launch()
for (const { name, page: hash, colorScheme, width = 1100, opens } of PICTURES) {
  const page = await visit(browser, address, { colorScheme, width })
  await page.setViewportSize({ width, height: 700 })
  await logIn(page)
  await open(page, hash)
  if (opens) await page.locator('.message-line button').nth(1).click()
  // Charts have had some answers then.
  await page.waitForTimeout(5_000)
  await writeFile(join(directory, `console-${name}.png`), await page.screenshot())
  await page.context().close()
}
await browser.close()
