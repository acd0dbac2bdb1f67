// The pages of streams, Kinesis and Firehose. The tests follow on each other.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'

import amqplib from 'amqplib'

import { checkPage, open, session } from '../console.js'

const s = session()
const press = (name, scope = s.page) => scope.getByRole('button', { name, exact: true }).click()
const type = (label, text) => s.dialog.getByLabel(label, { exact: true }).fill(text)
const see = (text) => s.page.getByText(text).filter({ visible: true }).first().waitFor()

async function submit(action) {
  await press(action, s.dialog)
  await s.dialog.waitFor({ state: 'detached' })
}

test('task: create a stream with retention, and publish to it', async () => {
  await open(s.page, 'streams')
  await see('No streams yet')
  await press('Create stream')
  await type('Name', 'events')
  await type('Maximum age', '7')
  await type('Maximum size', '2')
  await checkPage(s.page)
  await submit('Create stream')
  await see('7 d or 2 GiB')
  assert.deepEqual((await s.api('GET', 'queues/%2F/events')).arguments,
    { 'x-queue-type': 'stream', 'x-max-age': '7D', 'x-max-length-bytes': 2 ** 31 })
  await s.page.getByRole('tab', { name: 'Messages' }).click()
  await see('The stream is empty')
  await press('Publish message')
  await type('Body', 'event 0')
  await submit('Publish')
  await see('event 0')
})

test('task: browse by offset and time, then replay from an offset', async (t) => {
  const connection = await amqplib.connect(process.env.ISTHMUS_TEST_URL)
  t.after(() => connection.close())
  const channel = await connection.createConfirmChannel()
  for (let n = 1; n < 120; n += 1) channel.sendToQueue('events', Buffer.from(`event ${n}`))
  await channel.waitForConfirms()
  // Links to a queue lead to the stream.
  await open(s.page, 'queues/%2F/events/messages')
  await see('Offsets 100–119')
  await press('Older')
  await see('Offsets 80–99 · 20 newer')
  await s.page.getByLabel('Offset', { exact: true }).fill('117')
  await press('Show messages')
  await see('Offsets 117–119')
  await press('event 118')
  await see('Message at offset 118')
  await press('Close')
  await s.page.getByLabel('Start at').selectOption('time')
  await press('Show messages')
  await see('Offsets 0–19')
  await checkPage(s.page)

  await channel.prefetch(1)
  const replayed = once(channel, 'replayed')
  await channel.consume('events', (message) => channel.emit('replayed', String(message.content)),
    { arguments: { 'x-stream-consumer-name': 'billing' } })
  await s.page.getByRole('tab', { name: 'Stored offsets' }).click()
  await press('Reset billing')
  await s.dialog.getByLabel('Continue at').selectOption('offset')
  await type('Offset', '100')
  await submit('Reset offset')
  assert.deepEqual(await replayed, ['event 100'])
  await s.page.getByRole('tab', { name: 'Consumers' }).click()
  await s.page.locator('tbody tr', { hasText: 'billing' }).getByText('19', { exact: true }).waitFor()
})

test('task: limit streams with a policy', async () => {
  await open(s.page, 'policies')
  await s.page.getByRole('button', { name: 'Create policy' }).first().click()
  await type('Name', 'short')
  await type('Pattern', '^events$')
  await s.dialog.getByLabel('Apply to').selectOption('streams')
  assert.equal(await s.dialog.getByLabel('Message TTL', { exact: true }).count(), 0)
  await type('Maximum age', '0.5')
  await submit('Create policy')
  await see('Maximum age: 12 h')
  assert.equal((await s.api('GET', 'streams/%2F/events')).max_age_seconds, 43_200)
})

test('task: create and delete a super stream, and delete a stream', async () => {
  await open(s.page, 'streams')
  await press('Create stream')
  await s.dialog.getByRole('radio', { name: 'Super stream' }).check()
  await type('Name', 'orders')
  await type('Binding keys', 'eu, us')
  await submit('Create stream')
  await see('orders-us')
  await press('Delete data stream')
  await type('Type “orders” to confirm', 'orders')
  await submit('Delete')
  await see('No data streams yet')
  await open(s.page, 'streams/%2F/events')
  await press('Delete stream')
  await see('120 messages')
  await type('Type “events” to confirm', 'events')
  await submit('Delete')
  await see('No streams yet')
})

test('task: create a data stream, split and merge its shards, and deliver it to S3', async () => {
  await open(s.page, 'data-streams')
  await s.page.getByRole('button', { name: 'Create data stream' }).first().click()
  await type('Name', 'trucks')
  await type('Shards', '1')
  await submit('Create data stream')
  await press('Split shard 0')
  await submit('Split shard')
  await press('Merge shard 1')
  await submit('Merge shards')
  await see('Merged from 1 and 2')
  await press('Put record')
  await type('Partition key', 'truck-7')
  await type('Data', '{}')
  await submit('Put record')
  await see('Record put into shard 3.')
  await checkPage(s.page)

  await open(s.page, 'delivery-streams')
  await s.page.getByRole('button', { name: 'Create delivery stream' }).first().click()
  await type('Name', 'archive')
  await s.dialog.getByRole('radio', { name: 'Data stream' }).check()
  await s.dialog.getByRole('combobox', { name: 'Data stream' }).fill('trucks')
  await type('Bucket', 'fleet')
  await submit('Create delivery stream')
  await see('S3: s3://fleet/')
  await press('Edit')
  await type('Buffer size in MiB', '64')
  await submit('Save')
  await see('64 MiB or 5 min')
  await checkPage(s.page)
  assert.equal((await s.api('GET', 'delivery-streams/%2F/archive')).source, 'trucks')
})
