// Opens every page and tab, with markup in all names: on a desktop, on a phone, and as a user with few rights.

import assert from 'node:assert/strict'
import { before, test } from 'node:test'

import { MARKUP, checkLayout, checkPage, logIn, messages, open, session, submitLogin, visit } from '../console.js'

const s = session()
const MARKED = encodeURIComponent(MARKUP)
const DETAILS = [`queues/%2F/${MARKED}`, `streams/%2F/${MARKED}-0`, `exchanges/%2F/${MARKED}`, 'exchanges/%2F/',
  'topics/%2F/news', `bridges/%2F/${MARKED}`, `users/${MARKED}`, `vhosts/${MARKED}`]

before(async () => {
  const all = { configure: '.*', write: '.*', read: '.*' }
  for (const [path, body] of Object.entries({
    [`vhosts/${MARKED}`]: { description: MARKUP },
    [`users/${MARKED}`]: { password: 'few rights', tags: 'management' },
    [`permissions/%2F/${MARKED}`]: all,
    [`queues/%2F/${MARKED}`]: { durable: true, arguments: { [MARKUP]: MARKUP } },
    'queues/%2F/from': { durable: true },
    [`queues/%2F/${MARKED}-0`]: { arguments: { 'x-queue-type': 'stream' } },
    [`streams/%2F/${MARKED}-0/offsets/${MARKED}`]: { to: 'first' },
    [`stream/super-streams/%2F/${MARKED}s`]: { 'binding-keys': [MARKUP] },
    [`exchanges/%2F/${MARKED}`]: { type: 'topic', durable: true },
    'topics/%2F/news': { attributes: { DisplayName: MARKUP }, tags: { [MARKUP]: MARKUP } },
    [`policies/%2F/${MARKED}`]: { pattern: MARKUP.replace(/[()]/g, '.'), definition: { 'max-length': 10 } },
    [`parameters/shovel/%2F/${MARKED}`]: { value: { 'src-queue': 'from', 'dest-queue': MARKUP } },
    'cluster-name': { name: MARKUP },
  })) await s.api('PUT', path, body)
  await s.api('POST', `bindings/%2F/e/${MARKED}/q/${MARKED}`, { routing_key: MARKUP })
  await s.api('POST', `bindings/%2F/e/${MARKED}/q/${MARKED}-0`, { routing_key: MARKUP })
  await s.api('POST', `exchanges/%2F/${MARKED}/publish`, { routing_key: MARKUP, payload: MARKUP,
    properties: { headers: { [MARKUP]: MARKUP }, message_id: MARKUP } })
})

/** Calls `check` for each page of the navigation and of DETAILS, and `checkTab` for its other tabs. */
async function eachView(page, check, checkTab = check) {
  const listed = await page.locator('.sidebar a').evaluateAll((all) => all.map(({ hash }) => hash.slice(2)))
  const failures = []
  const note = (error) => failures.push(error.message)
  for (const address of [...listed, ...DETAILS]) {
    await open(page, address)
    await check(address).catch(note)
    const names = await page.getByRole('tab').evaluateAll((all) => all.map(({ id }) => id.replace('tab-', '')))
    for (const name of names.slice(1)) {
      await open(page, `${address}?tab=${name}`)
      await checkTab(`${address}?tab=${name}`).catch(note)
    }
    assert.equal(await page.locator('img').count(), 0, `${address} shows text as markup`)
  }
  assert.deepEqual(failures, [])
}

/** The Tab key reaches the page's controls, and the focus is visible. */
async function checkKeyboard(page, address) {
  const usable = await page.evaluate(() => {
    document.querySelector('main h1').focus()
    const all = document.querySelectorAll('main :is(a[href], button, input, select, textarea, summary, [tabindex])')
    return [...all].filter((one) => one.checkVisibility() && !one.disabled && one.tabIndex >= 0 &&
      !one.matches('.breadcrumb, [type="radio"]:not(:checked)')).length
  })
  // Rows of a list are all alike.
  for (let reached = 0; reached < Math.min(usable, 8); reached += 1) {
    await page.keyboard.press('Tab')
    const focused = await page.evaluate(() => {
      const one = document.activeElement
      const { outlineStyle, outlineWidth } = getComputedStyle(one)
      return { html: one.outerHTML.slice(0, 100), isInside: Boolean(one.closest('main')),
        isSeen: outlineStyle !== 'none' && parseFloat(outlineWidth) > 0 }
    })
    assert.ok(focused.isInside, `${address}: Tab leaves after ${reached} of ${usable}: ${focused.html}`)
    assert.ok(focused.isSeen, `${address}: the focus is not visible on ${focused.html}`)
  }
}

test('on a desktop, light', () => eachView(s.page, async (address) => {
  await checkPage(s.page, address)
  await checkKeyboard(s.page, address)
}, (address) => checkPage(s.page, address)))

test('on a phone, dark', async () => {
  const page = await visit(s.browser, s.base, { width: 390, colorScheme: 'dark' })
  await logIn(page)
  await eachView(page, (address) => checkPage(page, address), (address) => checkLayout(page, address))
  await page.getByRole('button', { name: 'More' }).click()
  await page.getByRole('link', { name: 'Audit log' }).click()
  await page.getByRole('heading', { name: 'Audit log' }).waitFor()
  await page.context().close()
})

test('with only the management tag', async () => {
  const page = await visit(s.browser, s.base)
  await page.getByLabel('User', { exact: true }).fill(MARKUP)
  await page.getByLabel('Password').fill('few rights')
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: 'Log out' }).waitFor()
  await eachView(page, (address) => checkLayout(page, address))
  await page.context().close()
  // The browser itself reports refused requests.
  assert.deepEqual(messages.splice(0).filter((text) => !/status of 40[134]/.test(text)), [])
})

test('the theme can be switched, and survives a reload', async () => {
  const scheme = () => s.page.evaluate(() => getComputedStyle(document.documentElement).colorScheme)
  await s.page.getByRole('button', { name: 'Switch to the dark theme' }).click()
  await s.page.reload()
  const back = s.page.getByRole('button', { name: 'Switch to the light theme' })
  await back.waitFor()
  assert.equal(await scheme(), 'dark')
  await back.click()
  assert.equal(await scheme(), 'light dark')
})

test('under a host name, guest is told how to log in', async () => {
  const page = await visit(s.browser, s.base.replace('127.0.0.1', 'broker.test'))
  await submitLogin(page)
  await page.getByText(/only .* the broker’s (own )?machine/).waitFor()
  assert.match(messages.splice(0).join(), /401/)
  await page.context().close()
})
