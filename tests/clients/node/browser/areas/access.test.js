// Users, access keys, IAM and virtual hosts.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { CreateQueueCommand, SQSClient } from '@aws-sdk/client-sqs'
import amqplib from 'amqplib'

import { MARKUP, PORTS, checkPage, logIn, messages, open, session, submitLogin, visit } from '../console.js'

const s = session()
const click = (name, scope = s.page) => scope.getByRole('button', { name, exact: true }).click()
const tab = (name) => s.page.getByRole('tab', { name, exact: true }).click()
const cell = (text) => s.page.getByRole('cell', { name: text }).first().waitFor()
const refused = (status) => assert.match(messages.splice(0).join(), new RegExp(`status of ${status}`))
const connect = (user, password) => amqplib.connect({ hostname: '127.0.0.1', port: PORTS.amqp, username: user, password })

/** Opens a dialog, fills in its fields, and submits it. */
async function submit(opener, fields, action) {
  if (opener) await click(opener)
  for (const [label, text] of Object.entries(fields)) await s.dialog.getByLabel(label, { exact: true }).fill(text)
  await click(action, s.dialog)
}

async function act(...steps) {
  await submit(...steps)
  await s.dialog.waitFor({ state: 'detached' })
}

async function createQueue(credentials, name) {
  const sqs = new SQSClient({ endpoint: `http://127.0.0.1:${PORTS.aws}`, region: 'eu-west-1', credentials, maxAttempts: 1 })
  await sqs.send(new CreateQueueCommand({ QueueName: name })).finally(() => sqs.destroy())
}

let password, key

test('task: create a user and an access key', async () => {
  await s.page.getByRole('link', { name: 'Users and access' }).click()
  await click('Create user')
  password = await s.dialog.getByLabel('Password').inputValue()
  await checkPage(s.page)
  await act(null, { Name: 'billing' }, 'Create user')
  await s.page.getByRole('heading', { name: 'billing' }).waitFor()
  await tab('Access keys')
  await submit('Create access key', {}, 'Create access key')
  const text = await s.page.getByRole('group', { name: 'environment variables' }).textContent()
  const [, accessKeyId, secretAccessKey] = /KEY_ID=(\w+)\n.*ACCESS_KEY=(\w{40})$/.exec(text)
  key = { accessKeyId, secretAccessKey }
  await click('Close', s.dialog)
  await (await connect('billing', password)).close()
  await createQueue(key, 'invoices')
  await s.page.getByRole('cell', { name: /just now|s ago/ }).waitFor()
  await checkPage(s.page)
  assert.ok(!JSON.stringify(await s.api('GET', 'activity')).includes(secretAccessKey))
})

test('only the last administrator gets a warning', async () => {
  for (const [name, warnings] of [['guest', 1], ['billing', 0]]) {
    await open(s.page, `users/${name}`)
    await s.page.getByRole('heading', { name }).waitFor()
    for (const opener of ['Edit tags', 'Delete']) {
      await click(opener)
      await s.dialog.waitFor()
      assert.equal(await s.dialog.getByText('is the last administrator').count(), warnings)
      await act(null, {}, 'Cancel')
    }
  }
})

test('IAM policies, tags and roles take effect', async () => {
  await tab('IAM policies')
  const policy = JSON.stringify({ Version: '2012-10-17', Statement: { Effect: 'Allow', Action: 'sqs:*', Resource: '*',
    Condition: { StringEquals: { 'aws:PrincipalTag/team': MARKUP } } } })
  await submit('Add policy', { 'Policy name': 'team', 'Policy document': '{}' }, 'Save')
  await s.dialog.getByText('Statement is missing').waitFor()
  refused(400)
  await act(null, { 'Policy document': policy }, 'Save')
  await cell('Allow sqs:*')
  await assert.rejects(createQueue(key, 'denied'), /not authorized/)
  await click('Edit IAM tags')
  await act('Add tag', { 'Tag name': 'team', 'Tag value': MARKUP }, 'Save')
  await cell(MARKUP)
  await createQueue(key, 'allowed')
  await act('Edit policy team', {}, 'Save')
  await act('Remove all', {}, 'Remove all')
  assert.deepEqual(await s.api('GET', 'iam/users'), [])

  await open(s.page, 'users?tab=iam')
  await act('Create role', { 'Role name': 'sender', 'Acts as user': 'billing' }, 'Create role')
  await s.page.getByRole('link', { name: 'billing' }).waitFor()
  await act('Add policy', { 'Policy name': 'own' }, 'Save')
  await cell('own')
  await click('Edit IAM tags')
  await act('Add tag', { 'Tag name': 'stage', 'Tag value': 'test' }, 'Save')
  await cell('stage')
  await act('Edit role', { 'Maximum session duration': '2' }, 'Save')
  const role = await s.api('GET', 'iam/roles/%2F/sender')
  assert.deepEqual([role.max_session_duration, role.tags, Object.keys(role.policies)], [7200, { stage: 'test' }, ['own']])
  await checkPage(s.page)
  await act('Remove policy own', {}, 'Remove')
  await act('Delete', {}, 'Delete')
  await s.page.getByText('No roles').waitFor()
})

test('keys show their last use, survive a rotation, and are disabled and revoked', async () => {
  await tab('Key ring')
  await act('Rotate key', {}, 'Rotate')
  await cell('Decrypts only')
  await createQueue(key, 'invoices')
  await createQueue({ accessKeyId: 'test', secretAccessKey: 'test' }, 'invoices')
  assert.ok(Date.now() - (await s.api('GET', 'access-keys/test')).last_used_at < 60_000)
  await tab('Access keys')
  await act(`Disable ${key.accessKeyId}`, {}, 'Disable')
  await assert.rejects(createQueue(key, 'invoices'))
  await act(`Revoke ${key.accessKeyId}`, {}, 'Revoke')
  assert.deepEqual(await s.api('GET', 'access-keys?user=billing'), [])
})

test('tags, permissions and limits are edited, and the password stays', async () => {
  await open(s.page, 'users/billing')
  await click('Edit tags')
  await s.dialog.getByLabel('management').check()
  await act(null, {}, 'Save')
  await act('Edit limits', { Connections: '4' }, 'Save')
  const connection = await connect('billing', password)
  await s.page.getByText('1 of 4').waitFor().finally(() => connection.close())
  await tab('Permissions')
  await act('Edit permissions of billing in /', { Read: '^invoices$' }, 'Save')
  await act('Set topic permissions', { Write: '^billing\\.' }, 'Save')
  await cell('Exchange amq.topic')
  await tab('Permission test')
  await s.page.getByLabel('Queue or exchange').fill('amq.topic')
  for (const [routingKey, result] of [['billing.new', 'Allowed'], ['shop.new', 'Denied']]) {
    await s.page.getByLabel('Routing key').fill(routingKey)
    await click('Test permission')
    await s.page.getByText(result, { exact: true }).waitFor()
  }
  await tab('Permissions')
  await act('Remove topic permissions of billing for amq.topic in /', {}, 'Remove')
  assert.deepEqual(await s.api('GET', 'topic-permissions'), [])
  const filters = ['devices/{username}/#', MARKUP]
  await act('Edit permissions of billing in /', { 'MQTT subscribe filters': filters.join('\n') }, 'Save')
  await s.page.getByRole('cell', { name: `subscribe ${filters[0]}` }).waitFor()
  await act('Edit permissions of billing in /', { Configure: '^billing' }, 'Save')
  assert.deepEqual((await s.api('GET', 'permissions/%2F/billing')).subscribe, filters)
  await act('Change password', { Password: 'rotated' }, 'Change password')
  assert.deepEqual((await s.api('GET', 'users/billing')).tags, ['management'])
})

test('a user who is no administrator manages only their own keys', async () => {
  const page = await visit(s.browser, `${s.base}#/users`, { width: 390 })
  await page.getByLabel('User', { exact: true }).fill('billing')
  await page.getByLabel('Password').fill('rotated')
  await click('Log in', page)
  await page.getByText('No access keys').waitFor()
  await click('Create access key', page)
  await click('Create access key', page.locator('dialog'))
  await page.getByText('New access key of billing').waitFor()
  await open(page, 'vhosts/%2F')
  await checkPage(page)
  await page.context().close()
})

test('wrong passwords are explained and listed, and a login survives a reload', async () => {
  const page = await visit(s.browser, s.base.replace('127.0.0.1', 'broker.test'))
  await submitLogin(page)
  await page.getByText('may log in only on the broker’s own machine').waitFor()
  await page.goto(s.base)
  await submitLogin(page, 'wrong')
  await page.getByText('Unknown user or wrong password.').waitFor()
  refused(401)
  await logIn(page)
  await page.reload()
  await page.getByRole('button', { name: 'Log out' }).waitFor()
  await page.context().close()
  await open(s.page, 'users?tab=logins')
  await cell('guest 127.0.0.1')
})

test('a copied cookie ends with a logout, and does not return with a restored user', async () => {
  await s.api('PUT', 'users/leaver', { password: 'secret', tags: 'management' })
  const page = await visit(s.browser, s.base)
  const logOut = page.getByRole('button', { name: 'Log out' })
  const copyCookie = async () => {
    await page.getByLabel('User', { exact: true }).fill('leaver')
    await page.getByLabel('Password').fill('secret')
    await page.keyboard.press('Enter')
    await logOut.waitFor()
    return (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join('; ')
  }
  const status = async (cookie) => (await fetch(`${s.base}api/whoami`, { headers: { cookie } })).status
  const first = await copyCookie()
  assert.equal(await status(first), 200)
  await logOut.click()
  await page.getByLabel('Password').waitFor()
  assert.equal(await status(first), 401)

  const second = await copyCookie()
  await page.context().close()
  assert.equal(await status(second), 200)
  await s.api('DELETE', 'users/leaver')
  await s.api('POST', `activity/${(await s.api('GET', 'activity'))[0].id}/undo`)
  assert.equal((await s.api('GET', 'users/leaver')).name, 'leaver')
  assert.equal(await status(second), 401)
  await s.api('DELETE', 'users/leaver')
  // A refresh of the page may have met the logout.
  assert.deepEqual(messages.splice(0).filter((text) => !text.includes('status of 401')), [])
})

test('users are paged and filtered, and creating one replaces none', async () => {
  const users = [MARKUP, ...Array.from({ length: 60 }, (_, i) => `device-${i}`)]
  await s.api('POST', 'definitions', { users: users.map((name) => ({ name, password_hash: '', tags: '' })) })
  await tab('Users')
  await s.page.getByText('1–50 of 63').waitFor()
  await submit('Create user', { Name: 'billing' }, 'Create user')
  await s.dialog.getByText('already exists').waitFor()
  refused(412)
  await click('Cancel')
  await click('Without permissions')
  await s.page.getByText('1–50 of 61').waitFor()
  await s.page.getByLabel('Filter users').fill('onerror')
  await s.page.getByText('1–1 of 1').waitFor()
  await act(`Delete ${MARKUP}`, { [`Type “${MARKUP}” to confirm`]: MARKUP }, 'Delete')
  await s.page.getByText('No matching users').waitFor()
})

test('a virtual host is created, limited, protected and deleted', async () => {
  await s.page.getByRole('link', { name: 'Virtual hosts' }).click()
  await click('Create virtual host')
  await s.dialog.getByLabel('Quorum').check()
  await s.dialog.getByLabel('Deletion protection').check()
  await act(null, { Name: 'shop/eu', Description: MARKUP }, 'Create virtual host')
  await s.page.getByText('Protected', { exact: true }).waitFor()
  await act('Edit limits', { Queues: '2' }, 'Save')
  await s.api('PUT', 'queues/shop%2Feu/orders', { durable: true })
  await s.page.getByText('1 of 2').waitFor()
  assert.equal((await s.api('GET', 'queues/shop%2Feu/orders')).type, 'quorum')
  await checkPage(s.page)
  await tab('Permissions')
  await act('Set permissions', { User: 'billing' }, 'Save')
  await act('Remove permissions of billing in shop/eu', {}, 'Remove')
  await act('Delete', {}, 'Close')
  await click('Edit')
  await s.dialog.getByLabel('Deletion protection').uncheck()
  await act(null, {}, 'Save')
  await act('Delete', { 'Type “shop/eu” to confirm': 'shop/eu' }, 'Delete')
  assert.deepEqual((await s.api('GET', 'vhosts')).map(({ name }) => name), ['/'])
})

test('a device is blocked and unblocked', async () => {
  const name = `devices/${MARKUP}`
  const blocks = async () => (await s.api('GET', 'global-parameters')).map((one) => one.name)
    .filter((one) => one.startsWith('blocked-device:'))
  await open(s.page, 'users')
  await tab('Blocked devices')
  await submit('Block device', { Name: `${name} ` }, 'Block')
  await cell(name)
  assert.deepEqual(await blocks(), [`blocked-device:${name}`])
  await checkPage(s.page)
  await submit(`Unblock ${name}`, {}, 'Unblock')
  await s.page.getByText('No blocked devices').waitFor()
  assert.deepEqual(await blocks(), [])
})
