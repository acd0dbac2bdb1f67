// The pages of queues and their messages. The tests follow on each other.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, test } from 'node:test'

import { GetQueueAttributesCommand, ListQueueTagsCommand, ReceiveMessageCommand, SQSClient, SendMessageCommand } from '@aws-sdk/client-sqs'
import amqplib from 'amqplib'
import rhea from 'rhea'

import { MARKUP, PORTS, checkPage, messages, open, session } from '../console.js'

const s = session()
const sqs = new SQSClient({ endpoint: `http://127.0.0.1:${PORTS.aws}`, region: 'us-east-1',
  credentials: { accessKeyId: 'test', secretAccessKey: 'test' } })
after(() => sqs.destroy())

const press = (name, scope = s.page) => scope.getByRole('button', { name, exact: true }).click()
const tab = (name) => s.page.getByRole('tab', { name }).click()
const type = (label, text) => s.dialog.getByLabel(label, { exact: true }).fill(text)
const unfold = (title) => s.dialog.locator('summary').getByText(title, { exact: true }).click()
const see = (text, scope = s.page) => scope.getByText(text).filter({ visible: true }).first().waitFor()
const row = (text) => s.page.locator('tbody tr', { hasText: text })
const attributesOf = async (QueueUrl) =>
  (await sqs.send(new GetQueueAttributesCommand({ QueueUrl, AttributeNames: ['All'] }))).Attributes
const publish = (name, payload, properties = {}) =>
  s.api('POST', 'exchanges/%2F/amq.default/publish', { routing_key: name, payload, properties })

async function submit(action) {
  await press(action, s.dialog)
  await s.dialog.waitFor({ state: 'detached' })
}

async function visitQueue(name) {
  await s.page.getByRole('navigation', { name: 'Pages', exact: true }).getByRole('link', { name: 'Queues' }).click()
  await s.page.locator('tbody').getByRole('link', { name, exact: true }).click()
  await s.page.getByRole('heading', { name, exact: true }).waitFor()
  await s.page.locator('main[aria-busy="false"]').waitFor()
}

async function search(text) {
  await s.page.getByLabel('Text in the body').fill(text)
  await s.page.keyboard.press('Enter')
}

test('task: create a FIFO queue with a visibility timeout', async () => {
  await open(s.page, 'queues')
  await see('No queues yet')
  await press('Create queue')
  await s.dialog.getByRole('radio', { name: 'FIFO' }).check()
  await type('Name', 'pay')
  await type('Visibility timeout', '13')
  await s.dialog.getByLabel('Unit of visibility timeout').selectOption('hours')
  await press('Create queue', s.dialog)
  await see('Visibility timeout must be at most 12 hours.')
  await type('Visibility timeout', '2')
  await s.dialog.getByLabel('Content-based deduplication').check()
  await checkPage(s.page)
  await submit('Create queue')

  const url = await s.page.locator('.copyable code').first().textContent()
  const { FifoQueue, VisibilityTimeout, ContentBasedDeduplication, QueueArn } = await attributesOf(url)
  assert.deepEqual([FifoQueue, VisibilityTimeout, ContentBasedDeduplication], ['true', '7200', 'true'])
  await see(QueueArn)
  await tab('Settings')
  await see('2 h', row('Visibility timeout'))
})

test('task: give it a dead-letter queue and an access policy', async () => {
  await s.api('PUT', 'queues/%2F/pay-dlq.fifo', {})
  await press('Edit')
  await unfold('Dead-letter queue')
  await s.dialog.getByRole('combobox', { name: 'Dead-letter queue', exact: true }).fill('pay-dlq.fifo')
  await type('Maximum receives', '3')
  await unfold('Access policy')
  await s.dialog.getByLabel('Who can send messages', { exact: true }).selectOption('named')
  await s.dialog.getByLabel('Who can send messages: account').fill('123456789012')
  await unfold('Tags')
  await press('Add tag')
  await type('Tag name', 'team')
  await type('Tag value', MARKUP)
  await submit('Save')

  const { RedrivePolicy, Policy, VisibilityTimeout } = await attributesOf('pay.fifo')
  assert.deepEqual(JSON.parse(RedrivePolicy),
    { deadLetterTargetArn: 'arn:aws:sqs:us-east-1:000000000000:pay-dlq.fifo', maxReceiveCount: 3 })
  assert.deepEqual([JSON.parse(Policy).Statement[0].Principal, VisibilityTimeout], [{ AWS: '123456789012' }, '7200'])
  assert.deepEqual((await sqs.send(new ListQueueTagsCommand({ QueueUrl: 'pay.fifo' }))).Tags, { team: MARKUP })
  await tab('Access policy')
  await see('123456789012')
  await tab('Tags')
  await row(MARKUP).waitFor()
  await tab('Overview')
  await s.page.getByRole('link', { name: 'pay-dlq.fifo' }).click()
  await see('Dead-letter queue of')
})

test('task: subscribe a queue to an SNS topic', async () => {
  for (const name of ['invoices', 'invoices-archive']) await s.api('PUT', `queues/%2F/${name}`, { durable: true })
  for (const name of ['billing', 'audit']) await s.api('PUT', `topics/%2F/${name}`, {})
  await s.api('POST', 'topics/%2F/audit/subscriptions', { protocol: 'sqs', endpoint: 'invoices-archive' })
  await visitQueue('invoices')
  await tab('SNS subscriptions')
  await see('No SNS subscriptions')
  await s.page.getByRole('button', { name: 'Subscribe to a topic' }).filter({ visible: true }).first().click()
  await type('Topic', 'billing')
  await s.dialog.getByLabel('Raw message delivery').check()
  await submit('Create subscription')
  await see('Raw', row('billing'))
  assert.equal(await s.page.locator('tbody tr').filter({ visible: true }).count(), 1)
  await checkPage(s.page)

  await s.api('POST', 'topics/%2F/billing/publish', { message: 'due' })
  const { Messages } = await sqs.send(new ReceiveMessageCommand({ QueueUrl: 'invoices', WaitTimeSeconds: 10 }))
  assert.deepEqual(Messages.map(({ Body }) => Body), ['due'])
  for (const name of ['billing', 'audit']) await s.api('DELETE', `topics/%2F/${name}`)
  await open(s.page, 'queues')
  for (const name of ['invoices', 'invoices-archive']) await s.api('DELETE', `queues/%2F/${name}`)
})

test('task: inspect an SQS message', async () => {
  const { MessageId } = await sqs.send(new SendMessageCommand({ QueueUrl: 'pay.fifo', MessageBody: '{"total":7}',
    MessageGroupId: 'customer-17', MessageDeduplicationId: 'payment-1',
    MessageAttributes: { region: { DataType: 'String', StringValue: 'eu' } } }))
  await visitQueue('pay.fifo')
  await tab('Messages')
  await press('{"total":7}')
  await see('"total": 7', s.dialog)
  const shown = Object.fromEntries(await s.dialog.locator('dt').evaluateAll(
    (all) => all.map((dt) => [dt.textContent, dt.nextSibling.textContent])))
  assert.deepEqual(['Protocol', 'SQS message ID', 'Message group ID', 'Deduplication ID', 'Receive count', 'region']
    .map((label) => shown[label]), ['SQS', MessageId, 'customer-17', 'payment-1', '0', 'eu'])
  await checkPage(s.page)
  await submit('Close')
})

test('a message is sent with SQS’s fields, polled and deleted', async () => {
  await press('Send message')
  await type('Body', 'second')
  await type('Message group ID', 'other')
  await submit('Send')
  await row('second').waitFor()
  await press('Poll')
  await press('Poll for messages')
  await row('second').getByRole('checkbox').check()
  await press('Delete messages')
  await submit('Delete')
  await row('second').waitFor({ state: 'detached' })
  const counts = await attributesOf('pay.fifo')
  assert.deepEqual([counts.ApproximateNumberOfMessages, counts.ApproximateNumberOfMessagesNotVisible], ['0', '1'])
})

test('task: send dead letters back', async (t) => {
  const connection = await amqplib.connect(process.env.ISTHMUS_TEST_URL)
  t.after(() => connection.close())
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue('dead')
  await channel.assertQueue('orders', { deadLetterExchange: '', deadLetterRoutingKey: 'dead' })
  for (const order of [7, 57, 107]) channel.sendToQueue('orders', Buffer.from(`{"order":${order}}`))
  await channel.waitForConfirms()
  for (let n = 0; n < 3; n += 1) channel.nack(await channel.get('orders'), false, false)

  await visitQueue('dead')
  await tab('Messages')
  await see('Rejected in orders')
  await search(':57}')
  await row('{"order":7}').waitFor({ state: 'detached' })
  await s.page.getByLabel('Select all on this page').check()
  await press('Redrive')
  await see('1 message to orders', s.dialog)
  await submit('Redrive')
  await see('No matching messages')

  await search('')
  await row('{"order":107}').waitFor()
  // What was not searched for yet does not count.
  await s.page.getByLabel('Text in the body').fill('not there')
  await press('Select all messages in the queue')
  await press('Redrive')
  await see('2 messages to orders', s.dialog)
  await submit('Redrive')
  await see('No messages are ready')
  const { fields, content } = await channel.get('orders')
  assert.deepEqual([fields.exchange, fields.routingKey, fields.messageCount, `${content}`], ['', 'orders', 2, '{"order":57}'])
})

test('a late answer to an earlier search does not stand for the later one', async () => {
  await open(s.page, 'queues/%2F/orders/messages')
  let hold
  const held = new Promise((resolve) => { hold = resolve })
  await s.page.route(/text=order/, hold)
  await search('order')
  const earlier = await held
  await search('not there')
  await earlier.continue()
  await see('No matching messages')
  await s.page.unroute(/text=order/)
})

test('task: explain a stuck JMS queue', async (t) => {
  await s.api('PUT', 'queues/%2F/stock', { durable: true })
  await publish('stock', 'one', { headers: { region: 'eu' } })
  const connection = rhea.create_container().connect({ host: '127.0.0.1', port: PORTS.amqp, username: 'guest',
    password: 'guest', reconnect: false })
  t.after(() => connection.close())
  await once(connection.open_receiver({ source: { address: 'stock', filter: rhea.filter.selector("region = 'us'") } }), 'receiver_open')

  await visitQueue('stock')
  await tab('Consumers')
  await row("region = 'us'").waitFor()
  await see('The queue has 1 ready message, and every consumer has a selector.')
  await checkPage(s.page)
  await s.page.getByRole('link', { name: 'Test the selector' }).click()
  await see('No matching messages')
  assert.equal((await s.api('GET', 'queues/%2F/stock')).messages_ready, 1)
})

test('markup in names, bodies and headers stays text, also in a copy', async () => {
  const address = `queues/%2F/${encodeURIComponent(MARKUP)}`
  await s.api('PUT', address, { durable: true })
  await open(s.page, `${address}/messages`)
  await press('Send message')
  await type('Body', MARKUP)
  await unfold('Headers')
  await press('Add header')
  await type('Header name', MARKUP)
  await type('Header value', MARKUP)
  await submit('Send')
  await press(MARKUP)
  await s.dialog.locator('dt', { hasText: MARKUP }).waitFor()
  await press('Publish again')
  await submit('Publish')
  await row(MARKUP).nth(1).getByRole('checkbox').check()
  await press('Move')
  await type('Destination queue', 'dead')
  await submit('Move')
  await see('Moved 1 message to dead.')
  const { Messages } = await sqs.send(new ReceiveMessageCommand({ QueueUrl: 'dead', VisibilityTimeout: 0 }))
  assert.equal(Messages[0].Body, MARKUP)
  assert.equal(await s.page.locator('main img').count(), 0)
})

test('the list hides internal queues, and acts on several at once', async () => {
  await s.api('PUT', 'queues/%2F/mqtt-subscription-sensorqos1', { durable: true })
  await open(s.page, 'queues')
  await see('DLQ', row('pay-dlq.fifo'))
  assert.equal(await row('mqtt-subscription').count(), 0)
  await s.page.getByLabel('Show internal queues').check()
  await see('MQTT session', row('mqtt-subscription'))
  await s.page.getByLabel('Show internal queues').uncheck()
  await press('No consumers')
  await row('pay-dlq.fifo').waitFor({ state: 'detached' })
  for (const name of ['orders', 'dead']) await s.page.getByLabel(`Select ${name}`, { exact: true }).check()
  await checkPage(s.page)
  await press('Purge')
  await see('4 ready messages will be deleted.')
  await s.dialog.getByLabel('to confirm').fill('2 queues')
  await submit('Purge')
  for (const name of ['orders', 'dead']) assert.equal((await s.api('GET', `queues/%2F/${name}`)).messages, 0)
})

test('task: delete a queue and undo it', async () => {
  await s.api('PUT', 'queues/%2F/made%2Fhere', { attributes: { VisibilityTimeout: 45 } })
  await s.api('POST', 'bindings/%2F/e/amq.topic/q/made%2Fhere', { routing_key: 'made.#' })
  await open(s.page, 'overview')
  await visitQueue('made/here')
  await press('Delete queue')
  await see('can restore the queue, its bindings and its messages from the trash.')
  assert.ok(await s.dialog.getByRole('button', { name: 'Delete' }).isDisabled(), 'the name must be typed first')
  await s.dialog.getByLabel('to confirm').fill('made/here')
  await submit('Delete')
  await s.page.getByRole('heading', { name: 'Queues', exact: true }).waitFor()
  await open(s.page, 'queues/%2F/made%2Fhere')
  await see('Queue not found')
  assert.match(messages.splice(0).join(), /404/)

  await s.page.getByRole('link', { name: 'Audit log' }).click()
  await s.page.getByRole('button', { name: /^Restore .*made\/here/ }).click()
  await submit('Restore')
  await see('Restored.')
  assert.equal((await attributesOf('made%2Fhere')).VisibilityTimeout, '45')
  await visitQueue('made/here')
  await tab('Bindings')
  await row('made.#').waitFor()
})
