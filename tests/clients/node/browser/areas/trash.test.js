// What the console deletes or cuts off is counted first, and can be restored from the trash.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'

import mqtt from 'mqtt'

import { PORTS, checkPage, open, session } from '../console.js'

const ui = session()
const api = (method, path, body) => ui.api(method, path, body)
const press = (name, within = ui.page) => within.getByRole('button', { name, exact: true }).first().click()
const sees = (text) => ui.page.getByText(text).filter({ visible: true }).first().waitFor()
const held = async (kind, name, vhost = '%2F') => (await api('GET', `trash-preview/${vhost}?kind=${kind}&name=${name}`)).messages

/** The shortest retention period is a minute, so these messages age during the other tests. */
let agedAt = 0

async function submit(name) {
  await press(name, ui.dialog)
  await ui.dialog.waitFor({ state: 'detached' })
}

async function publish(count, exchange, key, { vhost = '%2F', headers = {} } = {}) {
  const message = { routing_key: key, payload: 'order', payload_encoding: 'string', properties: { delivery_mode: 2, headers } }
  for (let sent = 0; sent < count; sent++) await api('POST', `exchanges/${vhost}/${exchange}/publish`, message)
}

async function restore(name, row) {
  await open(ui.page, 'queues/trash')
  await ui.page.locator('tbody tr', { hasText: row }).waitFor()
  await checkPage(ui.page)
  await press(`Restore ${name}`)
  await checkPage(ui.page)
  await submit('Restore')
}

test('deleting a delayed exchange warns of its messages, and can be undone', async () => {
  await api('PUT', 'queues/%2F/backlog', { durable: true })
  await publish(3, 'amq.default', 'backlog')
  agedAt = Date.now() + 61_000

  await api('PUT', 'exchanges/%2F/later', { type: 'x-delayed-message', durable: true, arguments: { 'x-delayed-type': 'direct' } })
  await api('POST', 'bindings/%2F/e/later/q/backlog', { routing_key: 'key' })
  await publish(1, 'later', 'key', { headers: { 'x-delay': 3_600_000 } })
  await open(ui.page, 'exchanges/%2F/later')
  await press('Delete')
  await sees('1 delayed message will be deleted.')
  await sees('can restore it with its messages from the trash')
  await checkPage(ui.page)
  await ui.dialog.getByLabel('to confirm').fill('later')
  await submit('Delete')
  await restore('later', /later.*exchange, deleted.*1/)
  await sees('Restored 1 message.')
  assert.equal(await held('exchange', 'later'), 1)
})

test('a deleted stream is restored', async () => {
  await api('PUT', 'queues/%2F/events', { durable: true, arguments: { 'x-queue-type': 'stream' } })
  await publish(2, 'amq.default', 'events')
  await open(ui.page, 'streams/%2F/events')
  await press('Delete stream')
  await ui.dialog.getByLabel('to confirm').fill('events')
  await submit('Delete')
  await restore('events', /events.*stream, deleted.*2/)
  assert.equal(await held('stream', 'events'), 2)
})

test('a deleted virtual host is restored', async () => {
  await api('PUT', 'vhosts/shop', {})
  await api('PUT', 'queues/shop/invoices', { durable: true })
  await publish(2, 'amq.default', 'invoices', { vhost: 'shop' })
  await open(ui.page, 'vhosts/shop')
  await press('Delete')
  await sees('can restore it with its messages from the trash')
  await ui.dialog.getByLabel('to confirm').fill('shop')
  await submit('Delete')
  await restore('shop', /shop.*virtual host, deleted.*2/)
  assert.equal(await held('queue', 'invoices', 'shop'), 2)
})

test('retained messages are deleted only with their own confirmation', async () => {
  await api('PUT', 'vhosts/plant', {})
  const device = await mqtt.connectAsync(`mqtt://127.0.0.1:${PORTS.mqtt}`, { username: 'plant:guest', password: 'guest' })
  await device.publishAsync('status', 'on', { qos: 1, retain: true })
  await device.endAsync()
  await open(ui.page, 'vhosts/plant')
  await press('Delete')
  await ui.dialog.getByLabel('to confirm').fill('plant')
  await press('Delete', ui.dialog)
  assert.equal((await api('GET', 'vhosts/plant')).name, 'plant')
  await ui.dialog.getByLabel('Delete 1 retained message permanently').check()
  await submit('Delete')
  assert.ok(!(await api('GET', 'vhosts')).some(({ name }) => name === 'plant'))
})

test('a retention below the age of messages counts them, and puts them into the trash', async () => {
  await setTimeout(agedAt - Date.now())
  await publish(1, 'amq.default', 'backlog')
  await open(ui.page, 'queues/%2F/backlog')
  await press('Edit')
  await ui.dialog.getByLabel('Message retention period', { exact: true }).fill('1')
  await ui.dialog.getByLabel('Unit of message retention period').selectOption({ label: 'minutes' })
  await press('Save', ui.dialog)
  await sees('This deletes 3 messages.')
  assert.equal(await held('queue', 'backlog'), 4)
  await submit('Save')
  await restore('backlog', /backlog.*queue, cut off by a limit.*3/)
  await sees('Restored 3 messages to backlog')
})
