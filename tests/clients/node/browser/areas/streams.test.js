// The pages of streams, Kinesis and Firehose. The tests follow on each other.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { gzipSync } from 'node:zlib'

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
  await press('Create policy', s.dialog)
  await see('again to confirm')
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
  await tab('Records')
  await s.page.getByLabel('Shard', { exact: true }).selectOption({ index: 3 })
  await see('The shard is empty')
  await press('Put record')
  await type('Partition key', 'truck-7')
  await type('Data', '{}')
  await submit('Put record')
  await see('Record put into shard 3.')
  await see('Shard 3 · truck-7')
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

test('task: inspect, redrive and purge error records', async () => {
  const path = 'delivery-streams/%2F/logs'
  await s.api('PUT', path, { ExtendedS3DestinationConfiguration: {
    RoleARN: 'role', BucketARN: 'arn:aws:s3:::fleet', ErrorOutputPrefix: '!{isthmus:error-queue}',
    BufferingHints: { IntervalInSeconds: 0 }, ProcessingConfiguration: { Enabled: true, Processors: [{ Type: 'Decompression' }] },
  } })
  await s.api('POST', `${path}/records`, { data: '<b>not gzip</b>' })
  await open(s.page, path)
  await s.page.getByRole('tab', { name: 'Error queue' }).click()
  await see('<b>not gzip</b>')
  await checkPage(s.page)
  await press('View')
  await see('decompression-failed')
  await submit('Close')
  await press('Redrive')
  await submit('Redrive')
  while ((await s.api('GET', path)).counts.redriven === 0) await s.page.waitForTimeout(50)
  await press('Purge')
  await submit('Purge')
  await see('The error queue is empty')
})

const tab = (name) => s.page.getByRole('tab', { name }).click()

async function search(conditions, result) {
  for (const [label, text] of Object.entries(conditions)) await s.page.getByLabel(label, { exact: true }).fill(text)
  await press('Search')
  await see(result)
}

test('task: find an order in a stream, rewind a consumer to it, and extend the retention', async (t) => {
  const connection = await amqplib.connect(process.env.ISTHMUS_TEST_URL)
  t.after(() => connection.close())
  const channel = await connection.createConfirmChannel()
  for (const name of ['shop.eu', 'shop-eu']) await channel.assertQueue(name, { arguments: { 'x-queue-type': 'stream', 'x-max-age': '1D' } })
  for (let n = 0n; n < 70n; n += 1n) channel.sendToQueue('shop.eu', gzipSync(`{"order":${2n ** 63n + n}}`))
  await channel.waitForConfirms()
  await s.api('PUT', 'streams/%2F/shop.eu/offsets/billing', { to: 'next' })
  await s.api('PUT', 'policies/%2F/shops', { pattern: '^shop', priority: 5, definition: { 'stream-max-segment-size-bytes': 2 ** 21 } })

  await open(s.page, 'streams/%2F/shop.eu?tab=search')
  await search({ 'Text in the body': 'ORDER' }, 'Limit reached: 50 matches in 50 messages, 20 left')
  await press('Continue searching')
  await see('Finished: 70 matches')
  await search({ 'Text in the body': '9223372036854775849' }, 'Finished: 1 match in 70 messages')
  await checkPage(s.page)
  await press('{"order":9223372036854775849}')
  await see('Message at offset 41')
  await see('JSON decoded from gzip')
  await see('"order": 9223372036854775849')
  await s.dialog.getByText('Original').click()
  await see('1f 8b 08')
  await submit('Close')
  await search({ 'Before (local time)': '2020-01-01T00:00' }, 'No matching messages')

  await tab('Stored offsets')
  await press('Reset billing')
  await s.dialog.getByLabel('Continue at').selectOption('offset')
  await type('Offset', '41')
  await submit('Reset offset')
  assert.equal((await s.api('GET', 'streams/%2F/shop.eu/offsets'))[0].next_offset, 41)

  await press('Edit retention')
  await type('Maximum age', '')
  await press('Save')
  await see('cannot be removed')
  await type('Maximum age', '30')
  await submit('Save')
  await see('Limit 30 d')
  assert.equal((await s.api('GET', 'streams/%2F/shop.eu')).max_segment_bytes, 2 ** 21)
  assert.equal((await s.api('GET', 'streams/%2F/shop-eu')).max_age_seconds, 86_400)
})

test('task: find the hot key, split its shard, and search all shards for it', async () => {
  const path = 'data-streams/%2F/clicks'
  const put = (key) => s.api('POST', `${path}/records`, { partition_key: key, data: 'click' })
  await s.api('PUT', path, { shards: 2 })
  await Promise.all(['a', 'b', 'c', ...Array(40).fill('hot')].map(put))
  await open(s.page, `${path}?tab=traffic`)
  const shard = await s.page.locator('tbody tr', { hasText: 'hot' }).getByText(/^Shard/).textContent()
  await tab('Shards')
  await press(`Split ${shard.toLowerCase()}`)
  await submit('Split shard')
  assert.match((await put('hot')).shard, /[23]$/)
  await tab('Search')
  await search({ 'Partition key': 'hot' }, 'Finished: 41 matches in 44 records')
  assert.match(await s.page.locator('tbody tr').last().textContent(), /Shard [23] · hot/)
})
