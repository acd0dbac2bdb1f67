// Message bodies in a readable form, chosen by their content and not by their content type.

import { el } from '../../dom.js'
import { bytes } from '../../format.js'

/** @typedef {Pick<Api.BrowsedMessage, 'payload' | 'payload_encoding' | 'payload_bytes' | 'decoded'>} Payload */

/** The most that is loaded of a body. */
export const WHOLE_BYTES = 16 * 1024 * 1024

const HEX_COLUMNS = 16
/** Without a limit, the indentation of nested arrays grows quadratically. */
const INDENT_MAX = 20

/**
 * The bytes of a payload, as far as they were sent.
 * @param {Payload} message
 */
export function bytesOf({ payload, payload_encoding: encoding }) {
  if (encoding !== 'base64') return new TextEncoder().encode(payload)
  return Uint8Array.from(atob(payload), (character) => character.charCodeAt(0))
}

/** @param {string} text @returns {Payload} */
export const payloadOf = (text) =>
  ({ payload: text, payload_encoding: 'string', payload_bytes: new TextEncoder().encode(text).length })

/** @param {BlobPart} content @param {string} name */
export function download(content, name) {
  const url = URL.createObjectURL(new Blob([content]))
  el('a', { href: url, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/** Whether more is in the queue than was sent. @param {Payload} message */
export const isCut = (message) => bytesOf(message).length < message.payload_bytes

/** A part of a body must not pass for all of it. @template {Payload} T @param {T} message */
export function mustBeWhole(message) {
  if (!isCut(message)) return message
  throw new Error(`The body has ${bytes(message.payload_bytes)}, and the console loads at most ${bytes(WHOLE_BYTES)}. ` +
    'Use a messaging client for it.')
}

/**
 * A body as text, and what it is.
 * @param {Payload} message
 * @returns {{ kind: string, text: string }}
 */
export function readable(message) {
  if (message.payload_bytes === 0) return { kind: 'Empty', text: '' }
  if (message.payload_encoding === 'base64') return { kind: 'Binary', text: hex(bytesOf(message)) }
  const text = message.payload
  const start = text.trimStart()[0]
  if (start === '{' || start === '[') {
    const indented = indentedJson(text)
    if (indented !== null || isCut(message)) return { kind: 'JSON', text: indented ?? text }
  }
  if (/^\s*<[?!a-z]/i.test(text)) return { kind: 'XML', text }
  return { kind: 'Text', text }
}

/** A body in one line. @param {Payload} message @returns {string} */
export function glance(message) {
  if (message.decoded) return glance(message.decoded)
  if (message.payload_bytes === 0) return '(empty)'
  if (message.payload_encoding === 'base64') {
    return [...bytesOf(message).slice(0, HEX_COLUMNS)].map(hexOf).join(' ')
  }
  return message.payload.slice(0, 300).replace(/\s+/g, ' ').trim() || '(blank)'
}

/**
 * JSON with line breaks. Every token stays as it was sent: a parser would round large numbers.
 * @param {string} text
 * @returns {string | null} `null` if it is not JSON
 */
export function indentedJson(text) {
  try {
    JSON.parse(text)
  } catch {
    return null
  }
  let depth = 0
  let out = ''
  // Reading the end of `out` would be slow for a long body.
  let last = ''
  const line = () => `\n${'  '.repeat(Math.min(depth, INDENT_MAX))}`
  for (const token of text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s{}[\],:"]+/gs) ?? []) {
    const isOpen = last === '{' || last === '['
    last = token
    if (token === '}' || token === ']') {
      depth -= 1
      out += isOpen ? token : line() + token
    } else {
      if (isOpen) out += line()
      if (token === '{' || token === '[') depth += 1
      out += token === ':' ? ': ' : token
      if (token === ',') out += line()
    }
  }
  return out
}

/** @param {number} byte */
const hexOf = (byte) => byte.toString(16).padStart(2, '0')

/** Offsets, bytes, and printable characters. @param {Uint8Array} body */
function hex(body) {
  const lines = []
  for (let at = 0; at < body.length; at += HEX_COLUMNS) {
    const row = [...body.slice(at, at + HEX_COLUMNS)]
    const characters = row.map((byte) => byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·')
    lines.push(`${at.toString(16).padStart(6, '0')}  ${
      row.map(hexOf).join(' ').padEnd(HEX_COLUMNS * 3)} ${characters.join('')}`)
  }
  return lines.join('\n')
}
