// The console on node 3 of three nodes, of which node 1 leads. ISTHMUS_TEST_CONTROL stops and starts them.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { checkLayout, checkPage, messages, open, session, visit } from './console.js'

const s = session()
const control = async (action) => assert.ok((await fetch(process.env.ISTHMUS_TEST_CONTROL + action, { method: 'POST' })).ok)
const leader = (number) => s.page.locator('.node-cards .card-head', { hasText: new RegExp(`isthmus-${number}@.*Leader`) })
const running = (count) => s.page.locator('.stats').getByText(`${count} of 3`)
/** Requests fail while nobody leads. */
const expectOutage = () => assert.deepEqual(messages.splice(0).filter((text) => !text.includes('status of 503')), [])

test('leadership is transferred', async () => {
  const { page, dialog } = s
  await open(page, 'cluster')
  await leader(1).waitFor()
  await page.getByRole('button', { name: 'Transfer leadership' }).click()
  await dialog.getByLabel('New leader').selectOption('isthmus-2@127.0.0.1')
  await checkPage(page)
  await dialog.getByRole('button', { name: 'Transfer leadership' }).click()
  await page.getByText('Leadership transferred.').waitFor()
  await leader(2).waitFor()
  expectOutage()
})

test('the page never contradicts itself during a failover', async () => {
  const { page } = s
  await page.evaluate(() => {
    const main = document.querySelector('main')
    window.seen = new Set()
    new MutationObserver(() => window.seen.add(main.innerText)).observe(main, { subtree: true, childList: true })
  })
  await control('kill/2')
  await running(2).waitFor()
  await page.getByText('isthmus-2@127.0.0.1 is down').waitFor()
  await control('start_nodes/2')
  await running(3).waitFor()
  for (const text of await page.evaluate(() => [...window.seen])) {
    assert.ok(!(text.includes('3 of 3') && text.includes('is down')) && !(text.includes('2 of 3') && text.includes('Healthy')), text)
  }
  expectOutage()
})

test('a lost majority is explained, also before a login, until it is back', async () => {
  const { page } = s
  // The survivor is to be a standby.
  await s.api('POST', 'nodes/1/lead')
  await control('kill/1')
  await control('kill/2')
  await page.getByText('Start the nodes that are down').waitFor()

  const visitor = await visit(s.browser, s.base, { width: 390, colorScheme: 'dark' })
  await visitor.getByRole('heading', { name: 'No majority' }).waitFor()
  await visitor.getByText('isthmus cluster recover', { exact: true }).waitFor()
  assert.doesNotMatch(await visitor.locator('main').innerText(), /\d|os error/)
  await checkPage(visitor)
  await page.reload()
  await page.getByRole('heading', { name: 'No majority' }).waitFor()
  await checkLayout(page, 'the outage page')

  await control('start_nodes/1')
  await visitor.getByLabel('Password').waitFor()
  await running(2).waitFor()
  expectOutage()
})

test('a leader that has lost its majority still lets operators in', async () => {
  const { page } = s
  await s.api('POST', 'nodes/3/lead')
  await leader(3).waitFor()
  await control('kill/1')
  await page.getByText('Start the nodes that are down').waitFor()
  await page.reload()
  await page.getByRole('button', { name: 'Continue to this node’s diagnostics' }).click()
  await page.getByRole('tab', { name: 'Diagnostics' }).waitFor()
  await page.getByText('Start the nodes that are down').waitFor()
  expectOutage()
})
