// Search, connections, MQTT and "Connect a client".

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, test } from 'node:test'

import amqplib from 'amqplib'
import mqtt from 'mqtt'
import rhea from 'rhea'

import { MARKUP, PORTS, checkPage, messages, open, session, visit } from '../console.js'

const s = session()
const clients = []
let sensor

async function device(clientId, options = {}) {
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${PORTS.mqtt}`,
    { clientId, username: 'guest', password: 'guest', reconnectPeriod: 0, ...options })
  clients.push(client)
  return client.on('error', () => {})
}

const application = async (name) => (await amqplib.connect(process.env.ISTHMUS_TEST_URL,
  { clientProperties: { connection_name: name } })).on('error', () => {})

const press = (name, within = s.page) => within.getByRole('button', { name, exact: true }).click()
const tab = (name) => s.page.getByRole('tab', { name }).click()
const cell = (name) => s.page.getByRole('cell', { name, exact: true })
const box = () => s.page.getByRole('combobox', { name: 'Search' })
const result = (group, name) => s.page.getByRole('group', { name: group, exact: true }).getByRole('option', { name })

before(async () => {
  sensor = await device('sensor-3', { clean: false })
  await sensor.subscribeAsync('commands/sensor-3/#', { qos: 1 })
  await (await device('sensor-30')).publishAsync(`plant/${MARKUP}/v1.2`, MARKUP, { qos: 1, retain: true })
})
after(() => clients.forEach((client) => client.end(true)))

test('task: find a device by its id', async () => {
  const { page } = s
  await box().fill('sensor-3')
  await result('MQTT clients', /^sensor-3 /).click()
  await page.getByRole('heading', { name: 'sensor-3', exact: true }).waitFor()
  await cell('commands/sensor-3/#').waitFor()
  await checkPage(page)

  await page.getByRole('navigation', { name: 'Pages', exact: true }).getByRole('link', { name: 'Connections' }).click()
  await page.getByText('1–2 of 2').waitFor()
  await page.getByLabel('Filter connections').fill('sensor-30')
  await page.getByText('1–1 of 1').waitFor()
  await page.getByLabel('Filter connections').fill('sensor-3')
  await page.getByText('1–2 of 2').waitFor()
  await page.getByRole('link', { name: 'sensor-3', exact: true }).click()
  await tab('Subscriptions')
  await cell('commands/sensor-3/#').waitFor()
  await sensor.subscribeAsync('firmware/+', { qos: 2 })
  await page.getByRole('row', { name: /firmware\/\+ 2/ }).waitFor()
})

test('a device is disconnected, and its session is deleted', async () => {
  const { page, dialog } = s
  await open(page, 'mqtt')
  await press('Persistent')
  await page.getByText('1–1 of 1').waitFor()
  await page.getByRole('link', { name: 'sensor-3', exact: true }).click()
  const closed = once(sensor, 'close')
  await press('Disconnect')
  await press('Disconnect', dialog)
  await closed
  await page.getByText('Offline for').waitFor()
  await cell('commands/sensor-3/#').waitFor()
  await press('Delete session')
  await press('Delete session', dialog)
  await page.getByRole('heading', { name: 'MQTT', exact: true }).waitFor()
  assert.deepEqual((await s.api('GET', 'mqtt/clients')).map((client) => client.client_id), ['sensor-30'])
})

test('search leads to every kind', async (context) => {
  const { page, api } = s
  await api('PUT', 'queues/%2F/needle-queue', { durable: true })
  await api('PUT', 'exchanges/%2F/needle-exchange', { type: 'topic', durable: true })
  await api('PUT', 'topics/%2F/needle-topic', {})
  await api('POST', 'topics/%2F/needle-topic/subscriptions', { protocol: 'sqs', endpoint: 'needle-queue' })
  await api('PUT', 'users/needle-user', { password: 'secret', tags: '' })
  await api('POST', 'access-keys', { id: 'NEEDLEKEY', secret: 'secret' })
  await api('PUT', 'vhosts/needle-vhost', {})
  await api('PUT', 'policies/%2F/needle-policy', { pattern: '^x', definition: { 'max-length': 1 } })
  await api('PUT', 'parameters/shovel/%2F/needle-bridge', { value: { 'src-queue': 'a', 'dest-queue': 'b' } })
  const jms = rhea.connect({ host: '127.0.0.1', port: PORTS.amqp, username: 'guest', password: 'guest',
    container_id: 'needle-jms', reconnect: false })
  context.after(async () => {
    await api('DELETE', 'parameters/shovel/%2F/needle-bridge')
    jms.close()
    await once(jms, 'connection_close')
  })
  await once(jms.open_receiver({ name: 'needle-durable',
    source: { address: 'topic://prices', durable: 2, filter: rhea.filter.selector("region = 'eu'") } }), 'receiver_open')

  await box().fill('needle')
  await result('Queues', 'needle-queue').waitFor()
  await checkPage(page)
  for (const [group, name, shown = name] of [['Queues', 'needle-queue'], ['Exchanges', 'needle-exchange'],
    ['SNS topics', 'needle-topic'], ['SNS subscriptions', 'needle-queue'], ['Users', 'needle-user'],
    ['Access keys', 'NEEDLEKEY'], ['Virtual hosts', 'needle-vhost'], ['Policies', 'needle-policy'],
    ['Bridges', 'needle-bridge'], ['JMS subscriptions', 'needle-durable', "region = 'eu'"],
    ['Connections', 'needle-jms']]) {
    await box().fill('needle')
    const href = await result(group, name).getAttribute('href')
    await result(group, name).click()
    await page.waitForFunction((wanted) => location.hash === wanted, href)
    await page.locator('main[aria-busy="false"]').getByText(shown).filter({ visible: true }).first().waitFor()
  }
  await tab('Consumers')
  await cell("region = 'eu'").waitFor()
})

test('search works by keyboard, and finds pages if the request fails', async () => {
  const { page } = s
  await page.keyboard.press('/')
  await page.keyboard.type('needle-')
  await result('Queues', 'needle-queue').waitFor()
  await page.keyboard.press('ArrowDown')
  assert.equal(await box().getAttribute('aria-activedescendant'),
    await result('Exchanges', 'needle-exchange').getAttribute('id'))
  await page.keyboard.press('Enter')
  await page.getByRole('heading', { name: 'needle-exchange' }).waitFor()

  await page.route(/api\/search/, (route) => route.fulfill({ status: 500, json: { error: 'failed' } }), { times: 1 })
  await box().fill('transact')
  await page.locator('.results').getByText('Search failed').waitFor()
  await page.keyboard.press('Enter')
  await page.getByText('No prepared transactions').waitFor()
  assert.match(messages.splice(0).join(), /500/)
})

test('a retained payload with markup stays text, and is deleted', async () => {
  const { page, dialog } = s
  await box().fill('v1.2')
  await result('Retained messages', MARKUP).click()
  await cell(MARKUP).waitFor()
  await page.getByLabel('Filter retained messages').fill('plant/+')
  await page.getByText('No matching retained messages').waitFor()
  await page.getByLabel('Filter retained messages').fill('plant/+/#')
  await press(`plant/${MARKUP}/v1.2`)
  assert.equal(await dialog.getByRole('group', { name: 'payload' }).textContent(), MARKUP)
  await checkPage(page)
  await press('Delete', dialog)
  await page.getByText('New subscribers will no longer receive it').waitFor()
  await press('Delete', page.locator('dialog[open]'))
  await page.getByText('Retained message deleted.').waitFor()
  assert.deepEqual(await s.api('GET', 'mqtt/retained?system=false'), [])
})

test('the test client says why it is refused, and then subscribes and publishes', async () => {
  const { page, api } = s
  await api('PUT', 'vhosts/plant', {})
  await api('PUT', 'users/dev1', { password: 'secret', tags: 'management' })
  await api('PUT', 'permissions/plant/dev1', { configure: '', write: '', read: '', publish: ['tried/here'], subscribe: ['tried/+'] })
  await api('PUT', 'blocks/user/dev1', {})
  await tab('Test client')
  await page.getByLabel('User', { exact: true }).fill('dev1')
  await page.getByLabel('Password').fill('secret')
  await press('Connect')
  await page.getByText("the user 'dev1' is blocked").waitFor()
  await api('DELETE', 'blocks/user/dev1')
  await press('Connect')
  await page.getByRole('alert').filter({ hasText: /refused.*(vhost|virtual host) '?\// }).waitFor()
  await page.getByLabel('Virtual host').fill('plant')
  await press('Connect')
  await page.getByLabel('Topic filter').fill(' tried/+ ')
  await press('Subscribe')
  await page.getByText('Subscribed.').waitFor()
  await page.getByLabel('Topic', { exact: true }).fill('tried/here ')
  await page.getByLabel('Payload', { exact: true }).fill(MARKUP)
  await press('Publish')
  await cell(MARKUP).waitFor()
})

test('the permission test takes MQTT topics', async () => {
  const { page } = s
  await open(page, 'users/dev1?tab=test')
  await page.getByLabel('Virtual host').fill('plant')
  await page.getByLabel('Operation').selectOption('Publish to an MQTT topic')
  await page.getByLabel('MQTT topic', { exact: true }).fill('tried/here')
  await press('Test permission')
  await page.getByText("Allowed: the MQTT filter 'tried/here' covers 'tried/here'").waitFor()
  await checkPage(page)
})

test('"Connect a client" gives a limited user the port and virtual host', async (context) => {
  const page = await visit(s.browser, `${s.base}#/connect`)
  context.after(() => page.context().close())
  await page.getByLabel('User', { exact: true }).fill('dev1')
  await page.getByLabel('Password').fill('secret')
  await page.keyboard.press('Enter')
  await page.getByText(new RegExp(`${PORTS.amqp},\\s+virtual_host="plant"`)).waitFor()
})

test('the busiest connection is found', async (context) => {
  const { page } = s
  const busy = await device('zz-busy')
  const sending = setInterval(() => busy.publish('noise', 'x'.repeat(1_000)), 100)
  context.after(() => clearInterval(sending))
  await open(page, 'connections')
  await press('Throughput')
  await page.locator('tbody tr').first().filter({ hasText: /zz-busy.*\/s/ }).waitFor()
})

test('"Connect a client" notices a new connection', async () => {
  const { page } = s
  await open(page, 'connect')
  await page.getByLabel('Protocol').selectOption('SQS')
  await page.getByText(`http://127.0.0.1:${PORTS.aws}`).waitFor()
  const connection = await application('first application')
  await page.getByRole('link', { name: 'first application' }).click()
  const closed = new Promise((resolve) => connection.on('close', resolve))
  await press('Close connection')
  await press('Close connection', s.dialog)
  await closed
  await page.getByRole('heading', { name: 'Connections' }).waitFor()
})

test('an application that leaks connections is found, and they are closed', async () => {
  const { page, dialog } = s
  const leaked = await Promise.all([1, 2, 3].map(() => application('leaky & co')))
  const closed = leaked.map((one) => new Promise((resolve) => one.on('close', resolve)))
  await open(page, 'connections?group=application')
  await press('Close all connections of leaky & co')
  await dialog.getByText('Close 3 connections').waitFor()
  await press('Close all', dialog)
  await Promise.all(closed)
  await cell('leaky & co').waitFor({ state: 'detached' })
})
