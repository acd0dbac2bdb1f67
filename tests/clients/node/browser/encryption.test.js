// The Encryption page of an encrypted broker. areas/every-page.test.js shows that of a plain one.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, checkPage, session } from './console.js'

const s = session()
const row = (key) => s.page.getByRole('row').filter({ hasText: key.id.slice(0, 12) })
const thisNode = async () => (await s.api('GET', 'encryption')).nodes[0]

test('find the page, and rotate the data key', async () => {
  const { page, dialog } = s
  const [before] = (await thisNode()).keys
  await page.getByRole('combobox', { name: /search/i }).fill('encr')
  await page.getByRole('option', { name: 'Encryption' }).click()
  await row(before).getByText(before.master_key).waitFor()
  await page.getByRole('button', { name: 'Rotate data key' }).click()
  await dialog.getByRole('button', { name: 'Rotate', exact: true }).click()
  await row(before).waitFor({ state: 'detached' })
  const { keys } = await thisNode()
  assert.equal(keys.length, 1)
  await row(keys[0]).getByText('Active').waitFor()
})

test('the progress, errors and unreachable nodes of a cluster', async () => {
  const { page, dialog } = s
  const own = await thisNode()
  const nodes = [own,
    { ...own, name: 'b', state: 'encrypting', percent_done: 40, remaining_bytes: 3 << 20, plain_files: 2, plain_bytes: 3 << 20 },
    { name: 'c', state: 'unreachable', error: MARKUP }]
  await page.route('**/api/encryption', (route) => route.fulfill({ json: { nodes } }))
  await page.getByText('40% done, 3 MiB left').waitFor()
  await page.getByText(MARKUP).waitFor()
  await checkPage(page)

  await page.getByRole('button', { name: 'Rotate master key' }).click()
  await dialog.getByLabel('Nodes').selectOption(own.name)
  const sent = page.waitForRequest('**/rotate-master-key')
  await dialog.getByRole('button', { name: 'Rotate', exact: true }).click()
  assert.deepEqual((await sent).postDataJSON(), { node: own.name })
  await page.getByText('Rotated the master key.').waitFor()
})
