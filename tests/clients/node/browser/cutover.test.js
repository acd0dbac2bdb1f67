// The migration of a whole broker. Only the old broker has the queue MARKUP, with 7 messages.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'

import amqplib from 'amqplib'

import { MARKUP, checkPage, open, session } from './console.js'

const { ISTHMUS_TEST_OLD_BROKER: from, ISTHMUS_TEST_OLD_MANAGEMENT: management } = process.env
const s = session()
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const waitForState = (label) => s.page.locator('main .badge', { hasText: label }).waitFor()

/** Opens a dialog, waits for its check, and confirms it. */
async function switchBrokers(action, state) {
  // The old broker may still list a connection that has just closed.
  while (!(await s.api('POST', 'migration/check', {})).ready) await setTimeout(100)
  await press(action)
  await s.dialog.getByText('Ready', { exact: true }).waitFor()
  await press(action)
  await s.dialog.waitFor({ state: 'detached' })
  await waitForState(state)
}

test('task: a migration is started, refused, cut over, rolled back and finished', async (t) => {
  const { page, dialog } = s
  await open(page, 'migration')
  await press('Migrate a whole broker')
  await dialog.getByLabel('URI', { exact: true }).fill(from)
  await dialog.getByLabel('Password', { exact: true }).fill('guest')
  await dialog.getByLabel('Management URL', { exact: true }).fill(management)
  await press('Preview')
  await dialog.getByText('has 1 queue in 1 virtual host').waitFor()
  assert.equal(await s.api('GET', 'migration'), null)
  await press('Start migration')
  await waitForState('Old broker in charge')

  const direct = await amqplib.connect(from.replace('@', ':guest@'))
  t.after(() => direct.close().catch(() => {}))
  await press('Cut over')
  await dialog.getByText('Clients connect to the old broker directly').waitFor()
  await dialog.locator('tbody tr', { hasText: MARKUP }).waitFor()
  await press('Cut over')
  await dialog.getByText('The cutover was refused, and no client was disconnected').waitFor()
  assert.doesNotMatch(await dialog.locator('[aria-live]').first().textContent(), /--[a-z]|isthmus migrate/)
  await checkPage(page)
  await press('Cancel')
  await direct.close()

  await switchBrokers('Cut over', 'This broker in charge')
  await checkPage(page)
  await switchBrokers('Roll back', 'Old broker in charge')
  await switchBrokers('Cut over', 'This broker in charge')
  await press('Finish migration')
  await press('Finish')
  await waitForState('Finished')
})
