// Bridges, the cluster's page, and the findings that lead to them.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { MARKUP, PORTS, checkPage, messages, open, session } from '../console.js'

const s = session()
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const tab = (name) => s.page.getByRole('tab', { name }).click()
const state = (text) => s.page.locator('.page-title .badge', { hasText: text }).waitFor()
const end = (name) => s.dialog.getByRole('group', { name, exact: true })
const publish = (queue, payload) => s.api('POST', 'exchanges/%2F/amq.default/publish',
  { routing_key: queue, payload, payload_encoding: 'string', properties: {} })

test('create, test, pause and delete a bridge', async () => {
  const { page, dialog } = s
  await s.api('PUT', 'queues/%2F/orders', { durable: true })
  await publish('orders', MARKUP)
  await open(page, 'bridges')
  await page.getByText('No bridges yet').waitFor()
  await press('Create bridge')
  await dialog.getByLabel('Name', { exact: true }).fill(MARKUP)
  await end('Source').getByRole('combobox', { name: 'Queue' }).fill('orders')
  await end('Destination').getByLabel('Type').selectOption('AWS Lambda')
  await end('Destination').getByLabel('Batch size').fill('25')
  await dialog.getByText('Show as a command').click()
  await dialog.getByText('"dest-batch-size":25').waitFor()
  await end('Destination').getByLabel('Send Kinesis events').check()
  await dialog.getByText('"dest-event-format":"kinesis"').waitFor()
  await end('Destination').getByLabel('Type').selectOption('Amazon Kinesis')
  await end('Destination').getByRole('textbox', { name: 'Partition key' }).fill('by-truck')
  await dialog.getByText('"dest-partition-key":"by-truck"').waitFor()
  await dialog.getByText('Fields of JSON bodies').click()
  await dialog.getByLabel('Fields to remove').fill('customer.email\nphone\n')
  await dialog.getByText('"remove-fields":["customer.email","phone"]').waitFor()
  await dialog.getByLabel('Fields to remove').fill('')
  await end('Destination').getByLabel('Type').selectOption('This broker')
  await end('Destination').getByLabel('Super stream', { exact: true }).fill('fleet')
  await end('Destination').getByRole('textbox', { name: 'Partition key' }).waitFor()
  await end('Destination').getByLabel('Super stream', { exact: true }).fill('')
  await end('Destination').getByRole('combobox', { name: 'Exchange' }).fill('amq.direct')
  await press('Test connection')
  await dialog.getByText('as it would be sent').waitFor()
  await checkPage(page)
  await press('Create bridge')
  await page.getByText("routes key 'orders' to no queue").first().waitFor()
  await state('Unroutable')
  await press('Pause')
  await state('Paused')
  await press('Delete')
  await press('Delete bridge')
  await page.getByText('No bridges yet').waitFor()
  await s.api('DELETE', 'queues/%2F/orders')
})

test('task: repair a bridge', async () => {
  const { page } = s
  const { aws } = PORTS
  const url = (queue) => `http://127.0.0.1:${aws}/000000000000/${queue}`
  for (const queue of ['outgoing', 'partner']) await s.api('PUT', `queues/%2F/${queue}`, { durable: true })
  await publish('outgoing', 'order 41')
  await s.api('PUT', 'parameters/shovel/%2F/to-partner', { value: {
    'src-queue': 'outgoing', 'dest-protocol': 'sqs', 'dest-uri': url('partnr'), 'aws-region': 'us-east-1',
    'aws-endpoint': `http://127.0.0.1:${aws}`, 'aws-access-key-id': 'test', 'aws-secret-access-key': 'test' } })

  await page.getByRole('link', { name: 'Overview' }).first().click()
  await page.getByText('Bridge to-partner was refused').first().waitFor()
  const desktop = page.viewportSize()
  await page.setViewportSize({ width: 390, height: 700 })
  const { y } = await page.locator('.finding-list li').first().boundingBox()
  assert.ok(y < 350, `on a phone, the first finding is at ${y} px`)
  await page.setViewportSize(desktop)
  await page.getByRole('link', { name: 'View bridge: Bridge to-partner was refused' }).click()
  await state('Refused')
  await checkPage(page)
  await press('Edit')
  await end('Destination').getByLabel('Queue URL').fill(url('partner'))
  await press('Test connection')
  await s.dialog.getByText('Destination: connected').waitFor()
  await press('Save')
  await page.locator('.stats').getByText('8 B').waitFor()
  const [arrived] = await s.api('POST', 'queues/%2F/partner/get', { count: 1, ackmode: 'ack_requeue_false', encoding: 'auto' })
  assert.equal(arrived.payload, 'order 41')

  await tab('Definition')
  await page.getByText('"dest-aws-secret-access-key": "********"').waitFor()
  await page.getByRole('link', { name: 'Bridges' }).first().click()
  await page.getByRole('row', { name: /to-partner.*This broker.*SQS/ }).waitFor()
  await checkPage(page)
  await press('Failing')
  await page.getByText('No matching bridges').waitFor()
})

test('the stream settings of a bridge keep its other arguments', async () => {
  const { page, dialog } = s
  const parameter = 'parameters/shovel/%2F/replay'
  await s.api('PUT', parameter, { value: { 'src-queue': 'events', 'dest-queue': 'copy', 'dest-predeclared': true,
    'src-consumer-args': { 'x-stream-offset': 7, 'x-priority': 1 } } })
  await open(page, 'bridges/%2F/replay')
  await press('Edit')
  await end('Source').getByLabel('Filter values').fill('eu, us')
  await end('Destination').getByText('Stream settings').click()
  await end('Destination').getByLabel('Create as a stream if missing').check()
  await checkPage(page)
  await dialog.getByText('Show as a command').click()
  await dialog.getByText('"src-consumer-args":{"x-priority":1,"x-stream-offset":7,"x-stream-filter":["eu","us"]}').waitFor()
  await dialog.getByText('"dest-queue-args":{"x-queue-type":"stream"}').waitFor()
  await press('Save')
  // The previous test's message may still be shown.
  await dialog.waitFor({ state: 'hidden' })
  await s.api('DELETE', parameter)
})

test('a bridge that does not exist says so', async () => {
  await open(s.page, 'bridges/%2F/missing')
  await s.page.getByText('This bridge does not exist').waitFor()
  await open(s.page, 'cluster')
  assert.deepEqual(messages.splice(0).filter((text) => !text.includes('404')), [])
})

test('the cluster has its node, listeners and name', async () => {
  const { page } = s
  await open(page, 'cluster')
  await page.getByText('Single node').waitFor()
  // Full is bad for both.
  for (const name of ['Memory', 'Disk']) {
    assert.ok(await page.getByRole('progressbar', { name }).evaluate(({ value }) => value > 0 && value < 1), name)
  }
  await checkPage(page)
  await press('Rename')
  await s.dialog.getByLabel('Cluster name').fill(MARKUP)
  await press('Rename')
  await page.locator('.brand').getByText(MARKUP).waitFor()
  assert.equal((await s.api('GET', 'cluster-name')).name, MARKUP)

  await tab('Listeners')
  await page.getByRole('row', { name: /^aws SQS SNS 127\.0\.0\.1:\d+/ }).waitFor()
})
