// RabbitMQ's JavaScript client for the stream protocol.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { test } from 'node:test'
import amqp from 'amqplib'
import rabbit from 'rabbitmq-stream-js-client'

const { Offset } = rabbit
const GZIP = 1

async function connect(t, listeners = {}) {
  const client = await rabbit.connect({
    hostname: '127.0.0.1',
    port: Number(process.env.ISTHMUS_TEST_STREAM_PORT),
    username: 'guest',
    password: 'guest',
    vhost: '/',
    // As behind a load balancer: it compares the advertised addresses.
    addressResolver: { enabled: true },
    listeners,
  })
  t.after(() => client.close())
  return client
}

async function newStream(client) {
  const stream = `js-${randomUUID()}`
  await client.createStream({ stream, arguments: { 'max-age': '1h', 'max-length-bytes': 1e9 } })
  return stream
}

/** A callback, and the first `count` values that it gets. */
function collect(count) {
  const values = []
  let add
  const all = new Promise((resolve) => {
    add = (value) => { if (values.push(value) === count) resolve([...values]) }
  })
  return { add, all }
}

/** Sends bodies, and waits for their confirms. */
async function send(publisher, bodies, options = {}) {
  const confirms = collect(bodies.length)
  publisher.on('publish_confirm', (_error, ids) => ids.forEach(confirms.add))
  for (const body of bodies) await publisher.send(Buffer.from(body), options)
  await confirms.all
}

const texts = (messages) => messages.map((message) => message.content.toString())

test('publishes with properties, replays, and stores an offset', async (t) => {
  const client = await connect(t)
  const stream = await newStream(client)
  const bodies = Array.from({ length: 300 }, (_, n) => `message ${n}`)
  const options = { messageProperties: { subject: 's' }, applicationProperties: { n: 1 } }
  await send(await client.declarePublisher({ stream }), bodies, options)
  const inbox = collect(200)
  const consumer = await client.declareConsumer({ stream, consumerRef: 'c', offset: Offset.offset(100n) }, inbox.add)
  const messages = (await inbox.all).sort((a, b) => Number(a.offset - b.offset))
  assert.deepEqual(texts(messages), bodies.slice(100))
  assert.deepEqual([messages[0].messageProperties.subject, messages[0].applicationProperties], ['s', { n: 1 }])
  await consumer.storeOffset(299n)
  assert.equal(await consumer.queryOffset(), 299n)
  assert.equal((await client.streamStatsRequest(stream)).firstChunkId, 0n)
})

test('deduplicates, and sends gzip batches', async (t) => {
  const client = await connect(t)
  const stream = await newStream(client)
  const publisher = await client.declarePublisher({ stream, publisherRef: 'p' })
  await publisher.sendSubEntries(['a', 'b'].map((body) => ({ content: Buffer.from(body) })), GZIP)
  const inbox = collect(4)
  await client.declareConsumer({ stream, offset: Offset.first() }, inbox.add)
  for (const [body, publishingId] of [['c', 7n], ['again', 7n], ['d', 9n]]) {
    await send(publisher, [body], { publishingId })
  }
  assert.deepEqual(texts(await inbox.all).sort(), ['a', 'b', 'c', 'd'])
  assert.equal(await publisher.getLastPublishingId(), 9n)
})

test('filters', async (t) => {
  const client = await connect(t)
  const stream = await newStream(client)
  const publisher = await client.declarePublisher({ stream }, (message) => message.content.toString())
  for (const body of ['red', 'green']) await send(publisher, [body])
  const inbox = collect(1)
  const filter = { values: ['green'], postFilterFunc: () => true, matchUnfiltered: false }
  await client.declareConsumer({ stream, offset: Offset.first(), filter }, inbox.add)
  assert.deepEqual(texts(await inbox.all), ['green'])
})

test('routes by key in a super stream', async (t) => {
  const client = await connect(t)
  const superStream = `js-${randomUUID()}`
  await client.createSuperStream({ streamName: superStream }, ['east', 'west'])
  const publisher = await client.declareSuperStreamPublisher({ superStream, routingStrategy: 'key' }, (body) => body)
  for (const key of ['east', 'west']) await publisher.send(Buffer.from(key), {})
  const inbox = collect(2)
  await client.declareSuperStreamConsumer({ superStream, offset: Offset.first() }, (message, consumer) => {
    inbox.add([message.content.toString(), consumer.streamName])
  })
  assert.deepEqual((await inbox.all).sort(), ['east', 'west'].map((key) => [key, `${superStream}-${key}`]))
})

test('decodes a message of AMQP 0-9-1', async (t) => {
  const client = await connect(t)
  const stream = await newStream(client)
  const connection = await amqp.connect(`amqp://127.0.0.1:${process.env.ISTHMUS_TEST_AMQP_PORT}`)
  t.after(() => connection.close())
  const channel = await connection.createChannel()
  channel.sendToQueue(stream, Buffer.from('hello'), { messageId: 'm', persistent: true, headers: { city: 'Oslo' } })
  const inbox = collect(1)
  await client.declareConsumer({ stream, offset: Offset.first() }, inbox.add)
  const [message] = await inbox.all
  assert.deepEqual(
    [message.content.toString(), message.messageProperties.messageId, message.applicationProperties.city],
    ['hello', 'm', 'Oslo'],
  )
  assert.deepEqual([message.messageHeader.durable, message.messageAnnotations['x-routing-key']], [true, stream])
})

test('is told when its stream is deleted', async (t) => {
  const updates = collect(1)
  const client = await connect(t, { metadata_update: updates.add })
  const stream = await newStream(client)
  await client.declarePublisher({ stream })
  await client.deleteStream({ stream })
  assert.equal((await updates.all)[0].metadataInfo.stream, stream)
})
