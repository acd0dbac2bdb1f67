// The page Losses.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'

import { MARKUP, checkPage, open, session } from '../console.js'

const s = session()

async function until(path, holds) {
  while (!holds(await s.api('GET', path))) await setTimeout(100)
}

/** Lets retention remove `count` messages before the bridge `name` reads them. */
async function lose(name, stream, count) {
  const bridge = `bridges/%2F/${encodeURIComponent(name)}`
  const { gaps } = (await s.api('GET', bridge)).counts
  await s.api('POST', `${bridge}/pause`, {})
  await until(bridge, ({ state }) => state === 'paused')
  for (let n = 0; n < count; n++) await s.api('POST', 'exchanges/%2F/amq.default/publish', { routing_key: stream, payload: 'm' })
  await s.api('PUT', 'operator-policies/%2F/short', { pattern: `^${stream}$`, definition: { 'max-age': '1s' } })
  await until(`streams/%2F/${stream}`, ({ messages }) => messages === 0)
  await s.api('DELETE', 'operator-policies/%2F/short')
  await s.api('POST', `${bridge}/resume`, {})
  await until(bridge, (now) => now.counts.gaps > gaps && now.state === 'idle')
}

test('losses are listed, and an acknowledgement leaves those that came after its dialog', async () => {
  await open(s.page, 'losses')
  await s.page.getByText('No unacknowledged losses').waitFor()
  await s.api('PUT', 'queues/%2F/out', { durable: true })
  for (const [name, stream] of [[MARKUP, 'one'], ['archive', 'two']]) {
    await s.api('PUT', `queues/%2F/${stream}`, { arguments: { 'x-queue-type': 'stream' } })
    await s.api('PUT', `parameters/shovel/%2F/${encodeURIComponent(name)}`, { value: { 'src-queue': stream, 'dest-queue': 'out' } })
    await until('bridges', (all) => all.some((one) => one.name === name && one.state === 'idle'))
    await lose(name, stream, 3)
  }
  const rows = s.page.getByRole('table', { name: 'Unacknowledged losses' }).locator('tbody tr')
  await rows.nth(1).waitFor()
  assert.match(await rows.first().innerText(), /archive\s+Bridge\s+3\s+Retention removed them/)
  await s.page.getByRole('cell', { name: MARKUP }).first().waitFor()
  await checkPage(s.page)

  await s.page.getByRole('button', { name: 'Acknowledge all shown' }).click()
  await s.dialog.getByText('This covers 6 messages').waitFor()
  await checkPage(s.page)
  await lose('archive', 'two', 2)
  await s.dialog.getByRole('button', { name: 'Acknowledge' }).click()
  await rows.nth(1).waitFor({ state: 'detached' })
  assert.match(await rows.first().innerText(), /archive\s+Bridge\s+2\s/)

  await s.page.getByRole('button', { name: 'Acknowledge the loss of archive' }).click()
  await s.dialog.getByRole('button', { name: 'Acknowledge' }).click()
  await s.page.getByText('No unacknowledged losses').waitFor()
  assert.deepEqual(await s.api('GET', 'losses'), [])
})
