// Publishing a message from here.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { ask } from '../../ui/dialog.js'
import { OF_THE_WAY } from './message.js'

/**
 * What a new message begins with.
 * @typedef {object} Draft
 * @property {string} [exchange]
 * @property {string} [routingKey]
 * @property {string} [body]
 * @property {string} [encoding]
 * @property {Record<string, any>} [properties]
 */

/** @param {unknown} value */
const asText = (value) => typeof value === 'object' ? JSON.stringify(value) : String(value)

/**
 * Headers, one a line. What looks like a number or a boolean is one.
 * @param {string} text
 * @param {Record<string, unknown>} [before] headers that keep their type if their text is the same
 */
export function headersFrom(text, before = {}) {
  const lines = text.split('\n').filter((line) => line.trim())
  return Object.fromEntries(lines.map((line) => {
    const at = line.indexOf('=')
    if (at < 1) throw new Error(`Headers: “${line}” lacks “name=value”.`)
    const [name, value] = [line.slice(0, at).trim(), line.slice(at + 1).trim()]
    if (Object.hasOwn(before, name) && asText(before[name]).trim() === value) return [name, before[name]]
    if (/^-?(0|[1-9]\d{0,14})(\.\d+)?$/.test(value)) return [name, Number(value)]
    return [name, value === 'true' ? true : value === 'false' ? false : value]
  }))
}

/** @param {Record<string, any>} headers */
const asLines = (headers) => Object.entries(headers).filter(([name]) => !OF_THE_WAY.test(name))
  .map(([name, value]) => `${name}=${asText(value)}`).join('\n')

/**
 * @param {string} vhost
 * @param {Draft} [draft]
 * @param {() => void} [then]
 */
export async function publish(vhost, draft = {}, then) {
  /** @type {{ name: string, internal: boolean }[]} */
  const all = await get(path`exchanges/${vhost}`)
  const usable = all.filter(({ internal }) => !internal)
  const { properties = {} } = draft
  const exchange = select({}, usable.map(({ name }) => [name, name || 'Default exchange: to the queue of that name']),
    draft.exchange ?? '')
  const key = el('input', { value: draft.routingKey ?? '', spellcheck: 'false' })
  const body = el('textarea', { rows: 6, spellcheck: 'false', class: 'code' }, draft.body ?? '')
  // Browsers end lines with one character, whatever the message has.
  const untouched = body.value
  const type = el('input', { value: properties.content_type ?? '', placeholder: 'Not set', spellcheck: 'false' })
  const headers = el('textarea', { rows: 3, spellcheck: 'false', class: 'code', placeholder: 'region=eu' },
    asLines(properties.headers ?? {}))
  const durable = el('input', { type: 'checkbox', checked: (properties.delivery_mode ?? 2) === 2 })
  const isBinary = draft.encoding === 'base64'
  const request = () => {
    // Another user's name would be refused, and what has expired would expire again.
    const { headers: _, content_type: __, expiration: ___, user_id: ____, ...others } = properties
    return { routing_key: key.value, payload: body.value === untouched ? draft.body ?? '' : body.value,
      payload_encoding: isBinary ? 'base64' : 'string',
      properties: { ...others, ...type.value && { content_type: type.value },
        delivery_mode: durable.checked ? 2 : 1, headers: headersFrom(headers.value, properties.headers) } }
  }
  ask({
    title: 'Publish a message', action: 'Publish',
    content: [field('Exchange', exchange), field('Routing key', key),
      field(isBinary ? 'Body, in Base64' : 'Body', body), field('Content type', type),
      el('details', {}, el('summary', {}, 'Headers and more'),
        field('Headers', headers, 'One a line: name=value.'),
        el('label', { class: 'check' }, durable, 'Survives a restart (persistent)'))],
    requests: () => [{ method: 'POST', body: request(),
      path: `${path`exchanges/${vhost}/${exchange.value || 'amq.default'}`}/publish` }],
    done: 'Published.',
    check: ([answer]) => answer?.routed === false
      ? 'It reached no queue: nothing is bound for this routing key. The message is gone.' : null,
    then,
  })
}
