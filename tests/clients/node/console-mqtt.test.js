// The MQTT client of the web console, outside of a browser, with the broker at ISTHMUS_TEST_CONSOLE.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { WebSocket } from 'ws'

const PAGE = process.env.ISTHMUS_TEST_CONSOLE
Object.assign(globalThis, { WebSocket, document: { baseURI: PAGE }, location: { origin: PAGE } })
const { connect, packet, split } = await import('../../../src/management/console/assets/pages/mqtt/client.js')

/** Resolves with the next message. */
function inbox() {
  const arrived = []
  let wake = () => {}
  const next = async () => {
    while (arrived.length === 0) await new Promise((resolve) => { wake = resolve })
    return arrived.shift()
  }
  return { next, onMessage: (message) => { arrived.push(message); wake() }, onClose: () => {} }
}

const GUEST = { user: 'guest', password: 'guest' }

const text = ({ payload }) => new TextDecoder().decode(payload)

test('packets are found whatever pieces they come in', () => {
  for (const length of [0, 1, 127, 128, 16_383, 16_384]) {
    const whole = packet(0x30, new Uint8Array(length).fill(7))
    const two = Uint8Array.from([...whole, 0xd0, 0])
    for (const cut of [0, 1, whole.length - 1]) assert.equal(split(whole.slice(0, cut)), null)
    const { first, body, rest } = split(two)
    assert.deepEqual([first, body.length, [...rest]], [0x30, length, [0xd0, 0]])
  }
})

test('messages go out and come in', { timeout: 20_000 }, async () => {
  const received = inbox()
  const client = await connect(GUEST, received)
  await client.subscribe('console/+')
  await client.publish('console/a', 'hello ä', false)
  const { topic, isRetained, ...message } = await received.next()
  assert.deepEqual([topic, text(message), isRetained], ['console/a', 'hello ä', false])
  await client.publish('console/b', 'x'.repeat(100_000), true)
  assert.equal(text(await received.next()).length, 100_000)
  const later = inbox()
  const second = await connect(GUEST, later)
  await second.subscribe('console/b')
  assert.equal((await later.next()).isRetained, true)
  await second.publish('console/b', '', true)
  client.close()
  second.close()
})

test('a wrong password is refused', { timeout: 20_000 }, async () => {
  await assert.rejects(connect({ ...GUEST, password: 'wrong' }, inbox()), /unknown or blocked, or the password is wrong/)
})
