// On-call tasks in the web console: find a message, pause a queue, and see what a change would delete.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import amqplib from 'amqplib'

import { MARKUP, PORTS, checkPage, open, session } from '../console.js'

const ui = session()
const press = (name, within = ui.page) => within.getByRole('button', { name, exact: true }).first().click()
const input = (label) => ui.dialog.getByLabel(label, { exact: true })
const sees = (text) => ui.page.getByText(text).filter({ visible: true }).first().waitFor()

async function submit(name) {
  await press(name, ui.dialog)
  await ui.dialog.waitFor({ state: 'detached' })
}

/** A channel, and a durable queue with these bodies. */
async function filled(t, queue, bodies) {
  const connection = await amqplib.connect(`amqp://127.0.0.1:${PORTS.amqp}`)
  t.after(() => connection.close())
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue(queue)
  for (const body of bodies) channel.sendToQueue(queue, Buffer.from(body))
  await channel.waitForConfirms()
  return channel
}

test('task: find a message that a consumer holds', async (t) => {
  const channel = await filled(t, 'orders', [`order 4711 ${MARKUP}`, 'order 4712'])
  await channel.prefetch(1)
  await new Promise((resolve) => channel.consume('orders', resolve, { consumerTag: 'worker-1' }))
  await open(ui.page, 'queues')
  await ui.page.getByRole('link', { name: 'Find messages' }).click()
  await ui.page.getByLabel('ID, header or text').fill('4711')
  await press('Search')
  await sees('1 match among 2 messages')
  await ui.page.locator('tbody tr', { hasText: /worker-1.*Unacknowledged/ }).waitFor()
  await checkPage(ui.page)
  await press('View')
  await ui.dialog.getByText(MARKUP).first().waitFor()
  await ui.page.keyboard.press('Escape')
})

test('task: pause a queue and resume it', async (t) => {
  const channel = await filled(t, 'payments', ['one'])
  await open(ui.page, 'queues/%2F/payments')
  await press('Pause')
  await submit('Pause')
  await ui.page.locator('.page-title .badge', { hasText: 'Paused' }).waitFor()
  assert.equal(await channel.get('payments'), false)
  await checkPage(ui.page)
  await press('Resume')
  await submit('Resume')
  assert.equal(String((await channel.get('payments')).content), 'one')
})

test('a policy that deletes messages must be confirmed, and the audit log has its values', async (t) => {
  const channel = await filled(t, 'invoices', ['1', '2', '3', '4', '5'])
  await open(ui.page, 'policies')
  await press('Create policy')
  await input('Name').fill('short')
  await input('Pattern').fill('^invoices$')
  await input('Maximum length').fill('2')
  await sees('3 messages would be deleted')
  await press('Create policy', ui.dialog)
  await sees('again to confirm')
  await checkPage(ui.page)
  assert.equal((await channel.checkQueue('invoices')).messageCount, 5)
  await submit('Create policy')
  assert.equal((await channel.checkQueue('invoices')).messageCount, 2)

  await open(ui.page, 'audit-log')
  await ui.page.locator('tbody tr', { hasText: 'short' }).getByRole('button', { name: 'Details' }).click()
  await ui.dialog.getByText(/max-length.*2/).waitFor()
  await checkPage(ui.page)
})
