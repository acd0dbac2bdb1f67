// A minimal MQTT 3.1.1 client over the broker's WebSocket, for the test client.

const SUBPROTOCOL = 'mqtt'
const KEEP_ALIVE_S = 60
const TIMEOUT_MS = 10_000

/** Kinds of packets, with the flags that they must have. */
const CONNECT = 0x10
const CONNACK = 0x20
const PUBLISH = 0x30
const PUBACK = 0x40
const SUBSCRIBE = 0x82
const SUBACK = 0x90
const PINGREQ = 0xc0
const DISCONNECT = 0xe0

/** What a subscription is refused with. */
const SUBSCRIPTION_REFUSED = 0x80

/** @type {Record<number, string>} by the code of a CONNACK. The broker does not tell a client that it is blocked. */
const REFUSALS = {
  3: 'The broker is unavailable, or a connection limit is reached',
  4: 'The login was refused: the user is unknown or blocked, or the password is wrong',
  5: 'Access was refused: the user may have no permissions in this virtual host',
}

/** The broker has refused the connection. */
export class Refused extends Error {}

/** @typedef {{ topic: string, payload: Uint8Array, isRetained: boolean }} Received */
/** @typedef {Uint8Array<ArrayBuffer>} Bytes */

/** @param {number} value */
const short = (value) => [value >> 8, value & 0xff]

/** A string with its length. @param {string} text */
function string(text) {
  const bytes = new TextEncoder().encode(text)
  if (bytes.length > 0xffff) throw new Error('The text is too long for MQTT')
  return [...short(bytes.length), ...bytes]
}

/**
 * @param {number} kind
 * @param {...Iterable<number>} parts
 * @returns {Bytes}
 */
export function packet(kind, ...parts) {
  const body = parts.flatMap((part) => [...part])
  const head = [kind]
  let left = body.length
  do {
    head.push(left % 128 + (left >= 128 ? 128 : 0))
    left = Math.floor(left / 128)
  } while (left > 0)
  return Uint8Array.from([...head, ...body])
}

/**
 * Takes the first packet off `bytes`.
 * @param {Bytes} bytes
 * @returns {{ first: number, body: Bytes, rest: Bytes } | null} `null` if it is not there as a whole
 */
export function split(bytes) {
  let length = 0
  let at = 1
  for (let factor = 1; ; factor *= 128, at += 1) {
    if (at >= bytes.length || at > 4) return null
    length += (bytes[at] & 127) * factor
    if (bytes[at] < 128) break
  }
  const start = at + 1
  if (bytes.length < start + length) return null
  return { first: bytes[0], body: bytes.slice(start, start + length), rest: bytes.slice(start + length) }
}

/** A message of QoS 0, the only one that is subscribed to. @param {number} first @param {Bytes} body */
export function message(first, body) {
  const end = 2 + (body[0] << 8 | body[1])
  const topic = new TextDecoder().decode(body.slice(2, end))
  return { topic, payload: body.slice(end), isRetained: (first & 1) === 1 }
}

/**
 * Logs in, and returns what can be done.
 * @param {{ user: string, password: string, clientId?: string }} login
 * @param {{ onMessage: (message: Received) => void, onClose: () => void }} events
 */
export async function connect({ user, password, clientId = '' }, { onMessage, onClose }) {
  const url = new URL('ws', document.baseURI)
  url.protocol = url.protocol === 'https:' ? 'wss:' : 'ws:'
  const socket = new WebSocket(url, SUBPROTOCOL)
  socket.binaryType = 'arraybuffer'
  /** @type {Map<number, (code: number) => void>} what waits for an answer, by the packet's number; 0 is the login */
  const waiting = new Map()
  /** @type {Bytes} */
  let received = new Uint8Array()
  let last = 0

  /** @param {number} first @param {Bytes} body */
  function handle(first, body) {
    const kind = first & 0xf0
    if (kind === PUBLISH) onMessage(message(first, body))
    const number = kind === CONNACK ? 0 : body[0] << 8 | body[1]
    if (kind === CONNACK || kind === SUBACK || kind === PUBACK) {
      waiting.get(number)?.(kind === CONNACK ? body[1] : body[2] ?? 0)
      waiting.delete(number)
    }
  }

  socket.addEventListener('message', ({ data }) => {
    const bytes = new Uint8Array(received.length + data.byteLength)
    bytes.set(received)
    bytes.set(new Uint8Array(data), received.length)
    received = bytes
    for (let next = split(received); next; next = split(received)) {
      received = next.rest
      handle(next.first, next.body)
    }
  })

  /** Sends a packet, and returns the code of its answer. @param {number} number @param {Bytes} bytes */
  function ask(number, bytes) {
    return new Promise((/** @type {(code: number) => void} */ resolve, reject) => {
      const timer = setTimeout(() => reject(new Error('The broker is not responding')), TIMEOUT_MS)
      const end = () => { clearTimeout(timer); reject(new Error('The connection is closed')) }
      socket.addEventListener('close', end, { once: true })
      waiting.set(number, (code) => {
        clearTimeout(timer)
        socket.removeEventListener('close', end)
        resolve(code)
      })
      socket.send(bytes)
    })
  }
  const number = () => {
    last = last % 0xffff + 1
    return last
  }

  await new Promise((resolve, reject) => {
    socket.addEventListener('open', resolve, { once: true })
    // Browsers do not expose the reason.
    socket.addEventListener('close', () => reject(new Error('The broker refused the WebSocket connection. ' +
      `Check that websocket.origins includes ${location.origin}`)), { once: true })
  })
  const login = packet(CONNECT, string('MQTT'), [4, 0xc2], short(KEEP_ALIVE_S), string(clientId),
    string(user), string(password))
  const refusal = await ask(0, login).catch((error) => {
    socket.close()
    throw error
  })
  if (refusal !== 0) {
    socket.close()
    throw new Refused(REFUSALS[refusal] ?? `The broker refused the connection (code ${refusal})`)
  }
  const pinging = setInterval(() => socket.send(packet(PINGREQ)), KEEP_ALIVE_S * 500)
  socket.addEventListener('close', () => {
    clearInterval(pinging)
    onClose()
  })
  return {
    /** @param {string} filter */
    async subscribe(filter) {
      const id = number()
      const code = await ask(id, packet(SUBSCRIBE, short(id), string(filter), [0]))
      if (code === SUBSCRIPTION_REFUSED) throw new Error(`You may not subscribe to ${filter}`)
    },
    /**
     * Returns once the broker has the message.
     * @param {string} topic @param {string} text @param {boolean} isRetained
     */
    async publish(topic, text, isRetained) {
      const id = number()
      const qos1 = 2
      await ask(id, packet(PUBLISH | qos1 | Number(isRetained), string(topic), short(id),
        new TextEncoder().encode(text)))
    },
    close() {
      if (socket.readyState === WebSocket.OPEN) socket.send(packet(DISCONNECT))
      socket.close()
    },
  }
}
