// The forms for users and permissions grant what they show.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { before, test } from 'node:test'

import amqplib from 'amqplib'
import mqtt from 'mqtt'

import { PORTS, checkLayout, checkPage, logIn, messages, open, session, visit } from '../console.js'

const s = session()
const OWN = 'devices/{username}/#'
const NOTHING = { configure: '', write: '', read: '' }
const EVERYTHING = { configure: '.*', write: '.*', read: '.*' }
const DEVICE = { ...NOTHING, publish: [OWN], subscribe: [OWN] }

const click = (name, scope = s.page) => scope.getByRole('button', { name, exact: true }).click()
const input = (label) => s.dialog.getByLabel(label, { exact: true })
const values = (...labels) => Promise.all(labels.map((label) => input(label).inputValue()))
const granted = async () => (await s.dialog.locator('.granted').innerText()).replace(/\s+/g, ' ')
const connect = (username, password, vhost) => amqplib.connect({ hostname: '127.0.0.1', port: PORTS.amqp, username, password, vhost })

async function submit(action, page = s.page) {
  await click(action, page.locator('dialog'))
  await page.locator('dialog').waitFor({ state: 'detached' })
}

/** Opens the form, and returns the generated password. */
async function beginUser(name, level, vhost) {
  await open(s.page, 'users')
  await click('Create user')
  await input('Name').fill(name)
  await s.dialog.getByRole('radio', { name: level }).check()
  await input('Virtual host').selectOption(vhost)
  return input('Password').inputValue()
}

async function finishUser(name) {
  await submit('Create user')
  await s.page.getByRole('heading', { name }).waitFor()
}

before(async () => {
  for (const [path, body] of Object.entries({
    'vhosts/shop': {}, 'vhosts/payroll': {},
    'permissions/shop/guest': EVERYTHING, 'permissions/payroll/guest': EVERYTHING,
    'queues/payroll/payroll-runs': { durable: true }, 'queues/%2F/orders': { durable: true },
    'users/sensor': { password: 'secret', tags: '' }, 'permissions/shop/sensor': DEVICE,
    'topic-permissions/shop/sensor/amq.topic': { write: '^devices', read: '' },
  })) await s.api('PUT', path, body)
})

test('Set permissions opens with the current values, and saving keeps them', async () => {
  const labels = ['Configure', 'Write', 'Read', 'MQTT publish filters']
  const stored = () => Promise.all(['permissions', 'topic-permissions'].map((kind) => s.api('GET', `users/sensor/${kind}`)))
  const earlier = await stored()
  await open(s.page, 'users/sensor?tab=permissions')
  await click('Set permissions')
  assert.deepEqual(await values('Virtual host', ...labels), ['shop', '', '', '', OWN])
  await input('Virtual host').selectOption('/')
  await s.dialog.getByText('Saving adds these permissions.').waitFor()
  assert.deepEqual(await values(...labels), ['.*', '.*', '.*', ''])
  await input('Virtual host').selectOption('shop')
  await s.dialog.getByText('These are the current permissions.').waitFor()
  await checkPage(s.page)
  await submit('Save')
  await click('Set topic permissions')
  assert.deepEqual(await values('Exchange', 'Write', 'Read'), ['amq.topic', '^devices', ''])
  await submit('Save')

  await open(s.page, 'vhosts/shop?tab=permissions')
  await click('Set permissions')
  await input('User').fill('sensor')
  await s.dialog.getByText('These are the current permissions.').waitFor()
  assert.deepEqual(await values(...labels), ['', '', '', OWN])
  await submit('Save')
  assert.deepEqual(await stored(), earlier)
})

test('a form replaces no permission that it has not shown', async () => {
  await s.api('PUT', 'users/late', { password_hash: '', tags: '' })
  await open(s.page, 'users/late?tab=permissions')
  await click('Set permissions')
  await input('Write').waitFor()
  await s.api('PUT', 'permissions/%2F/late', DEVICE)
  await click('Save', s.dialog)
  await s.dialog.getByText('already exists').waitFor()
  assert.match(messages.splice(0).join(), /status of 412/)
  await submit('Cancel')
  assert.deepEqual(await s.api('GET', 'permissions/%2F/late'), { user: 'late', vhost: '/', ...DEVICE })
})

test('adding a filter takes full access away', async () => {
  await beginUser('pump', 'Application', '/')
  await finishUser('pump')
  await open(s.page, 'users/pump?tab=permissions')
  await click('Edit permissions of pump in /')
  await input('MQTT publish filters').fill(' pumps/+ ')
  await submit('Save')
  assert.deepEqual(await s.api('GET', 'permissions/%2F/pump'), { user: 'pump', vhost: '/', ...NOTHING, publish: ['pumps/+'] })
})

test('a device can use only its topics', async () => {
  const password = await beginUser('meter', 'Device', '/')
  assert.equal(await granted(), `Tags None Permissions in / publish ${OWN} subscribe ${OWN}`)
  await checkPage(s.page)
  await finishUser('meter')
  const device = await mqtt.connectAsync(`mqtt://127.0.0.1:${PORTS.mqtt}`,
    { username: 'meter', password, protocolVersion: 5, reconnectPeriod: 0 })
  try {
    await device.subscribeAsync('devices/meter/#')
    const arrival = once(device, 'message')
    await device.publishAsync('devices/meter/power', '7', { qos: 1 })
    assert.equal(String((await arrival)[1]), '7')
    await assert.rejects(device.subscribeAsync('devices/pump/#'), /Not authorized/)
    await assert.rejects(device.publishAsync('devices/pump/power', '7', { qos: 1 }), /Not authorized/)
  } finally {
    await device.endAsync(true)
  }
  const connection = await connect('meter', password, '/')
  const channel = (await connection.createChannel()).on('error', () => {})
  await assert.rejects(channel.deleteQueue('orders'), /ACCESS.REFUSED/).finally(() => connection.close())
})

test('each level shows its tags', async () => {
  for (const [level, tags] of Object.entries({ Application: [], Device: [], 'Team operator': ['policymaker'],
    'Message browser': ['management', 'message-browser'], Monitoring: ['monitoring'], Administrator: ['administrator'] })) {
    const name = `a-${level.toLowerCase().replace(' ', '-')}`
    await beginUser(name, level, 'shop')
    assert.deepEqual(await s.dialog.locator('.granted .badge').allTextContents(), tags)
    const entersVhost = (await granted()).includes('Permissions in shop')
    await finishUser(name)
    assert.deepEqual((await s.api('GET', `users/${name}`)).tags, tags)
    assert.deepEqual((await s.api('GET', `users/${name}/permissions`)).map(({ vhost }) => vhost), entersVhost ? ['shop'] : [])
  }
})

test('a team works in its virtual host, and sees no other', async () => {
  const password = await beginUser('team', 'Team operator', 'shop')
  await finishUser('team')
  const other = await connect('guest', 'guest', 'payroll')
  const page = await visit(s.browser, s.base)
  const dialog = page.locator('dialog')
  try {
    await page.getByLabel('User', { exact: true }).fill('team')
    await page.getByLabel('Password').fill(password)
    await page.keyboard.press('Enter')
    await page.getByRole('button', { name: 'Log out' }).waitFor()
    for (const [address, action, fields] of [
      ['queues', 'Create queue', { Name: 'carts' }],
      ['exchanges', 'Create exchange', { Name: 'events' }],
      ['policies', 'Create policy', { Name: 'short', Pattern: '^carts$', 'Maximum length': '10' }],
    ]) {
      await open(page, address)
      await page.getByRole('button', { name: action, exact: true }).first().click()
      for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(text)
      await submit(action, page)
    }
    assert.equal((await s.api('GET', 'queues/shop/carts')).policy, 'short')
    await s.api('GET', 'exchanges/shop/events')
    for (const address of await page.locator('.sidebar a').evaluateAll((all) => all.map(({ hash }) => hash.slice(2)))) {
      await open(page, address)
      await checkLayout(page, address)
      assert.doesNotMatch(await page.locator('body').textContent(), /payroll/, address)
    }
  } finally {
    await Promise.all([other.close(), page.context().close()])
  }
})

test('a phone shows all that a permission allows, and its buttons', async () => {
  const page = await visit(s.browser, s.base, { width: 390 })
  await logIn(page)
  await open(page, 'users/sensor?tab=permissions')
  await page.getByRole('cell', { name: `publish ${OWN} subscribe ${OWN}` }).waitFor()
  const { x, width } = await page.getByRole('button', { name: 'Remove permissions of sensor in shop' }).boundingBox()
  assert.ok(x + width <= 390, `the button ends at ${x + width} px`)
  await open(page, 'users')
  await click('Create user', page)
  await page.getByRole('radio', { name: 'Team operator' }).check()
  await checkPage(page)
  await page.context().close()
})
