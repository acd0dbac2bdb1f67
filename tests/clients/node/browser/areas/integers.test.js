// 64-bit integers keep their digits in whatever the console shows, saves or sends.

import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'

import amqp from 'amqplib'

import { parseJson, stringifyJson } from '../../../../../src/management/console/assets/json.js'
import { checkLayout, open, session } from '../console.js'

const s = session()
const [ODD, MAX, MIN] = [2n ** 53n + 1n, 2n ** 63n - 1n, -(2n ** 63n)].map(String)
const press = (name) => s.page.getByRole('button', { name, exact: true }).last().click()
const has = (text, ...parts) => parts.forEach((part) => assert.ok(text.includes(part), `${part} is not in ${text}`))

/** Bodies stay text, so that the test rounds nothing itself. */
async function api(method, path, body) {
  const response = await fetch(`${s.base}api/${path}`, { method, body, headers: { authorization: `Basic ${btoa('guest:guest')}` } })
  const text = await response.text()
  assert.ok(response.ok, text)
  return text
}

async function submit(name) {
  await press(name)
  await s.page.locator('dialog[open]').waitFor({ state: 'detached' })
}

async function downloaded(name) {
  const download = s.page.waitForEvent('download')
  await press(name)
  return readFile(await (await download).path(), 'utf8')
}

test('JSON round-trips, and strings stay strings', () => {
  for (const text of [ODD, `[${MIN},18446744073709551615,9007199254740991,0.12345678901234568,1e+21]`,
    String.raw`{"${MAX}":"${MAX}","a\\":${ODD},"b":"\":${ODD}\\\"","__proto__":${MAX}}`, `["${'\\"'.repeat(2e5)}",${ODD}]`]) {
    assert.ok(stringifyJson(parseJson(text)) === text, text.slice(0, 200))
  }
  assert.throws(() => parseJson(`{${ODD}: 1}`), SyntaxError)
})

test('a message is shown, published again and downloaded', async () => {
  const headers = `{"nested":{"ids":[${MIN},1.5]},"text":"${MAX}","trace":${ODD}}`
  await api('PUT', 'queues/%2F/ids', '{"durable":true}')
  await api('POST', 'exchanges/%2F/amq.default/publish',
    `{"routing_key":"ids","payload":"{\\"invoice\\":${MAX}}","properties":{"timestamp":${ODD},"headers":${headers}}}`)
  await open(s.page, 'queues/%2F/ids?tab=messages')
  await s.page.getByRole('checkbox', { name: /Select message/ }).check()
  has(await downloaded('Download'), headers)
  await s.page.getByRole('button', { name: /invoice/ }).click()
  has(await s.dialog.textContent(), `"invoice": ${MAX}`, `trace${ODD}`, `Timestamp${ODD}`, MIN)
  await press('Publish again')
  await submit('Publish')
  const both = await api('GET', 'queues/%2F/ids/messages')
  for (const part of [headers, `"timestamp":${ODD}`]) assert.equal(both.split(part).length - 1, 2, both)
})

test('decimals keep their text where that is requested', () => {
  const text = `[1.0,-0.0,12345678901234567890.123456789,2.50,1E3,0.5,7,${ODD},"1.0"]`
  assert.equal(stringifyJson(parseJson(text, { keepsDecimals: true })), text)
  assert.equal(parseJson(text)[0], 1)
})

test('doubles and nanoseconds are published again, and other types get a warning', async (t) => {
  const connection = await amqp.connect(process.env.ISTHMUS_TEST_URL)
  t.after(() => connection.close())
  const channel = await connection.createConfirmChannel()
  await channel.assertQueue('typed')
  const timestamp = 2 ** 60
  channel.sendToQueue('typed', Buffer.from('reading'), { timestamp, appId: 'meter', headers: {
    ratio: { '!': 'double', value: 1 }, key: Buffer.from([255]), at: [{ '!': 'timestamp', value: 5 }], note: 'a\nb' } })
  await channel.waitForConfirms()
  await open(s.page, 'queues/%2F/typed?tab=messages')
  await s.page.getByRole('button', { name: /reading/ }).click()
  await press('Publish again')
  const warning = await s.dialog.locator('.notice.warning').textContent()
  has(warning, 'UTF-8: headers.key', 'milliseconds: headers.at', 'removed: headers.note')
  assert.doesNotMatch(warning, /ratio/)
  await submit('Publish')
  const both = await api('GET', 'queues/%2F/typed/messages')
  for (const part of ['"ratio":1.0', `"timestamp":${BigInt(timestamp)}`, '"app_id":"meter"']) {
    assert.equal(both.split(part).length - 1, 2, both)
  }
})

test('definitions are imported, shown and exported', async () => {
  const buffer = Buffer.from(`{"queues":[{"vhost":"/","name":"big","arguments":{"x-max-length":${MAX},"tenant":${MIN}}}],
    "bindings":[{"vhost":"/","source":"amq.headers","destination":"big","destination_type":"queue","arguments":{"id":${ODD}}}]}`)
  await open(s.page, 'definitions')
  await s.page.getByLabel('Definitions file').setInputFiles({ name: 'd.json', mimeType: 'application/json', buffer })
  await press('Preview import')
  await submit('Import')
  has(await downloaded('Export definitions'), `"x-max-length": ${MAX}`, `"tenant": ${MIN}`, `"id": ${ODD}`)
  await open(s.page, 'queues/%2F/big?tab=settings')
  await s.page.getByText('9,223,372,036,854,775,807').waitFor()
  await s.page.getByText(MIN).waitFor()
  await open(s.page, 'queues/%2F/big?tab=bindings')
  await s.page.getByText(ODD).first().waitFor()
})

test('a form keeps stored values, and sends typed ones', async () => {
  await api('PUT', 'policies/%2F/huge', `{"pattern":"^ids$","definition":{"max-length":${MAX},"max-length-bytes":${MAX}}}`)
  await open(s.page, 'policies')
  await checkLayout(s.page, 'policies')
  await press('Edit huge')
  const length = s.dialog.getByLabel('Maximum length', { exact: true })
  assert.equal(await length.inputValue(), MAX)
  await length.fill('9223372036854775806')
  has(await s.dialog.textContent(), '"max-length":9223372036854775806')
  await submit('Save')
  has(await api('GET', 'policies/%2F/huge'), '"max-length":9223372036854775806', `"max-length-bytes":${MAX}`)
})

test('a stream is read from the offset that was typed', async () => {
  await api('PUT', 'queues/%2F/log', '{"arguments":{"x-queue-type":"stream"}}')
  await open(s.page, 'streams/%2F/log?tab=messages&from=1')
  await s.page.getByLabel('Offset', { exact: true }).fill(ODD)
  const request = s.page.waitForRequest(/messages\?.*from=9/)
  await press('Show messages')
  has((await request).url(), `from=${ODD}`)
})
