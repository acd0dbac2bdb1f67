// One message: its body, its properties, and the way it has taken.

import { el, fill, link } from '../../dom.js'
import { bytes, counted, date, duration, plain } from '../../format.js'
import { button } from '../../ui/button.js'
import { announce } from '../../ui/toast.js'
import { bytesOf, isCut, readable } from './body.js'

/**
 * @typedef {object} Death
 * @property {string} queue
 * @property {string} reason
 * @property {number} count
 * @property {number} first_at
 */

/**
 * A message as the API shows it.
 * @typedef {object} MessageFields
 * @property {number} sequence
 * @property {string} exchange
 * @property {string} routing_key
 * @property {boolean} redelivered
 * @property {number} delivery_count
 * @property {number} waited_ms
 * @property {string} protocol
 * @property {Record<string, any>} properties
 * @property {Death[]} deaths
 *
 * @typedef {MessageFields & import('./body.js').Payload} Message
 */

/** @type {Record<string, string>} */
const REASONS = { rejected: 'rejected', expired: 'expired', maxlen: 'queue was full',
  delivery_limit: 'delivered too often' }

/** @type {Record<string, string>} */
const NAMES = { content_type: 'Content type', content_encoding: 'Content encoding', priority: 'Priority',
  correlation_id: 'Correlation id', reply_to: 'Reply to', expiration: 'Expires after (ms)',
  message_id: 'Message id', timestamp: 'Made at', type: 'Type', user_id: 'User', app_id: 'Application' }

/** Headers that say how a message has come. That is not true of a new one with the same body. */
export const OF_THE_WAY = /^x-(death|first-death-.*|last-death-.*|delivery-count|acquired-count)$/

/** Why a dead letter is here, in a few words. @param {Death} death */
export const died = ({ queue, reason, count }) =>
  `${REASONS[reason] ?? reason} in ${queue}${count > 1 ? ` (${count}×)` : ''}`

/** @param {string} vhost @param {Message} message */
function way(vhost, { deaths }) {
  if (deaths.length === 0) return null
  return el('div', {}, el('h3', {}, 'Its way'), el('ol', { class: 'way' },
    ...deaths.toReversed().map((death) => el('li', {},
      el('a', { href: link('queues', vhost, death.queue) }, death.queue), ' ',
      el('span', { class: 'muted' }, `${REASONS[death.reason] ?? death.reason}${
        death.count > 1 ? `, ${death.count} times` : ''}, first ${date(death.first_at)}`))),
    el('li', {}, 'here')))
}

/** @param {Message} message */
function facts(message) {
  const { properties, protocol, exchange, routing_key: key } = message
  /** @type {[string, string][]} */
  const rows = [['Exchange', exchange || 'default exchange'], ['Routing key', key],
    ['Waits since', date(Date.now() - message.waited_ms)], ['Published by', protocol],
    ['Survives a restart', properties.delivery_mode === 2 ? 'yes' : 'no']]
  for (const [name, label] of Object.entries(NAMES)) {
    const value = properties[name]
    if (value === undefined) continue
    rows.push([label, name === 'timestamp' ? date(value * 1_000) : plain(value)])
  }
  if (message.redelivered) rows.push(['Delivered before', 'yes'])
  if (message.delivery_count > 0) {
    rows.push(['Failed before', counted(message.delivery_count, 'delivery', 'deliveries')])
  }
  return table(rows)
}

/** @param {[string, string][]} rows */
const table = (rows) => el('dl', { class: 'facts' },
  ...rows.flatMap(([name, value]) => [el('dt', {}, name), el('dd', {}, value)]))

/** @param {Message} message */
function headers({ properties }) {
  const all = Object.entries(properties.headers ?? {}).filter(([name]) => !OF_THE_WAY.test(name))
  if (all.length === 0) return null
  return el('div', {}, el('h3', {}, 'Headers'),
    table(all.map(([name, value]) => [name, plain(value)])))
}

/**
 * @param {string} vhost
 * @param {Message} message
 * @param {() => Promise<Message>} getWhole asks for more of the body
 */
export function view(vhost, message, getWhole) {
  const body = el('pre', { class: 'body', tabindex: '0', 'aria-label': 'Body' })
  const about = el('p', { class: 'muted' })
  let shown = message
  const more = el('button', { type: 'button', class: 'quiet', onclick: async () => {
    try {
      shown = await getWhole()
    } catch (error) {
      announce(error instanceof Error ? error.message : String(error))
    }
    show()
  } }, 'Show more')
  const save = button('Download', async () => {
    if (isCut(shown)) shown = await getWhole()
    const content = bytesOf(shown)
    download(content, `message-${message.sequence}`)
    if (isCut(shown)) announce(`The file has the first ${bytes(content.length)} only: the body is too long.`)
  }, { kind: 'quiet' })

  function show() {
    const { kind, text } = readable(shown)
    body.hidden = shown.payload_bytes === 0
    fill(body, text)
    more.hidden = !isCut(shown)
    const part = isCut(shown) ? `, the first ${bytes(bytesOf(shown).length)} of them` : ''
    fill(about, `${kind === 'Empty' ? 'The body is empty' : `${kind}, ${bytes(shown.payload_bytes)}${part}`}`,
      ' ', more, shown.payload_bytes > 0 && save)
  }
  show()
  return el('div', { class: 'message' }, el('div', { class: 'content' }, about, body),
    el('div', { class: 'about' }, facts(message), headers(message), way(vhost, message)))
}

/** @param {BlobPart} content @param {string} name */
export function download(content, name) {
  const url = URL.createObjectURL(new Blob([content]))
  el('a', { href: url, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/** How long a message has waited. @param {Message} message */
export const waited = ({ waited_ms: ms }) => duration(ms / 1_000)
