// What the tests of the web console have in common: a browser, and a page in which somebody is
// logged in. Any message in the browser's console fails a test, those of the Content-Security-Policy
// among them.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { after, afterEach, before } from 'node:test'

import { chromium } from 'playwright-core'

/** Names, keys and bodies that would run if they were taken for markup. */
export const MARKUP = '<img src=x onerror=alert(1)>'

export const launch = () => chromium.launch({
  executablePath: process.env.ISTHMUS_CHROMIUM ?? '/usr/bin/chromium',
  args: ['--no-sandbox', '--disable-gpu', '--disable-quic', '--no-first-run',
    // A host's name that is not `localhost`.
    '--host-resolver-rules=MAP broker.test 127.0.0.1', '--disable-background-networking',
    '--disable-component-update', '--disable-sync'],
})

/** Asks the management API at `base` as guest. */
export async function api(base, method, path, body) {
  const answer = await fetch(`${base}api/${path}`, { method, body: body && JSON.stringify(body),
    headers: { authorization: `Basic ${btoa('guest:guest')}` } })
  const text = await answer.text()
  assert.ok(answer.ok, `${method} ${path}: ${answer.status} ${text}`)
  return text && JSON.parse(text)
}

/** What browsers had to say since this was last emptied. */
export const messages = []

/** Whether a page has deleted something in this test. */
let hasDeleted = false

/** With ISTHMUS_CONSOLE_SOURCES, the console's files come from that directory: an edit needs no build. */
async function useSources(context) {
  const sources = process.env.ISTHMUS_CONSOLE_SOURCES
  const file = /\/console\/[0-9a-f]{16}\/(.+)$/
  if (sources) await context.route(file, (route) => route.fulfill({ path: join(sources, file.exec(route.request().url())[1]) }))
}

export async function visit(browser, address, { width = 1280, colorScheme = 'light' } = {}) {
  const context = await browser.newContext({ colorScheme, viewport: { width, height: 800 } })
  const page = await context.newPage()
  // After a slow response, the console waits up to 30 s before it refreshes.
  page.setDefaultTimeout(40_000)
  // Chromium's advice for password managers does not apply to the credentials of other servers.
  const isAdvice = (text) => /^\[DOM\] (Multiple forms should be contained|Password forms should have)/.test(text)
  page.on('console', (message) => isAdvice(message.text()) || messages.push(message.text()))
  page.on('request', (request) => { hasDeleted ||= request.method() === 'DELETE' })
  page.on('pageerror', (error) => messages.push(error.message))
  page.on('dialog', (dialog) => {
    messages.push(`a dialog: ${dialog.message()}`)
    dialog.dismiss()
  })
  await useSources(context)
  await page.goto(address, { timeout: 60_000 })
  return page
}

/** Sends the login form as guest, and does not wait for the answer. */
export async function submitLogin(page, password = 'guest') {
  await page.getByLabel('User', { exact: true }).fill('guest')
  await page.getByLabel('Password').fill(password)
  await page.keyboard.press('Enter')
}

/** Returns once the broker has accepted the login. A heading would not tell: the form has one too. */
export async function logIn(page) {
  await submitLogin(page)
  await page.getByRole('button', { name: 'Log out' }).waitFor()
}

/** Opens a page of the console and returns once it has shown its first answers. */
export async function open(page, address) {
  // The console's own listener comes first: it was there before.
  await page.evaluate((hash) => new Promise((resolve) => {
    if (location.hash === hash) return resolve()
    addEventListener('hashchange', resolve, { once: true })
    location.hash = hash
  }), `#/${address}`)
  await page.locator('main[aria-busy="false"]').waitFor()
}

const AXE = createRequire(import.meta.url).resolve('axe-core/axe.min.js')

/** Checks that the page has loaded without an error, and does not scroll sideways. */
export async function checkLayout(page, what) {
  assert.equal(await page.locator('.stale:visible').count(), 0, `${what} shows a failure`)
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)
  assert.ok(overflow <= 0, `${what} is ${overflow} px too wide`)
}

/** Checks the layout and WCAG 2.2 AA of what is on the screen, an open dialog included. */
export async function checkPage(page, what = page.url()) {
  await checkLayout(page, what)
  // The debugger runs it, which no Content-Security-Policy holds back.
  if (!await page.evaluate(() => 'axe' in window)) await page.evaluate(`(() => { ${readFileSync(AXE, 'utf8')} })()`)
  const violations = await page.evaluate(async () => {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']
    const result = await window.axe.run(document, { runOnly: tags, resultTypes: ['violations'], preload: false })
    return result.violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html)}`)
  })
  assert.ok(violations.length === 0, `${what}: ${violations.join('; ')}`)
}

/** The ports of the broker's listeners, by name. */
export const PORTS = JSON.parse(process.env.ISTHMUS_TEST_PORTS ?? '{}')

/**
 * One page for all tests of a file, logged in as guest: `page` and `dialog` are set once the tests run.
 * `api` asks the same broker.
 */
export function session() {
  const base = process.env.ISTHMUS_TEST_CONSOLE
  const shared = { base, api: (...request) => api(base, ...request) }
  before(async () => {
    shared.browser = await launch()
    shared.page = await visit(shared.browser, base)
    shared.dialog = shared.page.locator('dialog')
    await logIn(shared.page)
  })
  after(() => shared.browser?.close())
  afterEach(() => {
    // A refresh may ask for an object between its deletion and the next page.
    const unexpected = messages.splice(0).filter((text) => !(hasDeleted && text.includes('status of 404')))
      // The broker asks for a confirmation with 409.
      .filter((text) => !text.includes('status of 409'))
    hasDeleted = false
    assert.deepEqual(unexpected, [])
  })
  return shared
}
