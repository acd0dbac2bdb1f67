// The pages Definitions and Audit log.

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'

import { MARKUP, checkPage, open, session } from '../console.js'

const s = session()

async function upload(buffer) {
  await s.page.getByLabel('Definitions file').setInputFiles({ name: 'd.json', mimeType: 'application/json', buffer })
  await s.page.getByRole('button', { name: 'Preview import' }).click()
}

test('a file from PowerShell is previewed and imported, and what was skipped is named', async () => {
  const queues = [{ vhost: '/', name: 'grüße' }, { vhost: '/', name: MARKUP, arguments: { 'x-max-length': -1 } }]
  await open(s.page, 'definitions')
  await upload(Buffer.from('[1]'))
  await s.page.getByText('Cannot import d.json: it must contain a JSON object').waitFor()
  await upload(Buffer.from(`\ufeff${JSON.stringify({ queues })}`, 'utf16le'))
  await s.dialog.getByText('Queues', { exact: true }).waitFor()
  await s.dialog.getByRole('button', { name: 'Import' }).click()
  await s.page.getByText('1 definition skipped.').waitFor()
  await s.page.getByRole('cell', { name: MARKUP }).first().waitFor()
  await checkPage(s.page)

  const download = s.page.waitForEvent('download')
  await s.page.getByRole('button', { name: 'Export definitions' }).click()
  const exported = JSON.parse(await readFile(await (await download).path(), 'utf8'))
  assert.deepEqual(exported.queues.map(({ name }) => name), ['grüße'])
})

test('the audit log is filtered, and restores a deleted exchange', async () => {
  await s.api('PUT', 'exchanges/%2F/events', { type: 'topic', durable: true })
  await s.api('DELETE', 'exchanges/%2F/events')
  await open(s.page, 'audit-log')
  const rows = s.page.locator('tbody tr')
  await s.page.getByLabel('Filter changes').fill('EVENTS')
  await rows.filter({ hasText: 'grüße' }).waitFor({ state: 'detached' })
  assert.equal(await rows.count(), 2)
  await s.page.getByRole('button', { name: 'Restorable' }).click()
  await rows.filter({ hasText: 'Created' }).waitFor({ state: 'detached' })
  await s.page.getByRole('button', { name: 'Restore exchange events' }).click()
  await checkPage(s.page)
  await s.dialog.getByRole('button', { name: 'Restore' }).click()
  await s.page.getByText('Restored.', { exact: true }).waitFor()
  assert.equal((await s.api('GET', 'exchanges/%2F/events')).type, 'topic')
})

test('a change of the log level is audited, and a support bundle is downloaded', async () => {
  await open(s.page, 'cluster')
  await s.page.getByRole('tab', { name: 'Diagnostics' }).click()
  await s.page.getByRole('button', { name: 'Change log level' }).click()
  await s.dialog.getByRole('button', { name: 'Save' }).click()
  await s.page.getByRole('button', { name: 'Reset the log level' }).click()
  await s.dialog.getByRole('button', { name: 'Reset' }).click()
  await s.page.getByText('Log level reset.').waitFor()
  const download = s.page.waitForEvent('download')
  await s.page.getByRole('button', { name: 'Download support bundle' }).click()
  assert.deepEqual(JSON.parse(await readFile(await (await download).path(), 'utf8')).missing, {})
  await checkPage(s.page)
  await open(s.page, 'audit-log')
  await s.page.getByText('debug for 10m').waitFor()
  await s.page.getByText('Entries are kept for 90').waitFor()
})
