// The console destroys no more than it has said, "create" replaces nothing, and old forms overwrite nothing.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import amqplib from 'amqplib'

import { PORTS, checkPage, messages, open, session } from '../console.js'

const ui = session()
const button = (name, within = ui.page) => within.getByRole('button', { name, exact: true }).first()
const press = (name, within) => button(name, within).click()
const input = (label) => ui.dialog.getByLabel(label, { exact: true })
const says = (text) => ui.dialog.getByText(text).first().waitFor()
const count = async (queue) => (await ui.api('GET', `queues/%2F/${queue}`)).messages_ready

async function submit(name) {
  await press(name, ui.dialog)
  await ui.dialog.waitFor({ state: 'detached' })
}

/** Submits a dialog that the broker must refuse, and closes it. */
async function refused(name, text) {
  await press(name, ui.dialog)
  await says(text)
  assert.match(messages.splice(0).join(), /status of 4(00|04|12)/)
  await submit('Cancel')
}

async function publish(queue, number, bytes = 1) {
  const connection = await amqplib.connect(`amqp://127.0.0.1:${PORTS.amqp}`)
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue(queue)
  for (let n = 0; n < number; n += 1) channel.sendToQueue(queue, Buffer.alloc(bytes), { persistent: true })
  await channel.waitForConfirms()
  await connection.close()
}

async function draftPolicy(queue, label, value) {
  await open(ui.page, 'policies')
  await press('Create policy')
  await input('Name').fill(queue)
  await input('Pattern').fill(`^${queue}$`)
  await input(label).fill(value)
}

test('a size limit names the true number of messages', async () => {
  await publish('sizes', 100, 100)
  await publish('sizes', 10, 10_000)
  await draftPolicy('sizes', 'Maximum size', '100000')
  await ui.dialog.getByLabel('Unit of maximum size').first().selectOption({ index: 0 })
  await press('Create policy', ui.dialog)
  await says('This deletes 100 messages. Select')
  await submit('Create policy')
  assert.equal(await count('sizes'), 10)
})

test('a loss that has grown is confirmed again', async () => {
  await publish('growing', 200)
  await draftPolicy('growing', 'Maximum length', '190')
  await press('Create policy', ui.dialog)
  await says('This deletes 10 messages. Select')
  await publish('growing', 100)
  await press('Create policy', ui.dialog)
  await says('The loss has grown. This deletes 110 messages.')
  await checkPage(ui.page)
  assert.equal(await count('growing'), 300)
  await publish('growing', 5)
  await ui.dialog.getByLabel('Also delete the messages that arrive').check()
  await submit('Create policy')
  assert.equal(await count('growing'), 190)
})

test('a double click or a held key confirms nothing', async () => {
  await publish('twice', 300)
  await draftPolicy('twice', 'Maximum length', '10')
  const create = button('Create policy', ui.dialog)
  await create.dblclick({ delay: 100 })
  await says('This deletes 290 messages. Select')
  // The second click of a slow double click, once the button is enabled again.
  await create.hover()
  await create.and(ui.page.locator(':enabled')).waitFor()
  await ui.page.mouse.down({ clickCount: 2 })
  await ui.page.mouse.up({ clickCount: 2 })
  await button('Cancel', ui.dialog).evaluate((node) => node.closest('dialog').querySelector('summary').focus())
  await ui.page.keyboard.down('Enter')
  await input('Name').focus()
  await ui.page.keyboard.down('Enter')
  await ui.page.keyboard.up('Enter')
  assert.ok(await create.isEnabled())
  await submit('Cancel')
  assert.equal(await count('twice'), 300)
})

test('deleting a dead-letter target names its source', async () => {
  await ui.api('PUT', 'queues/%2F/failed', { durable: true })
  await ui.api('PUT', 'exchanges/%2F/failures', { type: 'fanout' })
  await ui.api('POST', 'bindings/%2F/e/failures/q/failed', {})
  await ui.api('PUT', 'queues/%2F/work', { durable: true, arguments: { 'x-dead-letter-exchange': 'failures' } })
  await open(ui.page, 'exchanges/%2F/failures')
  await press('Delete')
  await ui.dialog.getByLabel('to confirm').fill('failures')
  await press('Delete', ui.dialog)
  await says('stops dead-lettering in 1 queue (work)')
  await submit('Cancel')
  await open(ui.page, 'queues/%2F/failed')
  await press('Delete queue')
  await says('The dead letters of work will no longer reach failed')
  await ui.dialog.getByLabel('to confirm').fill('failed')
  await submit('Delete')
})

test('creating a bridge replaces none, and an edit keeps the changes of others', async () => {
  const [path, value] = ['parameters/shovel/%2F/feed', { 'src-queue': 'feed', 'dest-queue': 'archive' }]
  await ui.api('PUT', path, { value })
  await open(ui.page, 'bridges')
  await press('Create bridge')
  await input('Name').fill('feed')
  await ui.dialog.getByRole('combobox', { name: 'Queue' }).first().fill('other')
  await ui.dialog.getByRole('combobox', { name: 'Queue' }).last().fill('elsewhere')
  await refused('Create bridge', 'already exists')
  assert.deepEqual((await ui.api('GET', path)).value, value)

  await open(ui.page, 'bridges/%2F/feed')
  await press('Edit')
  await ui.dialog.getByRole('combobox', { name: 'Queue' }).last().fill('elsewhere')
  await ui.api('PUT', path, { value: { ...value, 'src-prefetch-count': 7 } })
  await submit('Save')
  const saved = (await ui.api('GET', path)).value
  assert.deepEqual([saved['dest-queue'], saved['src-prefetch-count']], ['elsewhere', 7])
})

test('a table schema and a push application are not created twice', async () => {
  const columns = [{ Name: 'id', Type: 'bigint' }]
  await ui.api('PUT', 'table-schemas/%2F/shop.orders', columns)
  await open(ui.page, 'delivery-streams?tab=schemas')
  await press('Add schema')
  await input('Name').fill('shop.orders')
  await input('Columns').fill('[{"Name": "other", "Type": "string"}]')
  await refused('Save', 'already exists')
  assert.deepEqual((await ui.api('GET', 'table-schemas/%2F/shop.orders')).columns, columns)

  const path = 'sns/%2F/applications/ADM/shop'
  await ui.api('PUT', path, { attributes: { PlatformPrincipal: 'client', PlatformCredential: 'secret', Enabled: false } })
  await open(ui.page, 'mobile')
  await press('Create application')
  await input('Name').fill('shop')
  await input('Platform').selectOption('ADM')
  await input('Client ID').fill('other')
  await input('Client secret').fill('other')
  await refused('Create application', 'already exists')
  assert.equal((await ui.api('GET', path)).attributes.Enabled, 'false')
})

test('an existing exchange or subscription is not reported as created', async () => {
  await ui.api('PUT', 'exchanges/%2F/events', { type: 'direct', durable: true })
  await open(ui.page, 'exchanges')
  await press('Create exchange')
  await input('Name').fill('events')
  await refused('Create exchange', 'already exists')

  await ui.api('PUT', 'queues/%2F/inbox', { durable: true })
  await ui.api('PUT', 'topics/%2F/news', {})
  await ui.api('POST', 'topics/%2F/news/subscriptions',
    { protocol: 'sqs', endpoint: 'inbox', attributes: { FilterPolicy: '{"region": ["eu"]}' } })
  await open(ui.page, 'topics/%2F/news')
  await press('Create subscription')
  await input('Queue').fill('inbox')
  await refused('Create subscription', 'already exists')
})

test('a new password brings back neither tags nor a deleted user', async () => {
  await ui.api('PUT', 'users/billing', { password: 'secret', tags: ['administrator'] })
  await open(ui.page, 'users/billing')
  await press('Change password')
  await input('Password').waitFor()
  await ui.api('PUT', 'users/billing/tags', { tags: [] })
  await submit('Change password')
  assert.deepEqual((await ui.api('GET', 'users/billing')).tags, [])
  await press('Change password')
  await input('Password').waitFor()
  await ui.api('DELETE', 'users/billing')
  await refused('Change password', 'no longer exists')
  await open(ui.page, 'users')
  messages.splice(0)
  assert.deepEqual((await ui.api('GET', 'users')).map((user) => user.name), ['guest'])
})

test('editing a policy keeps the changes of others, and fails once it is deleted', async () => {
  const [path, policy] = ['policies/%2F/limits', { pattern: '^none$', 'apply-to': 'queues' }]
  await ui.api('PUT', path, { ...policy, definition: { 'max-length': 10, expires: 60_000 } })
  await open(ui.page, 'policies')
  await press('Edit limits')
  await input('Maximum length').fill('20')
  await ui.api('PUT', path, { ...policy, priority: 3, definition: { 'max-length': 10, overflow: 'reject-publish' } })
  await submit('Save')
  const { priority, definition } = await ui.api('GET', path)
  assert.deepEqual([priority, definition], [3, { 'max-length': 20, overflow: 'reject-publish' }])
  await press('Edit limits')
  await ui.api('DELETE', path)
  await refused('Save', 'no longer exists')
})
