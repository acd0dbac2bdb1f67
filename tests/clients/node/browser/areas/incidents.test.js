// On-call tasks in the web console: find a message, pause a queue, preview and undo a change, and run unattended.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'

import amqplib from 'amqplib'

import { MARKUP, PORTS, api, checkPage, messages, open, session } from '../console.js'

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
  for (const body of bodies) channel.sendToQueue(queue, Buffer.from(body), { persistent: true })
  await channel.waitForConfirms()
  return channel
}

test('task: find a message that a consumer holds', async (t) => {
  const body = `order 4711 ${MARKUP} ${'item '.repeat(40_000)}`
  const channel = await filled(t, 'orders', [body, 'order 4712'])
  await channel.prefetch(1)
  await new Promise((resolve) => channel.consume('orders', resolve, { consumerTag: 'worker-1' }))
  await open(ui.page, 'queues')
  await ui.page.getByRole('link', { name: 'Find messages' }).click()
  await ui.page.getByLabel('ID, header or text').fill(' 4711\t')
  await press('Search')
  await sees('1 match among 2 messages')
  await ui.page.locator('tbody tr', { hasText: /worker-1.*Unacknowledged/ }).waitFor()
  await checkPage(ui.page)
  await press('View')
  await ui.dialog.getByText(MARKUP).first().waitFor()
  const [file] = await Promise.all([ui.page.waitForEvent('download'), press('Download')])
  assert.ok(readFileSync(await file.path(), 'utf8') === body, 'the download has the whole body')
  await ui.page.keyboard.press('Escape')

  await ui.page.locator('tbody').getByRole('link', { name: 'orders' }).click()
  await ui.page.getByRole('tab', { name: 'Messages' }).waitFor()
  await ui.page.goBack()
  await sees('1 match among 2 messages')

  await ui.page.getByLabel('Selector').fill('region =')
  await press('Search')
  await sees('selector:')
  assert.equal(await ui.page.getByText('Searching…').count(), 0)
  assert.match(messages.splice(0).join(), /^[^,]*status of 400[^,]*$/)
})

test('a message shows its publisher’s headers, and a move counts what fits', async (t) => {
  const channel = await filled(t, 'returns', ['one', 'two'])
  await channel.assertQueue('returns.few', { maxLength: 1 })
  channel.sendToQueue('returns', Buffer.from('three'), { headers: { 'x-delivery-count': 7 } })
  await channel.waitForConfirms()
  await open(ui.page, 'queues/%2F/returns?tab=messages')
  await press('three')
  await ui.dialog.getByText('x-delivery-count').waitFor()
  await press('Publish again')
  await sees('Not copied: headers.x-delivery-count')
  await submit('Cancel')
  await ui.page.getByLabel('Select all on this page').check()
  await press('Move')
  await input('Destination queue').fill('returns.few')
  await sees('1 message to returns.few')
  await sees(/2 messages for returns.few skipped: .* would be full/)
  await submit('Cancel')
})

test('task: see why messages are parked, and redrive them', async (t) => {
  const channel = await filled(t, 'unused', [])
  await channel.assertQueue('statements', { deadLetterExchange: MARKUP })
  channel.sendToQueue('statements', Buffer.from('statement 17'), { persistent: true })
  await channel.waitForConfirms()
  channel.reject(await channel.get('statements'), false)
  await channel.checkQueue('statements')
  await open(ui.page, 'queues/%2F/statements')
  await ui.page.getByRole('tab', { name: 'Parked' }).click()
  await sees(`the dead-letter exchange '${MARKUP}' does not exist`)
  await checkPage(ui.page)
  await ui.page.getByLabel('Select all on this page').check()
  await press('Redrive')
  await submit('Redrive')
  await sees('No messages are parked')
  assert.equal(String((await channel.get('statements')).content), 'statement 17')
})

test('task: pause a queue and resume it', async (t) => {
  const channel = await filled(t, 'payments', ['one'])
  await open(ui.page, 'queues/%2F/payments')
  await press('Pause')
  await submit('Pause')
  await ui.page.locator('.page-title .badge', { hasText: 'Paused' }).waitFor()
  assert.equal(await channel.get('payments'), false)
  await checkPage(ui.page)
  await open(ui.page, 'flow?focus=queue:payments')
  await sees('Paused · 1 message')
  await open(ui.page, 'queues/%2F/payments?tab=messages&mode=poll')
  await press('Poll for messages')
  await sees('The queue is paused, so it delivers no messages.')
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

test('task: undo the deletion of a queue', async (t) => {
  const channel = await filled(t, 'refunds', ['one', 'two'])
  await open(ui.page, 'queues/%2F/refunds')
  await press('Delete queue')
  await sees('an administrator can restore the queue')
  await input('Type “refunds” to confirm').fill('refunds')
  await checkPage(ui.page)
  await submit('Delete')
  await ui.page.getByRole('link', { name: 'Trash' }).waitFor()
  await ui.page.getByRole('combobox', { name: 'Search' }).fill('refunds')
  await ui.page.getByRole('group', { name: 'Trash' }).getByRole('option').click()
  await ui.page.locator('tbody tr', { hasText: /refunds.*deleted.*2/ }).waitFor()
  await checkPage(ui.page)
  await press('Restore refunds')
  await checkPage(ui.page)
  await submit('Restore')
  await sees('Restored 2 messages to refunds')
  assert.equal((await channel.checkQueue('refunds')).messageCount, 2)

  await open(ui.page, 'queues/%2F/refunds')
  await press('Purge')
  await input('Delete permanently').check()
  await input('Type “refunds” to confirm').fill('refunds')
  await submit('Purge')
  await open(ui.page, 'queues/trash')
  await sees('cut off by a limit')
  assert.equal(await ui.page.locator('tbody tr', { hasText: 'refunds' }).count(), 0)
})

test('task: schedule backups', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'backups-'))
  t.after(() => rmSync(directory, { recursive: true }))
  await open(ui.page, 'cluster?tab=backups')
  await press('Set schedule')
  await input('Destination').fill(directory)
  await checkPage(ui.page)
  await submit('Save')
  await sees(`${directory}/isthmus-`)
  await checkPage(ui.page)
  assert.equal(readdirSync(directory).length, 1)
  await press('Disable scheduled backups')
  await submit('Disable')
  await sees('No backups are scheduled')
})

test('task: get alerts without Prometheus, and mute one', async (t) => {
  await filled(t, 'reports', ['one'])
  await api(ui.base, 'PUT', 'topics/%2F/operations', {})
  await api(ui.base, 'POST', 'topics/%2F/operations/subscriptions', { protocol: 'sqs', endpoint: 'reports' })
  await api(ui.base, 'PUT', 'queues/%2F/reports/pause')
  await open(ui.page, 'cluster?tab=alerts')
  await press('Set topic')
  await input('Topic').fill('operations')
  await checkPage(ui.page)
  await submit('Save')
  await press('Send test alert')
  await sees('Test alert published.')

  await open(ui.page, 'overview')
  await ui.page.getByRole('button', { name: /^Mute: .*reports/ }).click()
  await input('Reason').fill(MARKUP)
  await submit('Mute')
  await sees('muted until')
  await checkPage(ui.page)
  await open(ui.page, 'cluster?tab=alerts')
  await sees('queue_paused')
  await checkPage(ui.page)
  await press('Unmute queue_paused')
  await submit('Unmute')
  await sees('No muted findings')
})

test('task: see how the broker has drifted from a file', async (t) => {
  await filled(t, 'drifted', [])
  const policy = { pattern: '^drifted$', definition: { 'max-length': 10 } }
  await api(ui.base, 'PUT', 'policies/%2F/drifted', policy)
  const file = { policies: [{ ...policy, vhost: '/', name: 'drifted', definition: { 'max-length': 20 } }] }
  await open(ui.page, 'definitions')
  await ui.page.getByLabel('Definitions file').setInputFiles({ name: 'd.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify(file)) })
  await press('Preview import')
  await ui.dialog.getByText(/max-length.*10.*20/).waitFor()
  await submit('Cancel')
})
