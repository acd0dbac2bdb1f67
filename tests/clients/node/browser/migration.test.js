// Manual moves on the Migration page. At the old broker, the queue MARKUP has 7 messages, and `invoices` has a consumer.
// `undeclared` exists only there.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, checkPage, messages, open, session } from './console.js'

const s = session()
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), s.page.locator('tbody tr'))

test('task: moves are previewed, started, finished by force, and rolled back', async () => {
  const { page, dialog } = s
  const [from, management] = [[process.env.ISTHMUS_TEST_OLD_BROKER], process.env.ISTHMUS_TEST_OLD_MANAGEMENT]
  await s.api('POST', 'rehearsals/%2F', { from, management, password: 'guest', names: [MARKUP], seconds: 1 })
  await open(page, 'migration')
  await press('Move from an old broker')
  await dialog.getByLabel('URI', { exact: true }).fill(process.env.ISTHMUS_TEST_OLD_BROKER)
  await dialog.getByLabel('Password', { exact: true }).fill('guest')
  await dialog.getByLabel('Management URL', { exact: true }).fill(process.env.ISTHMUS_TEST_OLD_MANAGEMENT)
  await dialog.getByRole('radio', { name: 'Everything' }).check()
  await press('Preview')
  await row('invoices', 'Ready').waitFor()
  assert.doesNotMatch(await row('undeclared', 'create the queue').textContent(), /--|migrate apply/)
  await dialog.getByRole('radio', { name: 'Selected names' }).check()
  await dialog.getByLabel('Names', { exact: true }).fill(`${MARKUP}\ninvoices\nmissing`)
  assert.match(await dialog.locator('pre').textContent(), /"password":"PASSWORD"/)
  await press('Preview')
  await row(MARKUP, /Ready\s*7/).waitFor()
  assert.deepEqual(await s.api('GET', 'migrations'), [])
  await press('Create moves')
  await page.getByText('Started 2 of 3 moves').waitFor()
  await row('missing', 'the old broker has no such queue').waitFor()
  await press('Close')
  await row(MARKUP, 'Forwarding', '7 of 7', 'Match').waitFor()
  await press('Check now')
  await page.getByText(/Clients: 'Pika.* is connected as guest/).first().waitFor()
  await row(MARKUP, 'Not observed', 'only the default exchange').waitFor()
  await checkPage(page)
  await press('Finish all')
  await dialog.getByText('is still needed').waitFor()
  await press('Cancel')

  await press('Finish invoices')
  await press('Finish')
  await dialog.getByText('still uses the old broker').waitFor()
  assert.match(messages.pop(), /status of 400/)
  await press('Force finish')
  await row('invoices').waitFor({ state: 'detached' })

  await page.getByRole('link', { name: MARKUP }).click()
  await row('To this broker', /(7[0-9a-f]{16})\1/).waitFor()
  await press('Roll back')
  await press('Roll back')
  await row('Back to the old broker').waitFor()
  await page.getByRole('button', { name: 'Resume' }).waitFor()
  assert.deepEqual((await s.api('GET', 'migrations')).map((move) => move.name), [MARKUP])
})
