// The Overview and the flow map.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import amqplib from 'amqplib'

import { MARKUP, checkPage, open, session } from '../console.js'

const s = session()
const node = (text) => s.page.locator('.flow-node', { hasText: text })
let connection
let publishing

after(async () => {
  clearInterval(publishing)
  await connection?.close()
})

test('a new broker offers first steps, and the first message can be viewed', async () => {
  const { page } = s
  // The dots would keep a slow machine busy.
  await page.emulateMedia({ reducedMotion: 'reduce' })
  await page.getByRole('heading', { name: 'Get started' }).waitFor()
  await checkPage(page)
  await open(page, 'flow')
  await page.getByText('No messages in the last 10 minutes').waitFor()
  await open(page, 'overview')
  await page.getByRole('button', { name: 'Send a first message' }).click()
  await s.dialog.getByRole('button', { name: 'Send', exact: true }).click()
  await page.getByText('Hello, Isthmus').first().waitFor()
  assert.equal((await s.api('GET', 'queues/%2F/hello')).messages, 1)
})

test('the overview shows traffic by protocol', async () => {
  const { page } = s
  connection = await amqplib.connect(process.env.ISTHMUS_TEST_URL, { clientProperties: { connection_name: MARKUP } })
  const channel = await connection.createChannel()
  await channel.assertExchange('events', 'fanout')
  for (const queue of ['orders', 'unused']) await channel.assertQueue(queue)
  await channel.bindQueue('orders', 'events', '')
  await channel.consume('orders', () => {}, { noAck: true })
  publishing = setInterval(() => channel.publish('events', '', Buffer.from('order')), 100)
  // On a busy machine the page refreshes seldom, so its first answer must have the rates.
  const hasRates = ([amqp]) => Math.min(amqp.received_details.rate, amqp.delivered_details.rate) >= 2
  for (let tries = 0; tries < 100 && !hasRates(await s.api('GET', 'traffic')); tries += 1) await sleep(100)

  await open(page, 'overview')
  await page.getByRole('row', { name: /^AMQP 0-9-1 1 [1-9][\d.]*\/s [1-9][\d.]*\/s$/ }).waitFor()
  await page.getByRole('group', { name: 'Chart: Traffic by protocol' }).press('ArrowLeft')
  await page.locator('.traffic .tooltip', { hasText: 'AMQP 0-9-1' }).waitFor()
  await page.getByRole('link', { name: 'hello', exact: true }).waitFor()
  await checkPage(page)
  const history = page.waitForResponse(/api\/history.*from=/)
  await page.getByRole('button', { name: '24 hours' }).click()
  assert.ok((await history).ok())
})

test('the flow map highlights a path, narrows to it, and links to its objects', async () => {
  const { page } = s
  await page.getByRole('main').getByRole('link', { name: 'Flow map' }).click()
  await node('events').waitFor()
  assert.equal(await node(MARKUP).count(), 2)
  assert.equal(await page.locator('.flow-edge.protocol-amqp091.moving').count(), 3)
  assert.equal(await page.locator('.dots').first().evaluate((dots) => getComputedStyle(dots).animationName), 'none')
  await node('orders').focus()
  assert.equal(await page.locator('li.on-path').count(), 4)
  await checkPage(page)

  assert.equal(await node('unused').count(), 0)
  await page.getByLabel('Show idle objects').check()
  await node('unused').waitFor()
  await page.getByRole('link', { name: 'Show only the flows of queue orders' }).click()
  await page.getByRole('button', { name: 'Only queue orders' }).waitFor()
  await node('orders').waitFor()
  assert.equal(await page.locator('.flow-node').count(), 4)
  await page.getByLabel('Filter the map').fill('nothing')
  await page.getByRole('button', { name: 'Clear filters' }).click()
  await node('hello').waitFor()

  await page.setViewportSize({ width: 390, height: 800 })
  await checkPage(page)
  await node('events').click()
  await page.getByRole('heading', { name: 'events', level: 1 }).waitFor()
})
