// Runs AWS's SDK for JavaScript, and Amazon's validator of signatures, against ISTHMUS_TEST_SQS.

import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { promisify } from 'node:util'

import { NotFoundException, SNS } from '@aws-sdk/client-sns'
import { SQS } from '@aws-sdk/client-sqs'
import MessageValidator from 'sns-validator'

const settings = { endpoint: process.env.ISTHMUS_TEST_SQS, region: 'eu-west-1' }
const [sns, sqs] = [new SNS(settings), new SQS(settings)]
after(() => [sns, sqs].forEach((client) => client.destroy()))

test('a filtered batch reaches a queue', async () => {
  const { TopicArn } = await sns.createTopic({ Name: 'orders', Attributes: {}, Tags: [] })
  const { QueueUrl } = await sqs.createQueue({ QueueName: 'orders' })
  assert.deepEqual((await sns.listSubscriptionsByTopic({ TopicArn })).Subscriptions, [])
  const FilterPolicy = '{"region":["eu"]}'
  const { SubscriptionArn } = await sns.subscribe({
    TopicArn, Protocol: 'sqs', Endpoint: TopicArn.replace('sns', 'sqs'), Attributes: { FilterPolicy } })
  assert.equal((await sns.getSubscriptionAttributes({ SubscriptionArn })).Attributes.FilterPolicy, FilterPolicy)
  const { Successful, Failed } = await sns.publishBatch({ TopicArn,
    PublishBatchRequestEntries: ['us', 'eu'].map((Id) =>
      ({ Id, Message: `é ${Id}`, MessageAttributes: { region: { DataType: 'String', StringValue: Id } } })) })
  assert.deepEqual(Failed, [])
  const { Messages } = await sqs.receiveMessage({ QueueUrl, MaxNumberOfMessages: 10 })
  assert.deepEqual(Messages.map(({ Body }) => JSON.parse(Body).MessageId), [Successful[1].MessageId])
  await sns.deleteTopic({ TopicArn })
  await assert.rejects(sns.publish({ TopicArn, Message: 'a' }), NotFoundException)
})

for (const SignatureVersion of ['1', '2']) {
  test(`the validator accepts signatures of version ${SignatureVersion}`, async (context) => {
    const validator = new MessageValidator(/^127\.0\.0\.1:\d+$/)
    const validate = promisify(validator.validate.bind(validator))
    const server = createServer().listen(0, '127.0.0.1')
    context.after(() => server.close().closeAllConnections())
    await once(server, 'listening')
    const requests = on(server, 'request')
    const next = async () => {
      const [request, response] = (await requests.next()).value
      return validate(await json(request).finally(() => response.end()))
    }
    const { TopicArn } = await sns.createTopic({ Name: `v${SignatureVersion}`, Attributes: { SignatureVersion } })
    await sns.subscribe({ TopicArn, Protocol: 'http', Endpoint: `http://127.0.0.1:${server.address().port}/` })
    await sns.confirmSubscription({ TopicArn, Token: (await next()).Token })
    await sns.publish({ TopicArn, Subject: 's', Message: 'é\n' })
    const envelope = await next()
    assert.equal(envelope.Message, 'é\n')
    await assert.rejects(validate({ ...envelope, Message: 'forged' }))
  })
}
