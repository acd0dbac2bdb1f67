// What people come to the web console for, on a broker that nobody has used: ISTHMUS_TEST_CONSOLE is its
// console, and ISTHMUS_TEST_URL its AMQP. The stories follow on each other.

import assert from 'node:assert/strict'
import { after, afterEach, before, test } from 'node:test'

import amqplib from 'amqplib'

import { api, launch, messages, open, visit } from './console.js'

const { ISTHMUS_TEST_CONSOLE: URL, ISTHMUS_TEST_URL: AMQP } = process.env
let browser, page, connection, channel

before(async () => {
  browser = await launch()
  page = await visit(browser, URL)
})
after(async () => {
  await connection?.close()
  await browser?.close()
})
afterEach(() => assert.deepEqual(messages.splice(0), []))

test('the first minute: log in, send a message, look at it, connect', async () => {
  await page.getByText('This broker is new.').waitFor()
  await page.getByRole('button', { name: 'Log in' }).click()
  await page.getByText('Ready. Nothing is connected yet.').waitFor()
  await page.getByRole('button', { name: 'Send a first message' }).click()
  await page.getByRole('button', { name: 'Send', exact: true }).click()
  await page.locator('h1', { hasText: 'Messages in hello' }).waitFor()
  await page.getByRole('button', { name: 'Hello, Isthmus' }).click()
  await page.locator('.detail').getByText('text/plain').waitFor()
  await page.getByRole('button', { name: 'Look again' }).click()
  await page.getByRole('button', { name: 'Hello, Isthmus' }).waitFor()

  await open(page, 'connect')
  connection = await amqplib.connect(AMQP, { clientProperties: { connection_name: 'first application' } })
  await page.locator('.sign.good').waitFor()
})

test('a queue that fills is found, understood and helped', async () => {
  channel = await connection.createConfirmChannel()
  await channel.assertQueue('dead')
  await channel.assertQueue('orders',
    { deadLetterExchange: '', deadLetterRoutingKey: 'dead' })
  for (let n = 0; n < 200; n += 1) channel.sendToQueue('orders', Buffer.from(`{"order":${n}}`))
  await channel.waitForConfirms()

  await open(page, 'queues')
  const rows = page.locator('tbody')
  await rows.getByRole('link', { name: 'dead' }).waitFor()
  await page.getByRole('button', { name: 'No consumers' }).click()
  await rows.getByRole('link', { name: 'dead' }).waitFor({ state: 'detached' })
  await rows.getByRole('link', { name: 'orders' }).waitFor()

  await open(page, 'start')
  const finding = page.locator('.findings li', { hasText: 'Nobody consumes from orders' })
  await finding.getByRole('link').click({ timeout: 40_000 })
  await page.getByText('200 messages ready, and nobody consumes.').waitFor()

  // An application starts, and refuses a few of them.
  await channel.consume('orders', (message) => {
    const { order } = JSON.parse(message.content)
    if (order % 50 === 7) channel.nack(message, false, false)
    else channel.ack(message)
  }, { consumerTag: 'worker' })
  await page.getByText('Empty. 1 consumer ready for messages.').waitFor()
})

test('dead letters are understood and go back to where they died', async () => {
  await channel.cancel('worker')
  await open(page, 'queues/%2F/dead/messages')
  await page.getByText('4 messages ready.').waitFor()
  await page.getByRole('cell', { name: 'rejected in orders' }).first().waitFor()
  await page.getByLabel('Text in the body').fill(':57}')
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: '{"order":7}' }).waitFor({ state: 'detached' })
  await page.getByRole('button', { name: '{"order":57}' }).waitFor()
  await page.getByLabel('All on this page').check()
  await page.getByRole('button', { name: 'Send back' }).click()
  const dialog = page.locator('dialog')
  await dialog.getByText('1 message: 1 to orders.').waitFor()
  await dialog.getByRole('button', { name: 'Send back' }).click()
  await page.getByText('Sent back 1 message to orders.').waitFor()

  await page.getByLabel('Text in the body').fill('')
  await page.keyboard.press('Enter')
  await page.getByText('3 messages ready.').waitFor()
  // What was not searched for yet does not count.
  await page.getByLabel('Text in the body').fill('not there')
  await page.getByRole('button', { name: 'Choose all in the queue' }).click()
  await page.getByRole('button', { name: 'Send back' }).click()
  await dialog.getByText('3 messages: 3 to orders.').waitFor()
  await dialog.getByRole('button', { name: 'Send back' }).click()
  await page.getByText('No message is ready in the queue.').waitFor()
  const { messages_ready: ready } = await api(URL, 'GET', 'queues/%2F/orders')
  assert.equal(ready, 4)
  // Each is as it had come there.
  const message = await channel.get('orders')
  assert.deepEqual([message.fields.exchange, message.fields.routingKey], ['', 'orders'])
})

test('a message is tried out before it is published, and a policy before it is saved', async () => {
  await channel.assertExchange('events', 'topic')
  await channel.bindQueue('orders', 'events', 'order.*')
  await open(page, 'exchanges/%2F/events')
  await page.getByLabel('Routing key').fill('order.new')
  await page.getByRole('button', { name: 'Test' }).click()
  await page.getByText('It would reach orders.').waitFor()
  await page.getByLabel('Routing key').fill('bill.new')
  await page.getByRole('button', { name: 'Test' }).click()
  await page.getByText('It would reach no queue').waitFor()

  await open(page, 'policies')
  await page.getByRole('button', { name: 'New policy' }).click()
  await page.getByLabel('Pattern').fill('^(orders|dead)$')
  await page.getByText('Applies to 2 queues').waitFor()
  await page.getByRole('button', { name: 'Cancel' }).click()

  // The empty name is that of the default exchange.
  const definition = { 'dead-letter-exchange': '', 'dead-letter-routing-key': 'dead' }
  await api(URL, 'PUT', 'policies/%2F/dying', { pattern: '^bills$', definition })
  await page.getByRole('button', { name: 'Edit dying' }).click()
  await page.getByLabel('Messages at most').fill('1000')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByText('Policy saved.').waitFor()
  assert.deepEqual((await api(URL, 'GET', 'policies/%2F/dying')).definition,
    { ...definition, 'max-length': 1000 })
})

test('the policy form keeps lists, fractions and false', async () => {
  const definition = {
    'dead-letter-queue': 'DLQ.{queue}', 'dead-letter-expired': false, 'delayed-retry-min': 100,
    'delayed-retry-poison': true, 'delayed-retry-multiplier': 1.5, 'delivery-limit': 3,
    'forward-to': [{ queue: 'audit', selector: "region = 'eu'" }], 'forward-mode': 'copy'
  }
  await api(URL, 'PUT', 'policies/%2F/moved', { pattern: '^moved$', 'apply-to': 'queues', definition })
  await open(page, 'policies')
  await page.getByRole('button', { name: 'Edit moved' }).click()
  await page.getByLabel('Messages at most').fill('10')
  await page.getByRole('button', { name: 'Save' }).click()
  await page.getByRole('dialog').waitFor({ state: 'hidden' })
  assert.deepEqual((await api(URL, 'GET', 'policies/%2F/moved')).definition,
    { ...definition, 'max-length': 10 })
})

test('an application that has opened too many connections is found, and they are closed', async () => {
  const clientProperties = { connection_name: 'leaky & co' }
  const leaked = await Promise.all([1, 2, 3].map(() => amqplib.connect(AMQP, { clientProperties })))
  const closed = leaked.map((one) => new Promise((resolve) => one.on('error', () => {}).on('close', resolve)))
  await open(page, 'connections?group=application')
  await page.getByText('4 connections in 2 groups').waitFor()
  await page.getByRole('button', { name: 'Close all of leaky & co' }).click()
  await page.locator('dialog').getByRole('button', { name: 'Close all' }).click()
  await Promise.all(closed)
  await page.getByText('1 connection in 1 group').waitFor()
})
