// SNS topics, exchanges and policies in the web console.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { GetTopicAttributesCommand, ListTagsForResourceCommand, SNSClient } from '@aws-sdk/client-sns'
import { CreateQueueCommand, ReceiveMessageCommand, SQSClient } from '@aws-sdk/client-sqs'

import { MARKUP, PORTS, checkPage, open, session } from '../console.js'

const ui = session()
const aws = { endpoint: `http://127.0.0.1:${PORTS.aws}`, region: 'us-east-1',
  credentials: { accessKeyId: 'test', secretAccessKey: 'test' } }
const [sns, sqs] = [new SNSClient(aws), new SQSClient(aws)]
const ARN = 'arn:aws:sns:us-east-1:000000000000:'

const press = (name, within = ui.page) => within.getByRole('button', { name, exact: true }).first().click()
const input = (label) => ui.dialog.getByLabel(label, { exact: true })
const expand = (title) => ui.dialog.locator('summary', { hasText: title }).click()
const tab = (name) => ui.page.getByRole('tab', { name }).first().click()
const sees = (text) => ui.page.getByText(text).first().waitFor()

async function submit(name) {
  await press(name, ui.dialog)
  await ui.dialog.waitFor({ state: 'detached' })
}

async function addPair(what, name, value, within = ui.dialog) {
  await press(`Add ${what}`, within)
  await within.getByLabel(`${what} name`).last().fill(name)
  await within.getByLabel(`${what} value`).last().fill(value)
}

test('task: create a topic, subscribe, publish', async () => {
  const { QueueUrl } = await sqs.send(new CreateQueueCommand({ QueueName: 'billing' }))
  await ui.page.getByRole('link', { name: 'SNS topics' }).click()
  await press('Create topic')
  await input('Name').fill('orders')
  await submit('Create topic')

  await press('Create subscription')
  await input('Queue').fill('bil')
  await input('Queue').fill(await ui.dialog.locator('datalist option').first().getAttribute('value'))
  await submit('Create subscription')
  await ui.page.getByRole('cell', { name: 'Confirmed' }).waitFor()

  await press('Publish message')
  await input('Subject').fill('New order')
  await input('Message body').fill(MARKUP)
  await expand('Message attributes')
  await addPair('attribute', 'region', 'eu')
  await checkPage(ui.page)
  await submit('Publish')
  const { Messages: [message] } = await sqs.send(new ReceiveMessageCommand({ QueueUrl, WaitTimeSeconds: 10 }))
  const envelope = JSON.parse(message.Body)
  assert.deepEqual([envelope.Subject, envelope.Message, envelope.MessageAttributes],
    ['New order', MARKUP, { region: { Type: 'String', Value: 'eu' } }])
  await sees(envelope.MessageId)
})

test('a FIFO topic is created, and an edit keeps the statements that the form cannot show', async () => {
  await open(ui.page, 'topics')
  await press('Create topic')
  await ui.dialog.getByRole('radio', { name: 'FIFO' }).check()
  await input('Name').fill('payments')
  await input('Content-based deduplication').check()
  await expand('Tags')
  await addPair('tag', 'team', MARKUP)
  await submit('Create topic')
  await sees(`team: ${MARKUP}`)

  const denial = { Effect: 'Deny', Principal: '*', Action: 'sns:DeleteTopic', Resource: '*' }
  await ui.api('PUT', 'topics/%2F/payments.fifo', { attributes: { Policy: { Statement: denial } } })
  await tab('Policies')
  await sees('sns:DeleteTopic')
  await press('Edit access policy')
  await ui.dialog.getByText('1 other statement').waitFor()
  await input('Who can publish').selectOption('named')
  await ui.dialog.getByLabel('Who can publish: account').fill('123456789012')
  await press('JSON')
  await press('Simple')
  await expand('Tags')
  await press('Remove tag')
  await submit('Save')

  const TopicArn = `${ARN}payments.fifo`
  const { Attributes } = await sns.send(new GetTopicAttributesCommand({ TopicArn }))
  assert.deepEqual([Attributes.FifoTopic, Attributes.ContentBasedDeduplication], ['true', 'true'])
  assert.deepEqual(JSON.parse(Attributes.Policy).Statement, [denial, { Sid: 'AllowPublish', Effect: 'Allow',
    Principal: { AWS: '123456789012' }, Action: 'sns:Publish', Resource: TopicArn }])
  assert.deepEqual((await sns.send(new ListTagsForResourceCommand({ ResourceArn: TopicArn }))).Tags, [])
})

test('filters are tested, a blocked subscription says so, and subscriptions are edited and deleted', async () => {
  await ui.api('PUT', `queues/%2F/${encodeURIComponent(MARKUP)}`, { durable: true })
  await ui.api('PUT', 'topics/%2F/news', {})
  await ui.api('POST', 'topics/%2F/news/subscriptions', { protocol: 'sqs', endpoint: 'missing' })
  await open(ui.page, 'topics/%2F/news')
  await press('Create subscription')
  await input('Queue').fill(MARKUP)
  await expand('Message filtering')
  await input('Filter policy').fill('{"region": ["eu"]}')
  await press('Test', ui.dialog)
  await sees('the message has no attributes')
  await submit('Create subscription')

  await tab('Filter test')
  await addPair('attribute', 'region', 'eu', ui.page)
  await press('Test')
  await sees('sent to 1 of 2 subscriptions. 1 more matches but is blocked.')
  await ui.page.getByRole('link', { name: 'missing', exact: true }).click()
  await sees('Deliveries are blocked')
  await checkPage(ui.page)
  await press('Delete')
  await submit('Delete')

  await ui.page.getByRole('link', { name: MARKUP }).click()
  await sees('Directly to the queue')
  await press('Edit')
  await input('Raw message delivery').check()
  await submit('Save')
  const [{ attributes }, ...others] = await ui.api('GET', 'topics/%2F/news/subscriptions')
  assert.deepEqual([attributes, others], [{ FilterPolicy: '{"region": ["eu"]}', RawMessageDelivery: 'true' }, []])

  await open(ui.page, 'topics/%2F/news')
  await press('Delete')
  await ui.dialog.getByLabel('to confirm').fill('news')
  await submit('Delete')
  await ui.page.getByRole('link', { name: 'orders' }).waitFor()
  assert.ok(!(await ui.api('GET', 'topics')).some(({ name }) => name === 'news'))
})

test('an exchange is created, bound and tested', async () => {
  await ui.api('PUT', 'queues/%2F/shipping', { durable: true })
  await open(ui.page, 'exchanges')
  await press('Create exchange')
  await input('Name').fill('events')
  await input('Type').selectOption('topic')
  await input('Alternate exchange').fill('amq.fanout')
  await expand('Arguments')
  await addPair('argument', 'owner', MARKUP)
  await submit('Create exchange')
  await sees(`owner: ${MARKUP}`)
  assert.deepEqual((await ui.api('GET', 'exchanges/%2F/events')).arguments,
    { 'alternate-exchange': 'amq.fanout', owner: MARKUP })

  await press('Add binding')
  await input('Queue name').fill('shipping')
  await input('Routing key').fill('order.*')
  await submit('Add binding')
  await tab('Routing test')
  await ui.page.getByLabel('Routing key').fill('bill.new')
  await press('Test')
  await sees('The message would reach no queue')
  await ui.page.getByLabel('Routing key').fill('order.new')
  await press('Test')
  await sees('The message would reach shipping.')

  await tab('Bindings')
  await press('Unbind shipping from events, key order.*')
  await submit('Unbind')
  assert.deepEqual(await ui.api('GET', 'exchanges/%2F/events/bindings/source'), [])
})

test('a policy is previewed and created in human units', async () => {
  await open(ui.page, 'policies')
  await press('Create policy')
  await input('Name').fill('limits')
  await input('Pattern').fill('^(billing|shipping)$')
  await sees('Applies to 2 queues')
  await input('Message TTL').fill('2')
  await input('Unit of message ttl').selectOption('hours')
  await input('Overflow').selectOption('Reject new')
  await expand('Other keys')
  await addPair('key', 'queue-mode', 'lazy')
  await checkPage(ui.page)
  await submit('Create policy')
  await sees('Message TTL: 2 h')
  assert.deepEqual((await ui.api('GET', 'policies/%2F/limits')).definition,
    { 'message-ttl': 7_200_000, overflow: 'reject-publish', 'queue-mode': 'lazy' })
})

test('the policy form keeps empty names, lists, fractions and false', async () => {
  const definition = {
    'dead-letter-exchange': '', 'dead-letter-routing-key': '', 'dead-letter-queue': 'DLQ.{queue}',
    'dead-letter-expired': false, 'delayed-retry-min': 100, 'delayed-retry-poison': true,
    'delayed-retry-multiplier': 1.5, 'delivery-limit': 3, 'queue-version': 2,
    'forward-to': [{ queue: 'audit', selector: "region = 'eu'" }], 'forward-mode': 'copy',
  }
  await ui.api('PUT', 'policies/%2F/moved', { pattern: '^moved$', 'apply-to': 'queues', definition })
  await open(ui.page, 'policies?name=moved')
  await press('Edit moved')
  await expand('Limits and expiry')
  await input('Maximum length').fill('10')
  await submit('Save')
  assert.deepEqual((await ui.api('GET', 'policies/%2F/moved')).definition, { ...definition, 'max-length': 10 })
})

test('task: archive a FIFO topic, and replay it', async () => {
  const topic = 'topics/%2F/ledger.fifo'
  await ui.api('PUT', topic, {})
  await ui.api('PUT', 'queues/%2F/ledger-copy', { durable: true })
  const { id } = await ui.api('POST', `${topic}/subscriptions`, { protocol: 'sqs', endpoint: 'ledger-copy' })
  await open(ui.page, topic)
  await press('Edit')
  await input('Archive retention (days)').fill('7')
  await submit('Save')
  await sees('7 days')
  const { archive } = await ui.api('GET', topic)

  await open(ui.page, `${topic}/${id}`)
  await press('Replay')
  // The field takes local time, and drops seconds that are zero.
  const beginning = await ui.page.evaluate((ms) =>
    new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19), archive.beginning)
  for (const label of ['Start', 'End']) await input(label).fill(beginning.replace(/:00$/, ''))
  await submit('Start replay')
  await sees('The subscription is paused')
  await checkPage(ui.page)
  await press('Resume')
  await submit('Resume')
  await ui.page.locator('.page-title .badge', { hasText: 'Confirmed' }).waitFor()
})
