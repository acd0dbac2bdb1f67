// Runs AWS' SDK for JavaScript and sqs-consumer against the broker at ISTHMUS_TEST_SQS. The SDK checks
// the MD5 of bodies by itself.

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { after, test } from 'node:test'

import {
  CreateQueueCommand, GetQueueAttributesCommand, GetQueueUrlCommand, QueueDoesNotExist,
  ReceiveMessageCommand, SQSClient, SendMessageBatchCommand, SendMessageCommand,
} from '@aws-sdk/client-sqs'
import { Consumer } from 'sqs-consumer'

const endpoint = process.env.ISTHMUS_TEST_SQS
const sqs = new SQSClient({ endpoint, region: 'eu-west-1' })
after(() => sqs.destroy())

/** Makes a queue; returns its URL. */
async function makeQueue(attributes = {}) {
  const name = `js-${randomUUID()}${attributes.FifoQueue ? '.fifo' : ''}`
  const made = await sqs.send(new CreateQueueCommand({ QueueName: name, Attributes: attributes }))
  return made.QueueUrl
}

test('messages with attributes', async () => {
  const QueueUrl = await makeQueue()
  const MessageAttributes = {
    text: { DataType: 'String', StringValue: 'é' },
    bytes: { DataType: 'Binary', BinaryValue: new Uint8Array([0, 255]) },
  }
  await sqs.send(new SendMessageCommand({ QueueUrl, MessageBody: 'hello é', MessageAttributes }))
  const got = await sqs.send(new ReceiveMessageCommand(
    { QueueUrl, MessageAttributeNames: ['All'], MessageSystemAttributeNames: ['All'] }))
  const [message] = got.Messages
  assert.equal(message.Body, 'hello é')
  assert.deepEqual([...message.MessageAttributes.bytes.BinaryValue], [0, 255])
  assert.equal(message.Attributes.ApproximateReceiveCount, '1')
})

test('errors are the exceptions that programs catch, with the codes of older SDKs', async () => {
  await assert.rejects(sqs.send(new GetQueueUrlCommand({ QueueName: 'missing' })), (error) => {
    assert.ok(error instanceof QueueDoesNotExist)
    assert.equal(error.Code ?? error.Error?.Code, 'AWS.SimpleQueueService.NonExistentQueue')
    return true
  })
})

test('sqs-consumer handles and deletes', async () => {
  const queueUrl = await makeQueue()
  const bodies = Array.from({ length: 20 }, (_, number) => `message ${number}`)
  for (const from of [0, 10]) {
    const Entries = bodies.slice(from, from + 10).map((MessageBody, Id) => ({ Id: `${Id}`, MessageBody }))
    const sent = await sqs.send(new SendMessageBatchCommand({ QueueUrl: queueUrl, Entries }))
    assert.equal(sent.Successful.length, 10)
  }
  const handled = []
  await new Promise((resolve, reject) => {
    const consumer = Consumer.create({
      queueUrl, sqs, batchSize: 10, waitTimeSeconds: 2, heartbeatInterval: 1, visibilityTimeout: 5,
      handleMessage: async (message) => {
        handled.push(message.Body)
        return message
      },
    })
    consumer.on('error', reject)
    consumer.on('processing_error', reject)
    consumer.on('empty', () => {
      consumer.once('stopped', resolve)
      consumer.stop()
    })
    consumer.start()
  })
  assert.deepEqual(handled.sort(), bodies.sort())
  const counts = await sqs.send(new GetQueueAttributesCommand(
    { QueueUrl: queueUrl, AttributeNames: ['All'] }))
  assert.equal(counts.Attributes.ApproximateNumberOfMessagesNotVisible, '0')
})
