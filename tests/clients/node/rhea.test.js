// AMQP 1.0 with rhea. tests/python/amqp10/test_amqp10_clients.py starts the broker and runs this.

import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { on, once } from 'node:events'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import rhea from 'rhea'
import WebSocket from 'ws'

/** @param {string} listener */
const port = (listener) => Number(process.env[`ISTHMUS_PORT_${listener}`])
/** @param {string} name */
const file = (name) => readFileSync(`${process.env.ISTHMUS_CERTIFICATES}/${name}`)
/** @param {string} url @param {string[]} subprotocols */
const websocket = (url, subprotocols) => ({
  connection_details: rhea.websocket_connect(WebSocket)(url, subprotocols, { ca: file('ca.pem') }),
})

/** @param {import('node:test').TestContext} t @param {object} options */
async function connect(t, options = {}) {
  const connection = rhea.create_container().connect({
    host: '127.0.0.1', port: port('AMQP'), username: 'guest', password: 'guest', reconnect: false, ...options,
  })
  t.after(() => connection.close())
  await once(connection, 'connection_open')
  return connection
}

/** Returns a function that waits for the next message. @param {import('rhea').Receiver} receiver */
function inbox(receiver) {
  const messages = on(receiver, 'message')
  return async () => (await messages.next()).value[0]
}

const tls = { transport: 'tls', port: port('AMQPS'), servername: 'localhost', ca: file('ca.pem') }
const certificate = { ...tls, cert: file('client.pem'), key: file('client.key'), username: undefined, password: undefined }
const TRANSPORTS = {
  'TCP': {},
  'the port for any protocol': { port: port('ANY') },
  'TLS': tls,
  'TLS with ALPN': { ...tls, port: port('ANYS'), ALPNProtocols: ['amqp'] },
  'TLS with EXTERNAL': { ...certificate, enable_sasl_external: true },
  'TLS with a certificate and no SASL': certificate,
  'a WebSocket': websocket(`ws://127.0.0.1:${port('HTTP')}/ws`, ['amqp']),
  'a secure WebSocket': websocket(`wss://localhost:${port('ANYS')}/`, ['binary', 'AMQPWSB10']),
}

for (const [name, options] of Object.entries(TRANSPORTS)) {
  test(`a large message over ${name}`, async (t) => {
    const [connection, queue, body] = [await connect(t, options), randomUUID(), randomBytes(400_000)]
    const next = inbox(connection.open_receiver(queue))
    connection.open_sender(queue).send({ body, durable: true, application_properties: { n: 1 } })
    const { message } = await next()
    assert.deepEqual([message.body, message.application_properties], [body, { n: 1 }])
  })
}

test('every outcome, a selector and drain', async (t) => {
  const [connection, address] = [await connect(t), randomUUID()]
  const source = { address, filter: rhea.filter.selector('n = 2') }
  const receiver = connection.open_receiver({ source, autoaccept: false, credit_window: 0 })
  const [next, sender] = [inbox(receiver), connection.open_sender(address)]
  for (const n of [1, 2]) sender.send({ body: n, application_properties: { n } })
  receiver.add_credit(10)
  for (const [outcome, count, fields] of [['release', 0], ['modified', 0, { delivery_failed: true }], ['reject', 1]]) {
    const { message, delivery } = await next()
    assert.deepEqual([message.body, message.delivery_count], [2, count])
    delivery[outcome](fields)
  }
  receiver.drain_credit()
  await once(receiver, 'receiver_drained')
  assert.equal(receiver.credit, 0)
})

test('100,000 anonymous sends arrive in order through one session', async (t) => {
  const connection = await connect(t)
  const receiver = connection.open_receiver({ source: { dynamic: true } })
  await once(receiver, 'receiver_open')
  const [next, sender, total] = [inbox(receiver), connection.open_sender({ target: {} }), 100_000]
  let sent = 0
  sender.on('sendable', () => {
    while (sender.sendable() && sent < total) sender.send({ to: receiver.source.address, body: `${sent++}` })
  })
  for (let n = 0; n < total; n++) assert.equal((await next()).message.body, `${n}`)
})

test('an unsettled message comes again after a reconnect', async (t) => {
  const [connection, source] = [await connect(t, { reconnect: 10 }), randomUUID()]
  const next = inbox(connection.open_receiver({ source, autoaccept: false }))
  connection.on('disconnected', () => {})
  connection.open_sender(source).send({ body: 'again' })
  await next()
  connection.socket.destroy(new Error('the network failed'))
  const { message } = await next()
  assert.deepEqual([message.body, message.first_acquirer, message.delivery_count], ['again', false, 1])
})
