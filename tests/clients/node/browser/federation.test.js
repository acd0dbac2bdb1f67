// The Federation page of the member east. West is running; south is down, and 7 messages are waiting for it.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, checkPage, open, session } from './console.js'

const s = session()
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const row = (...texts) => texts.reduce((rows, hasText) => rows.filter({ hasText }), s.page.locator('tbody tr'))

test('the diagram shows a broken member, and leads to its links', async () => {
  const { page } = s
  await open(page, 'federation')
  const picture = page.getByRole('group', { name: 'This broker and its peers' })
  await picture.getByText('Disconnected · backlog 7').waitFor()
  await row('south', 'Retrying', /refused/i).waitFor()
  await row('west', 'Running').waitFor()
  await checkPage(page)
  await picture.getByRole('link', { name: 'south' }).click()
  await press('Restart the link of exchange amq.topic from south')
  await page.getByText('Restart requested.').waitFor()
  assert.equal(await row().count(), 1)
  await open(page, 'audit-log')
  await row('Restarted', 'Federation link').waitFor()
})

test('an imported upstream is resumed and edited, and a policy selects it through a set', async () => {
  const { page, dialog } = s
  const value = { uri: process.env.ISTHMUS_TEST_UPSTREAM, 'ack-mode': 'on-confirm' }
  const definitions = { queues: [{ vhost: '/', name: 'orders', durable: true }],
    parameters: [{ vhost: '/', component: 'federation-upstream', name: MARKUP, value }] }
  await open(page, 'definitions')
  await page.getByLabel('Definitions file').setInputFiles(
    { name: 'd.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify(definitions)) })
  await press('Preview import')
  await press('Import')
  await page.getByText('1 upstream imported and paused.').waitFor()

  await open(page, 'federation-upstreams')
  await press(`Resume ${MARKUP}`)
  await press('Resume')
  await row(MARKUP, 'No links').waitFor()
  await press(`Edit ${MARKUP}`)
  await dialog.getByText('Link settings').click()
  await dialog.getByLabel('Prefetch count').fill('50')
  await press('Save')
  await page.getByText('Upstream saved.').waitFor()
  const { parameters } = await s.api('GET', 'definitions?secrets=true')
  assert.deepEqual(parameters.map((one) => one.value), [{ ...value, 'prefetch-count': 50 }])

  await page.getByRole('tab', { name: 'Upstream sets' }).click()
  await press('Create upstream set')
  await dialog.getByLabel('Name', { exact: true }).fill('sites')
  await checkPage(page)
  await press('Create upstream set')
  await row('sites', MARKUP).waitFor()

  await open(page, 'policies')
  await press('Create policy')
  await dialog.getByLabel('Name', { exact: true }).fill('federate')
  await dialog.getByLabel('Pattern', { exact: true }).fill('^orders$')
  await dialog.getByText('Federation', { exact: true }).click()
  await dialog.getByLabel('Federation upstream set').fill('sites')
  await press('Create policy')
  await page.getByText('Policy saved.').waitFor()
  await open(page, 'queues/%2F/orders')
  await row(MARKUP, 'Running', 'No local demand').waitFor()

  await open(page, 'federation?tab=upstreams')
  await press(`Delete ${MARKUP}`)
  await press('Delete')
  await page.getByText('No upstreams yet').waitFor()
  assert.equal(await page.locator('img').count(), 0)
})

test('task: link an exchange to an upstream', async () => {
  const { page, dialog } = s
  await s.api('PUT', 'exchanges/%2F/events', { type: 'topic', durable: true })
  await press('Create upstream')
  await dialog.getByLabel('Name', { exact: true }).fill('origin')
  await dialog.getByLabel('URIs').fill(process.env.ISTHMUS_TEST_UPSTREAM)
  await press('Create upstream')
  await dialog.waitFor({ state: 'detached' })
  await open(page, 'policies')
  await press('Create policy')
  await dialog.getByLabel('Name', { exact: true }).fill('events')
  await dialog.getByLabel('Pattern', { exact: true }).fill('^events$')
  await dialog.getByLabel('Apply to').selectOption('exchanges')
  const upstream = dialog.getByLabel('Federation upstream', { exact: true })
  if (!await upstream.isVisible()) await dialog.getByText('Federation', { exact: true }).click()
  await upstream.fill('origin')
  await press('Create policy')
  await dialog.waitFor({ state: 'detached' })
  await open(page, 'exchanges/%2F/events')
  await row('origin', 'Running').waitFor()
})
