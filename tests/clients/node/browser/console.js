// What the tests of the web console have in common: a browser, and a page in which somebody is
// logged in. Any message in the browser's console fails a test, those of the Content-Security-Policy
// among them.

import assert from 'node:assert/strict'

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

export async function visit(browser, address, { width = 1280, colorScheme = 'light' } = {}) {
  const context = await browser.newContext({ colorScheme, viewport: { width, height: 800 } })
  const page = await context.newPage()
  page.setDefaultTimeout(10_000)
  page.on('console', (message) => messages.push(message.text()))
  page.on('pageerror', (error) => messages.push(error.message))
  page.on('dialog', (dialog) => {
    messages.push(`a dialog: ${dialog.message()}`)
    dialog.dismiss()
  })
  await page.goto(address)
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
