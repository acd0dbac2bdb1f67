// Single sign-on in Chromium. The provider is at 127.0.0.1 and the consoles at broker.test, which is
// another site. test_single_sign_on.py starts the brokers: a cluster with the confidential client,
// reached through a proxy with a path prefix, and a single node with the public client.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request as send } from 'node:http'
import { after, afterEach, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

import { MARKUP, api, checkPage, launch, messages, visit } from '../console.js'
import { forged, newKey, startProvider } from './provider.js'

const { issuer, secret, nodes, single } = JSON.parse(process.env.ISTHMUS_TEST_SINGLE_SIGN_ON)
const [leader, standby, other] = nodes
const SINGLE = `http://broker.test:${single}/`
const admin = (...request) => api(`http://127.0.0.1:${other.port}/`, ...request)
let browser, page, provider, CLUSTER
let upstream = standby

const proxy = createServer((request, response) => {
  const { method, headers, url } = request
  const target = { host: '127.0.0.1', port: upstream.port, method, headers, path: url.replace(/^\/mq/, '') }
  request.pipe(send(target, (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers)))
    .on('error', () => response.destroy()))
})

before(async () => {
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  CLUSTER = `http://broker.test:${proxy.address().port}/mq/`
  provider = await startProvider(issuer, { secret, redirectUris: [CLUSTER, SINGLE], denial: MARKUP })
  provider.groups = { admin: ['Broker Admins'], guest: ['developers'], developer: ['developers'] }
  browser = await launch()
  page = await visit(browser, 'about:blank')
  // A login loads three pages, and may span a failover.
  page.setDefaultTimeout(60_000)
})
after(async () => {
  await browser?.close()
  provider?.close()
  proxy.close().closeAllConnections()
})
afterEach(async () => {
  Object.assign(provider, { lifetime: 600, isDown: false, tamper: null })
  await page.evaluate(() => localStorage.clear())
  await page.goto('about:blank')
  await page.context().clearCookies()
  // The browser itself reports the status of refused requests.
  assert.deepEqual(messages.splice(0).filter((text) => !text.startsWith('Failed to load resource')), [])
})

const toProvider = () => page.getByRole('button', { name: /^Continue with/ }).click()
const loggedIn = () => page.getByRole('button', { name: 'Log out' }).waitFor()
const alert = (text) => page.getByRole('alert').filter({ hasText: text }).waitFor()

async function signIn(account, button = 'Sign in') {
  await page.getByLabel('Account').fill(account)
  await page.getByRole('button', { name: button }).click()
}

async function logInAs(account, address) {
  await page.goto(address)
  await toProvider()
  await signIn(account)
  await loggedIn()
}

/** Asks the API with the page's cookies; returns the status and the body. */
const ask = (path, method = 'GET', body = undefined) => page.evaluate(async ([path, method, body]) => {
  const answer = await fetch(`api/${path}`, { method, body, headers: { 'x-isthmus-console': '1' } })
  return [answer.status, await answer.json().catch(() => null)]
}, [path, method, JSON.stringify(body)])

test('an unreachable provider is reported, and passwords can be switched off', async () => {
  provider.isDown = true
  await page.goto(SINGLE)
  await toProvider()
  await alert('The identity provider is unavailable')
  await checkPage(page)
  assert.equal(await page.getByLabel('Password').count(), 0)
  assert.equal((await ask('login', 'POST', { username: 'guest', password: 'guest' }))[0], 403)
  assert.equal((await ask('oidc-login', 'POST', { redirect_uri: 'http://other.test/' }))[0], 400)
})

test('groups behind an opaque token grant access; the wanted page opens; logging out lasts', async () => {
  await logInAs('admin', `${CLUSTER}#/vhosts/%2F?tab=permissions`)
  assert.equal(page.url(), `${CLUSTER}#/vhosts/%2F?tab=permissions`)
  await page.getByRole('link', { name: 'guest' }).waitFor()
  assert.deepEqual(await ask('whoami'), [200, { name: 'oidc:admin', tags: ['administrator'], is_internal_user: false }])
  assert.equal((await ask('vhosts/by-sso', 'PUT'))[0], 201)
  assert.equal((await admin('GET', 'activity'))[0].user, 'oidc:admin')

  const cookies = (await page.context().cookies()).filter(({ domain }) => domain === 'broker.test')
  assert.deepEqual(new Set(cookies.map((one) => `${one.path} ${one.httpOnly} ${one.sameSite}`)), new Set(['/mq/api true Strict']))
  const visible = JSON.stringify([cookies, await page.evaluate(() => [{ ...localStorage }, { ...sessionStorage }])])
  for (const kind of ['access_token', 'id_token', 'refresh_token']) assert.ok(!visible.includes(provider.responses.at(-1)[kind]))

  await page.getByRole('button', { name: 'Log out' }).click()
  await page.getByLabel('Password').waitFor()
  assert.equal((await ask('whoami'))[0], 401)
  while (provider.revoked === 0) await sleep(20)
  await page.context().addCookies(cookies)
  assert.equal((await ask('whoami'))[0], 401, 'a copy of the cookie does not work')
  assert.equal((await ask('oidc-refresh', 'POST'))[0], 401, 'a copy of the cookie cannot be extended')
  await toProvider()
  await page.getByLabel('Account').waitFor()
})

test('a provider’s user does not become the local user of that name', async () => {
  await logInAs('guest', `${CLUSTER}#/users`)
  assert.deepEqual(await ask('whoami'), [200, { name: 'oidc:guest', tags: ['management'], is_internal_user: false }])
  assert.deepEqual(await ask('access-keys'), [200, []])
  assert.equal((await ask('access-keys', 'POST', { user: 'guest' }))[0], 403)
  const declare = async (name) => (await ask(`queues/-/-?in=%2F&in=${name}`, 'PUT', { durable: true }))[0]
  assert.deepEqual([await declare('guest-orders'), await declare('orders')], [201, 403])
  await admin('PUT', 'users/oidc:guest', { password: 'local', tags: '' })
  assert.equal((await ask('whoami'))[0], 401)
})

test('refusals are explained on the login page, and counted', async () => {
  await page.goto(CLUSTER)
  await toProvider()
  await signIn('admin', 'Deny')
  await alert(`denied access: ${MARKUP}`)
  await toProvider()
  await signIn('visitor')
  await alert('\'visitor\' has no access to the console')
  assert.equal(page.url(), CLUSTER)
  await checkPage(page)
  const sources = await admin('GET', 'auth/attempts/leader/source')
  assert.deepEqual(sources.map((one) => `${one.protocol} ${one.username}`), ['OIDC ', 'OIDC oidc:visitor'])
})

test('forged ID tokens and a callback from another browser are refused', async () => {
  await page.goto(CLUSTER)
  for (const [changes, key, reason] of [[{ nonce: 'other' }, provider.key, 'wrong nonce'],
    [{ aud: 'public' }, provider.key, 'another audience'], [{}, newKey(), 'signature is invalid']]) {
    provider.tamper = (token) => forged(token, changes, key)
    await toProvider()
    await signIn('admin')
    await alert(reason)
  }
  provider.tamper = null
  let callback
  await page.route('**/api/oidc-callback', (route) => {
    callback = route.request().postDataJSON()
    return route.fulfill({ status: 400 })
  })
  await toProvider()
  await signIn('admin')
  await alert('HTTP 400')
  await page.unroute('**/api/oidc-callback')

  // Without its cookies it is another browser, which has started a login of its own.
  const cookies = await page.context().cookies()
  await page.context().clearCookies()
  await ask('oidc-login', 'POST', { redirect_uri: CLUSTER })
  await page.goto(`${CLUSTER}?${new URLSearchParams(callback)}`)
  await alert('started in another browser')
  await page.context().addCookies(cookies)
  const statusOf = async (changes) => (await ask('oidc-callback', 'POST', { ...callback, ...changes }))[0]
  assert.deepEqual([await statusOf({ iss: 'https://other.test' }), await statusOf(), await statusOf()], [403, 200, 403])
})

test('a session is refreshed across a key rotation, and ends when the group is gone', async () => {
  provider.lifetime = 8
  await logInAs('developer', `${CLUSTER}#/vhosts`)
  provider.rotateKey()
  assert.ok((await page.waitForResponse('**/api/oidc-refresh')).ok())
  const together = await page.evaluate(() => Promise.all([1, 2, 3].map(async () =>
    (await fetch('api/oidc-refresh', { method: 'POST' })).status)))
  assert.deepEqual(together, [200, 200, 200], 'tabs share a refresh token that can be used once')
  provider.groups.developer = []
  await page.getByRole('heading', { name: 'Log in again' }).waitFor()
})

test('a public client gets roles and scopes from a JWT; without a refresh token the session expires', async () => {
  // Long enough to load the console on a busy machine.
  provider.lifetime = 12
  await logInAs('admin', `${SINGLE}#/vhosts`)
  assert.deepEqual(await ask('whoami'), [200, { name: 'oidc:admin', tags: ['management'], is_internal_user: false }])
  assert.deepEqual((await ask('vhosts'))[1].map(({ name }) => name), ['/'])
  await page.getByRole('heading', { name: 'Log in again' }).waitFor()
  provider.lifetime = 600
  await Promise.all([page.waitForResponse('**/api/oidc-callback'), toProvider()])
  await page.getByRole('button', { name: 'Log out' }).click()
  await page.waitForURL(`${issuer}/session/end`)
})

test('another node completes the login after the leader has died', async () => {
  upstream = leader
  await page.goto(CLUSTER)
  await toProvider()
  await page.getByLabel('Account').waitFor()
  process.kill(leader.pid, 'SIGKILL')
  upstream = other
  await signIn('admin')
  await loggedIn()
})
