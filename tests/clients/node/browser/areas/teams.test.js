// A team manages its own virtual host, and the users' pages do what they say.

import assert from 'node:assert/strict'
import { before, test } from 'node:test'

import amqplib from 'amqplib'

import { PORTS, checkPage, messages, open, session, visit } from '../console.js'

const s = session()
const EVERYTHING = { configure: '.*', write: '.*', read: '.*' }
const OWN = { configure: '^shop-', write: '.*', read: '^shop-' }

const click = (scope, name) => scope.getByRole('button', { name, exact: true }).click()
const tab = (page, name) => page.getByRole('tab', { name, exact: true }).click()
const connect = (username, password, vhost) => amqplib.connect({ hostname: '127.0.0.1', port: PORTS.amqp, username, password, vhost })

async function submit(page, fields, action, refusal) {
  const dialog = page.locator('dialog')
  for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(text)
  await click(dialog, action)
  if (!refusal) return dialog.waitFor({ state: 'detached' })
  await dialog.getByText(refusal).waitFor()
  assert.match(messages.splice(0).join(), /status of 40[03]/)
}

let team

before(async () => {
  for (const [path, body] of Object.entries({
    'vhosts/shop': {}, 'queues/shop/shop-orders': { durable: true },
    'users/team': { password: 'secret', tags: 'policymaker', permissions: { shop: OWN } },
  })) await s.api('PUT', path, body)
})

test('a refused pattern leaves no user behind, and outer spaces are dropped', async () => {
  await open(s.page, 'users')
  await click(s.page, 'Create user')
  await s.dialog.getByText('Edit permissions').click()
  await submit(s.page, { Name: ' bill ', Password: 'secret', Read: '*' }, 'Create user', 'read is not a regular expression')
  await submit(s.page, { Read: '^bill' }, 'Create user')
  assert.equal((await s.api('GET', 'permissions/%2F/bill')).read, '^bill')
})

test('the Connections button lists no user with a longer name', async () => {
  await s.api('PUT', 'users/billing', { password: 'secret', permissions: { '/': EVERYTHING } })
  const clients = await Promise.all(['bill', 'billing'].map((name) => connect(name, 'secret', '/')))
  try {
    await s.page.getByRole('main').getByRole('link', { name: 'Connections' }).click()
    await s.page.getByRole('cell', { name: 'bill', exact: true }).waitFor()
    assert.equal(await s.page.getByRole('cell', { name: 'billing' }).count(), 0)
    await s.page.getByRole('link', { name: 'Show all users' }).click()
    await s.page.getByRole('cell', { name: 'billing' }).waitFor()
  } finally {
    await Promise.all(clients.map((client) => client.close()))
  }
})

test('an administrator sets a storage limit, and hands a user to a team', async () => {
  await open(s.page, 'vhosts/shop')
  await click(s.page, 'Edit limits')
  await submit(s.page, { Storage: '10' }, 'Save')
  assert.deepEqual((await s.api('GET', 'vhost-limits/shop'))[0].value, { 'max-bytes': 10 * 2 ** 30 })
  await s.api('PUT', 'users/till', { password: 'secret' })
  await open(s.page, 'users/till')
  await click(s.page, 'Edit team')
  await s.dialog.getByLabel('Virtual host').selectOption('shop')
  await submit(s.page, {}, 'Save')
  await s.page.getByText('The team of shop').waitFor()
})

test('a team creates and limits an application user', async () => {
  team = await visit(s.browser, `${s.base}#/users`)
  await team.getByLabel('User', { exact: true }).fill('team')
  await team.getByLabel('Password').fill('secret')
  await team.keyboard.press('Enter')
  await team.getByRole('link', { name: 'till' }).waitFor()
  assert.equal(await team.getByRole('link', { name: 'billing' }).count(), 0)
  await click(team, 'Create user')
  await team.locator('dialog').getByText('Edit permissions').click()
  await submit(team, { Name: 'cart', Password: 'secret', Read: '.*' }, 'Create user', 'may allow more than your own')
  await team.getByText('The application logs in as shop~cart.').waitFor()
  await checkPage(team)
  await submit(team, { Read: '^shop-orders$' }, 'Create user')
  await team.getByRole('heading', { name: 'shop~cart' }).waitFor()
  await click(team, 'Edit limits')
  await submit(team, { Connections: '3' }, 'Save')
  const client = await connect('shop~cart', 'secret', 'shop')
  await team.getByText('1 of 3').waitFor().finally(() => client.close())
  await team.getByText('Set by the team').waitFor()
  await checkPage(team)
})

test('a team sees its usage, traces a message and undoes a deletion', async () => {
  await open(team, 'vhosts/shop')
  await team.getByText(/ of 10(\.0)? GiB/).waitFor()
  await tab(team, 'Trace')
  await team.getByLabel('Show message bodies').check()
  await click(team, 'Start trace')
  await team.getByText('Tracing…').waitFor()
  await s.api('POST', 'exchanges/shop/amq.default/publish', { routing_key: 'shop-orders', payload: 'order 7', properties: { delivery_mode: 2 } })
  await team.getByRole('cell', { name: 'order 7' }).waitFor()
  await checkPage(team)
  await click(team, 'Stop trace')
  await team.getByText('The trace has ended.').waitFor()

  await fetch(`${s.base}api/queues/shop/shop-orders`, { method: 'DELETE', headers: { authorization: `Basic ${btoa('team:secret')}` } })
  await open(team, 'queues/trash')
  await click(team, 'Restore shop-orders')
  await click(team.locator('dialog'), 'Restore')
  await team.getByText('The trash is empty').waitFor()
  await s.api('GET', 'queues/shop/shop-orders')
  await team.context().close()
})
