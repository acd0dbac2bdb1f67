// The pages Definitions and Audit log.

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'

import { MARKUP, PORTS, checkPage, messages, open, session } from '../console.js'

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

test('an import deletes what the file omits, after a preview', async () => {
  await s.api('PUT', 'queues/%2F/obsolete', { durable: true })
  await open(s.page, 'definitions')
  await s.page.getByLabel('Delete what the file omits').check()
  await upload(Buffer.from(JSON.stringify({ queues: [{ vhost: '/', nmae: 'grüße' }] })))
  await s.dialog.getByText('nothing was changed').waitFor()
  await s.dialog.getByRole('button', { name: 'Close' }).click()
  await upload(Buffer.from(JSON.stringify({ queues: [{ vhost: '/', name: 'grüße' }] })))
  await s.dialog.getByText('Queues · obsolete · /').waitFor()
  await checkPage(s.page)
  await s.dialog.getByRole('button', { name: 'Import and delete 1 object' }).click()
  await s.page.getByText('The broker matches the file. 1 object deleted.').waitFor()
  assert.deepEqual((await s.api('GET', 'queues')).map(({ name }) => name), ['grüße'])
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

test('a preview reports a new plain password', async () => {
  await s.api('PUT', 'users/billing', { password: 'first password', tags: [] })
  const { users } = await s.api('GET', 'definitions')
  const file = (password) => Buffer.from(JSON.stringify({
    users: users.map((user) => user.name === 'billing' ? { name: 'billing', password } : user) }))
  await open(s.page, 'definitions')
  await upload(file('first password'))
  await s.dialog.getByText('The broker matches the file.').waitFor()
  await s.dialog.getByRole('button', { name: 'Cancel' }).click()
  await upload(file('second password'))
  await s.dialog.getByRole('listitem').filter({ hasText: /billing.*password/ }).waitFor()
  assert.doesNotMatch(await s.dialog.textContent(), /matches the file|second password/)
  await s.dialog.getByRole('button', { name: 'Cancel' }).click()
})

const SECRET = 'planted-secret'

/** The dialog's text, with its command, and the values of the fields that show them. */
const visible = () => s.dialog.evaluate((dialog) => dialog.textContent +
  [...dialog.querySelectorAll('input:not([type=password]), textarea')].map(({ value }) => value).join(' '))

async function submitHidden(action) {
  assert.match(await s.dialog.locator('.command pre').textContent(), /\*{8}/)
  assert.ok(!(await visible()).includes(SECRET))
  await s.dialog.getByRole('button', { name: action, exact: true }).click()
  await s.dialog.waitFor({ state: 'hidden' })
}

test('the bridge form and its command hide secrets', async () => {
  const end = (name) => s.dialog.getByRole('group', { name, exact: true })
  await open(s.page, 'bridges')
  await s.page.getByRole('button', { name: 'Create bridge' }).last().click()
  await s.dialog.getByLabel('Name', { exact: true }).fill('hidden')
  await end('Source').getByLabel('Type').selectOption('AMQP 0-9-1 broker')
  await end('Source').getByRole('textbox', { name: 'URI', exact: true }).fill(`amqp://shop@127.0.0.1:${PORTS.aws}`)
  await end('Source').getByLabel('Password', { exact: true }).fill(`${SECRET}/1`)
  await end('Source').getByRole('textbox', { name: 'Queue', exact: true }).fill('in')
  await end('Destination').getByLabel('Type').selectOption('Amazon SQS')
  await end('Destination').getByLabel('Queue URL').fill(`http://127.0.0.1:${PORTS.aws}/000000000000/out`)
  await end('Destination').getByLabel('Region').fill('us-east-1')
  await end('Destination').getByLabel('Access key ID').fill('test')
  await end('Destination').getByLabel('Secret access key').fill(SECRET)
  await submitHidden('Create bridge')

  await s.page.getByRole('button', { name: 'Edit', exact: true }).click()
  await end('Source').getByRole('textbox', { name: 'Queue', exact: true }).fill('other')
  await submitHidden('Save')
  const { value } = await s.api('GET', 'parameters/shovel/%2F/hidden')
  assert.deepEqual([value['src-queue'], value['src-uri'], value['dest-aws-secret-access-key']],
    ['other', [`amqp://shop:${SECRET}%2F1@127.0.0.1:${PORTS.aws}`], SECRET])
})

test('the bridge form keeps the headers and the client secret of an HTTP API', async () => {
  const end = (name) => s.dialog.getByRole('group', { name, exact: true })
  const [url, headers] = [`http://127.0.0.1:${PORTS.aws}`, { 'X-Key': 'k', Accept: 'text/plain' }]
  await open(s.page, 'bridges')
  await s.page.getByRole('button', { name: 'Create bridge' }).last().click()
  await s.dialog.getByLabel('Name', { exact: true }).fill('partner')
  await end('Source').getByRole('combobox', { name: 'Queue', exact: true }).fill('for-partner')
  await end('Destination').getByLabel('Type').selectOption('HTTP API')
  const fields = { URL: url, Headers: JSON.stringify(headers), 'OAuth 2.0 token URL': `${url}/token`,
    'Client ID': 'shop', 'Client secret': SECRET }
  for (const [label, text] of Object.entries(fields)) await end('Destination').getByLabel(label, { exact: true }).fill(text)
  await submitHidden('Create bridge')

  await s.page.getByRole('button', { name: 'Edit', exact: true }).click()
  await end('Destination').getByLabel('Method').fill('PUT')
  await submitHidden('Save')
  const { value } = await s.api('GET', 'parameters/shovel/%2F/partner')
  assert.deepEqual([value['dest-method'], value['dest-headers'], value['dest-oauth-client-secret']], ['PUT', headers, SECRET])

  await s.page.getByRole('button', { name: 'Edit', exact: true }).click()
  await end('Destination').getByLabel('URL', { exact: true }).fill(`http://127.0.0.1:${PORTS.http}`)
  const refused = s.page.waitForResponse((response) => response.request().method() === 'PUT')
  await s.dialog.getByRole('button', { name: 'Save', exact: true }).click()
  assert.equal((await refused).status(), 400, 'stored secrets are not sent to another server')
  await s.dialog.getByRole('button', { name: 'Cancel', exact: true }).click()
  assert.match(messages.pop(), /status of 400/)
})

test('the upstream form hides its password, and an export has it only on request', async () => {
  const [path, uri] = ['parameters/federation-upstream/%2F/hidden', `amqp://shop:${SECRET}@127.0.0.1:${PORTS.aws}`]
  await s.api('PUT', path, { value: { uri } })
  await open(s.page, 'federation-upstreams')
  await s.page.getByRole('button', { name: /^Edit/ }).click()
  await s.dialog.getByLabel('URIs').waitFor()
  await submitHidden('Save')
  assert.equal((await s.api('GET', path)).value.uri, uri)

  await open(s.page, 'definitions')
  for (const isAsked of [false, true]) {
    await s.page.getByLabel('Include the passwords and keys').setChecked(isAsked)
    const download = s.page.waitForEvent('download')
    await s.page.getByRole('button', { name: 'Export definitions' }).click()
    assert.equal((await readFile(await (await download).path(), 'utf8')).includes(SECRET), isAsked)
  }
})
