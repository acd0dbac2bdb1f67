// Reads a stream with amqplib, at the broker at ISTHMUS_TEST_URL.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, before, test } from 'node:test'

import amqplib from 'amqplib'

// More than one byte holds: amqplib sends a number in the smallest type that fits.
const COUNT = 300
const stream = `test.${randomUUID()}`
let connection

before(async () => {
  connection = await amqplib.connect(process.env.ISTHMUS_TEST_URL)
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue(stream, { arguments: { 'x-queue-type': 'stream', 'x-max-age': '1D' } })
  for (let number = 0; number < COUNT; number++) channel.sendToQueue(stream, Buffer.from(`${number}`))
  await channel.waitForConfirms()
})
after(() => connection.close())

/** The offsets and bodies from `start` to the end of the stream. */
async function replay(start) {
  const channel = await connection.createChannel()
  await channel.prefetch(50)
  const received = []
  await new Promise((resolve, reject) => {
    channel.consume(stream, (message) => {
      received.push([message.properties.headers['x-stream-offset'], Number(message.content)])
      channel.ack(message)
      if (Number(message.content) === COUNT - 1) resolve()
    }, { arguments: { 'x-stream-offset': start } }).catch(reject)
  })
  await channel.close()
  return received
}

const minuteAgo = { '!': 'timestamp', value: Math.floor(Date.now() / 1000) - 60 }
for (const [start, first] of [['first', 0], [7, 7], [290, 290], ['5m', 0], [minuteAgo, 0]]) {
  test(`a replay from ${JSON.stringify(start)}`, async () => {
    const expected = Array.from({ length: COUNT - first }, (_, at) => [first + at, first + at])
    assert.deepEqual(await replay(start), expected)
  })
}
