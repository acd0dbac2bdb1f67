// Runs AWS' SDK for JavaScript against Kinesis at ISTHMUS_TEST_SQS. It speaks only HTTP/2, signs
// `:authority` instead of `host`, and verifies the checksums of events.

import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import {
  CreateStreamCommand, DescribeStreamSummaryCommand, GetRecordsCommand, GetShardIteratorCommand,
  KinesisClient, ListStreamsCommand, PutRecordCommand, PutRecordsCommand,
  RegisterStreamConsumerCommand, ResourceNotFoundException, DeregisterStreamConsumerCommand,
  SplitShardCommand, SubscribeToShardCommand,
} from '@aws-sdk/client-kinesis'

const options = { endpoint: process.env.ISTHMUS_TEST_SQS, region: 'eu-west-1', maxAttempts: 1 }
const kinesis = new KinesisClient(options)
after(() => kinesis.destroy())

const ShardId = 'shardId-000000000000'

/** Creates a stream with one shard; returns its ARN. */
async function createStream() {
  const StreamName = `js-${randomUUID()}`
  await kinesis.send(new CreateStreamCommand({ StreamName, ShardCount: 1 }))
  const described = await kinesis.send(new DescribeStreamSummaryCommand({ StreamName }))
  return described.StreamDescriptionSummary.StreamARN
}

async function read(StreamARN, position) {
  const { ShardIterator } =
    await kinesis.send(new GetShardIteratorCommand({ StreamARN, ShardId, ...position }))
  return (await kinesis.send(new GetRecordsCommand({ ShardIterator }))).Records
}

/** Registers a consumer and subscribes it from the start. */
async function subscribe(StreamARN) {
  const { Consumer: { ConsumerARN } } =
    await kinesis.send(new RegisterStreamConsumerCommand({ StreamARN, ConsumerName: 'js' }))
  const { EventStream } = await kinesis.send(new SubscribeToShardCommand(
    { ConsumerARN, ShardId, StartingPosition: { Type: 'TRIM_HORIZON' } }))
  return { ConsumerARN, EventStream }
}

function put(StreamARN, text) {
  return kinesis.send(new PutRecordCommand({ StreamARN, PartitionKey: 'k', Data: Buffer.from(text) }))
}

test('batches larger than the flow control windows, read from a timestamp', async () => {
  const StreamARN = await createStream()
  const Records = Array.from({ length: 500 }, (_, n) => ({ PartitionKey: `é${n}`, Data: randomBytes(1000) }))
  const { FailedRecordCount } = await kinesis.send(new PutRecordsCommand({ StreamARN, Records }))
  assert.equal(FailedRecordCount, 0)
  const got = await read(StreamARN, { ShardIteratorType: 'TRIM_HORIZON' })
  assert.deepEqual(got.map(({ PartitionKey, Data }) => ({ PartitionKey, Data: Buffer.from(Data) })), Records)
  const Timestamp = got[0].ApproximateArrivalTimestamp
  assert.ok(Math.abs(Timestamp - Date.now()) < 3_600_000)
  const again = await read(StreamARN, { ShardIteratorType: 'AT_TIMESTAMP', Timestamp })
  assert.equal(again.length, Records.length)
})

test('errors are the exceptions that programs catch', async () => {
  await assert.rejects(kinesis.send(new DescribeStreamSummaryCommand({ StreamName: 'missing' })),
    ResourceNotFoundException)
  const wrong = new KinesisClient({ ...options, credentials: { accessKeyId: 'test', secretAccessKey: 'x' } })
  await assert.rejects(wrong.send(new ListStreamsCommand({})), { name: 'InvalidSignatureException' })
  const unknown = new KinesisClient({ ...options, credentials: { accessKeyId: 'x', secretAccessKey: 'x' } })
  const large = new PutRecordCommand({ StreamName: 's', PartitionKey: 'k', Data: randomBytes(500_000) })
  await assert.rejects(unknown.send(large), { name: 'UnrecognizedClientException' })
})

test('a subscription gets old and new records, and ends with its shard', async () => {
  const StreamARN = await createStream()
  await put(StreamARN, 'old')
  const [texts, children] = [[], []]
  for await (const { SubscribeToShardEvent: event } of (await subscribe(StreamARN)).EventStream) {
    children.push(...(event.ChildShards ?? []))
    for (const { Data } of event.Records) {
      texts.push(Buffer.from(Data).toString())
      await (texts.length === 1 ? put(StreamARN, 'new') : kinesis.send(new SplitShardCommand(
        { StreamARN, ShardToSplit: ShardId, NewStartingHashKey: '1000' })))
      // The response ends while the application is still busy.
      await sleep(300)
    }
  }
  assert.deepEqual(texts, ['old', 'new'])
  assert.equal(children.length, 2)
})

test('an error in a subscription is an exception', async () => {
  const { ConsumerARN, EventStream } = await subscribe(await createStream())
  await kinesis.send(new DeregisterStreamConsumerCommand({ ConsumerARN }))
  await assert.rejects(async () => {
    for await (const event of EventStream) assert.deepEqual(event.SubscribeToShardEvent.Records, [])
  }, { name: 'ResourceNotFoundException' })
})
