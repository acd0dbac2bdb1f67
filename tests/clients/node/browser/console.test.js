// Uses the web console at ISTHMUS_TEST_CONSOLE in Chromium, as the user guest.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { after, afterEach, before, test } from 'node:test'

import { MARKUP, api, launch, logIn, messages, open, submitLogin, visit } from './console.js'

const URL = process.env.ISTHMUS_TEST_CONSOLE
const MARKED = encodeURIComponent(MARKUP)
const PAGES = ['start', 'queues', 'queues/%2F/seen', `queues/%2F/${MARKED}`,
  `queues/%2F/${MARKED}/messages`, 'exchanges', 'exchanges/%2F/amq.topic', 'exchanges/%2F/',
  'connections', 'connections?group=user', 'mqtt', 'bridges', 'policies', 'users', 'cluster', 'activity',
  'definitions', 'scheduled', 'transactions', 'topics', 'connect']
const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

let browser

before(async () => {
  browser = await launch()
  for (const name of ['seen', MARKUP]) {
    const queue = encodeURIComponent(name)
    await api(URL, 'PUT', `queues/%2F/${queue}`, {})
    await api(URL, 'POST', `bindings/%2F/e/amq.topic/q/${queue}`, { routing_key: MARKUP })
    await api(URL, 'POST', 'exchanges/%2F/amq.default/publish', { routing_key: name, payload: MARKUP,
      payload_encoding: 'string', properties: { headers: { [MARKUP]: MARKUP }, message_id: MARKUP } })
  }
  await api(URL, 'PUT', 'policies/%2F/limit', { pattern: '^seen$', definition: { 'max-length': 10 } })
})
after(() => browser?.close())
afterEach(() => assert.deepEqual(messages.splice(0), []))

for (const width of [1280, 390]) {
  for (const colorScheme of ['light', 'dark']) {
    test(`every page opens at ${width} px, ${colorScheme}`, async () => {
      const page = await visit(browser, URL, { width, colorScheme })
      await logIn(page)
      // Each width and each colour scheme once. The debugger runs it, which no
      // Content-Security-Policy holds back.
      const isChecked = (width === 1280) === (colorScheme === 'light')
      if (isChecked) await page.evaluate(`(() => { ${axe} })()`)
      for (const address of PAGES) {
        await open(page, address)
        assert.equal(await page.locator('.stale:visible').count(), 0, `${address} shows a failure`)
        const overflow = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)
        assert.ok(overflow <= 0, `${address} is ${overflow} px too wide`)
        const opener = page.locator('.open').first()
        if (address.endsWith('/messages')) await opener.click()
        if (isChecked) {
          await checkAccessibility(page, address)
          await checkKeyboard(page, address)
        }
      }
      await page.context().close()
    })
  }
}

async function checkAccessibility(page, address) {
  const violations = await page.evaluate(async () => {
    const tags = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa']
    const result = await window.axe.run(document, { runOnly: tags, resultTypes: ['violations'], preload: false })
    return result.violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html)}`)
  })
  assert.deepEqual(violations, [], address)
}

/** The Tab key reaches everything on the page that can be used, and where it is can be seen. */
async function checkKeyboard(page, address) {
  const USABLE = 'main :is(a[href], button, input, select, textarea, summary, [tabindex="0"])'
  const count = await page.evaluate((usable) => {
    document.querySelector('main h1').focus()
    return [...document.querySelectorAll(usable)].filter((one) => one.checkVisibility() && !one.disabled)
      .length
  }, USABLE)
  const unseen = []
  for (let reached = 0; reached < count; reached += 1) {
    await page.keyboard.press('Tab')
    const focused = await page.evaluate(() => {
      const one = document.activeElement
      const { outlineStyle, outlineWidth } = getComputedStyle(one)
      return { html: one.outerHTML.slice(0, 100), isInside: Boolean(one.closest('main')),
        isSeen: outlineStyle !== 'none' && parseFloat(outlineWidth) > 0 }
    })
    assert.ok(focused.isInside, `${address}: Tab leaves after ${reached} of ${count}: ${focused.html}`)
    if (!focused.isSeen) unseen.push(focused.html)
  }
  assert.deepEqual(unseen, [], `${address}: the focus cannot be seen`)
}

test('a wrong password is refused without a dialog of the browser', async () => {
  const page = await visit(browser, URL)
  await submitLogin(page, 'wrong')
  await page.getByText('Unknown user or wrong password.').waitFor()
  // The browser itself reports the status of the answer.
  assert.match(messages.splice(0).join(), /^Failed to load resource: .* 401 \(Unauthorized\)$/)
  await logIn(page)
  await page.reload()
  await page.locator('main h1', { hasText: 'Start' }).waitFor()
  await page.context().close()
})

test('under a host name, guest is told how to log in', async () => {
  const page = await visit(browser, URL.replace('127.0.0.1', 'broker.test'))
  await submitLogin(page)
  await page.getByText('may log in only on the broker’s own machine').waitFor()
  assert.match(messages.splice(0).join(), /401/)
  await page.context().close()
})

test('a queue is made, found, deleted and brought back', async () => {
  const page = await visit(browser, URL)
  await logIn(page)
  await page.getByRole('link', { name: 'Queues' }).click()
  await page.getByRole('button', { name: 'New queue' }).click()
  await page.getByLabel('Name', { exact: true }).fill('made/here')
  await page.getByRole('button', { name: 'Make queue' }).click()
  await page.locator('h1', { hasText: 'made/here' }).waitFor()
  await page.getByText('Empty. Nobody consumes.').waitFor()

  await page.locator('h1').press('/')
  await page.keyboard.type('made/')
  await page.locator('.results a', { hasText: 'made/here' }).waitFor()
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: 'Delete' }).click()
  const confirm = page.locator('dialog').getByRole('button', { name: 'Delete' })
  assert.ok(await confirm.isDisabled(), 'the name must be typed first')
  await page.getByLabel('to confirm').fill('made/here')
  await confirm.click()
  await page.locator('h1', { hasText: 'Queues' }).waitFor()
  await page.getByLabel('Filter').fill('made/')
  await page.getByText('has “made/” in its name').waitFor()

  await open(page, 'activity')
  await page.getByRole('button', { name: 'Bring back: deleted queue made/here' }).click()
  await page.locator('dialog').getByRole('button', { name: 'Bring back' }).click()
  await page.getByText('It is there again.').waitFor()
  await api(URL, 'DELETE', 'queues/%2F/made%2Fhere')
  await page.context().close()
})

test('a late answer to an earlier search does not stand for the later one', async () => {
  const page = await visit(browser, URL)
  await logIn(page)
  await open(page, 'queues/%2F/seen/messages')
  const search = async (text) => {
    await page.getByLabel('Text in the body').fill(text)
    await page.keyboard.press('Enter')
  }
  let hold
  const held = new Promise((resolve) => { hold = resolve })
  await page.route(/text=img/, hold)
  await search('img')
  const earlier = await held
  await search('not there')
  await earlier.continue()
  await page.getByText('None of 1 matches.').waitFor()
  await page.context().close()
})

test('an access key is made, disabled and revoked', async () => {
  const page = await visit(browser, URL)
  await logIn(page)
  await open(page, 'users')
  await page.getByRole('button', { name: 'New access key' }).click()
  await page.locator('dialog').getByRole('button', { name: 'Make key' }).click()
  const made = await page.getByLabel('The new access key').textContent()
  const [, id, secret] = /^AWS_ACCESS_KEY_ID=(\w+)\nAWS_SECRET_ACCESS_KEY=(\w{40})$/.exec(made)
  for (const [action, done] of [['Disable', 'disabled'], ['Revoke', 'revoked']]) {
    await page.getByRole('button', { name: `${action} ${id}` }).click()
    await page.locator('dialog').getByRole('button', { name: action }).click()
    await page.getByText(`Access key ${done}.`).waitFor()
  }
  const ring = page.getByText(/^The broker encrypts .* with key \d+,/)
  const before = await ring.textContent()
  await page.getByRole('button', { name: 'Change the key' }).click()
  await page.locator('dialog').getByRole('button', { name: 'Change' }).click()
  await page.getByText('The key is changed.').waitFor()
  await page.getByText(before, { exact: true }).waitFor({ state: 'detached' })
  await open(page, 'activity')
  assert.ok(!(await page.locator('main').textContent()).includes(secret))
  await page.context().close()
})

test('IAM policies and roles are made and removed', async () => {
  const page = await visit(browser, URL)
  await logIn(page)
  await open(page, 'users')
  const dialog = page.locator('dialog')
  const act = async (button, fields, action, said) => {
    await page.getByRole('button', { name: button }).click()
    for (const [name, text] of Object.entries(fields)) await dialog.getByRole('textbox', { name }).fill(text)
    await dialog.getByRole('button', { name: action }).click()
    await page.getByText(said).waitFor()
  }
  await act('New IAM policy', { Name: 'send' }, 'Save', 'Policy saved.')
  await act('Edit policy send of', { Document: '{}' }, 'Save', 'Statement is missing')
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  await act('New IAM role', { Name: 'sender' }, 'Save', 'Role saved.')
  await act('Add policy to sender', { Name: 'own' }, 'Save', 'Policy saved.')
  await act('Remove policy own of sender', {}, 'Remove', 'Policy removed.')
  await act('Delete role sender', {}, 'Delete', 'No roles.')
  await act('Clear the policies of', {}, 'Clear', 'No IAM policies.')
  assert.match(messages.pop(), /status of 400/)
  await page.context().close()
})

test('topics are tried from the browser', async () => {
  const page = await visit(browser, URL)
  await logIn(page)
  await open(page, 'mqtt')
  await page.getByLabel('Password').fill('guest')
  await page.getByRole('button', { name: 'Connect' }).click()
  await page.getByRole('button', { name: 'Subscribe' }).click()
  await page.getByText('Subscribed.').waitFor()
  await page.getByLabel('Topic', { exact: true }).fill('tried/here')
  await page.getByLabel('Message', { exact: true }).fill(MARKUP)
  await page.getByRole('button', { name: 'Publish' }).click()
  await page.locator('td', { hasText: MARKUP }).waitFor()
  await page.context().close()
})
