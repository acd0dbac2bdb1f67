// One message in a dialog: its body, its properties, and its dead-letter history.

import { get } from '../../api.js'
import { el, fill, link } from '../../dom.js'
import { bytes, count, date, duration, plain } from '../../format.js'
import { need } from '../../permissions.js'
import { protocolBadge } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { notice, properties } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { inform } from '../../ui/dialog.js'
import { segments } from '../../ui/list.js'
import { WHOLE_BYTES, bytesOf, download, isCut, mustBeWhole, readable } from './body.js'
import { pathOf } from './model.js'
import { publish } from './publish.js'
import { republishWarning } from './republish.js'

/** @typedef {import('./body.js').Payload} Payload */
/** @typedef {Api.BrowsedMessage & Partial<Pick<Api.StreamMessage, 'offset' | 'appended_at'>>} Message */

/** The broker writes these for a dead letter. The dialog shows them as its history. */
const DEATH_HEADERS = /^x-(death|(first|last)-death-(exchange|queue|reason))$/

/** @type {Record<string, string>} */
const REASONS = { rejected: 'Rejected', expired: 'Expired', maxlen: 'Maximum length exceeded',
  delivery_limit: 'Delivery limit reached' }

/** @type {Partial<Record<keyof Api.MessageProperties, string>>} */
const PROPERTIES = { content_type: 'Content type', content_encoding: 'Content encoding', priority: 'Priority',
  correlation_id: 'Correlation ID', reply_to: 'Reply to', user_id: 'User', app_id: 'Application' }

/** @type {Record<Api.BodyFormat, string>} */
const FORMATS = { gzip: 'gzip', cbor: 'CBOR', message_pack: 'MessagePack', kpl: 'KPL' }

/** Why a dead letter is here. @param {Api.MessageDeath} death */
export const deathOf = ({ queue, reason, count }) =>
  `${REASONS[reason] ?? reason} in ${sourceName(queue)}${count > 1 ? ` (${count} times)` : ''}`

/** Users cannot open the queues in which bridges and SNS keep messages. @param {string} queue */
export const sourceName = (queue) => queue.replace(/^amq\.bridge\./, 'bridge ').replace(/^amq\.sns\./, 'SNS subscription ')
  .replace(/^amq\.delayed\.$/, 'the scheduler').replace(/^amq\.delayed\./, 'exchange ')

/**
 * One message with as much of its body as can be shown.
 * @param {{ vhost: string, name: string }} queue
 * @param {number} sequence
 * @param {boolean} [decodes]
 * @returns {Promise<Api.BrowsedMessage>}
 */
export async function loadMessage(queue, sequence, decodes = false) {
  const words = new URLSearchParams({ sequences: String(sequence), limit: '1', truncate: String(WHOLE_BYTES), decode: String(decodes) })
  /** @type {Api.MessagePage} */
  const { messages } = await get(`${pathOf(queue)}/messages?${words}`)
  if (messages.length === 0) throw new Error('The message has left the queue.')
  return messages[0]
}

/**
 * @param {{ vhost: string, name: string }} queue
 * @param {Message} message
 * @param {() => void} onSent
 * @param {() => Promise<Api.BrowsedMessage>} [loadWhole]
 */
export function showMessage(queue, message, onSent, loadWhole = () => loadMessage(queue, message.sequence, true)) {
  const whole = async () => isCut(message) ? mustBeWhole(await loadWhole()) : message
  const number = message.offset ?? message.sequence
  const again = button('Publish again', async () => {
    // A toast would be behind this dialog.
    dialog.close()
    const { payload: body, payload_encoding: encoding, properties, exchange, routing_key: routingKey } = await whole()
    publish(queue.vhost, { body, encoding, properties, exchange, routingKey, warning: republishWarning(message) }, onSent)
  }, { icon: 'send', needs: [need('write_exchange', { vhost: queue.vhost })] })
  const headers = Object.entries(message.properties.headers ?? {}).filter(([name]) =>
    !(message.deaths.length > 0 && DEATH_HEADERS.test(name)) && !(name === 'MessageDeduplicationId' && message.deduplication_id))
  const dialog = inform({ title: `Message ${'offset' in message ? 'at offset ' : ''}${number}`, isWide: true, content: [
    bodyView(message, `message-${number}`, loadWhole),
    properties(details(message)).node,
    namedValues(/^S[QN]S$/.test(message.protocol) ? 'Message attributes' : 'Headers',
      headers.map(([name, value]) => [name, plain(value)])),
    message.deaths.length > 0 && el('section', { class: 'message-part' }, el('h3', {}, 'Dead-letter history'),
      el('ol', {}, ...message.deaths.toReversed().map((death) => el('li', {},
        sourceName(death.queue) !== death.queue ? deathOf(death)
          : el('a', { href: link('queues', queue.vhost, death.queue) }, deathOf(death)), ' ',
        el('span', { class: 'muted' }, date(death.first_at)))))),
  ] })
  dialog.querySelector('.buttons')?.prepend(again)
}

/** @param {Message} message @returns {import('../../ui/card.js').Property[]} */
function details(message) {
  const { properties: given, protocol, sqs_message_id: sqsId, appended_at: appended } = message
  const sent = appended ?? message.sent_at ?? Date.now() - message.waited_ms
  /** @param {string} label @param {unknown} value @returns {import('../../ui/card.js').Property} */
  const ifSet = (label, value) => value !== undefined && [label, plain(value)]
  const { timestamp, expiration } = given
  const isStampedBySender = timestamp !== undefined && timestamp !== null && timestamp !== Math.floor(sent / 1_000)
  return [
    ['Protocol', protocol !== 'unknown' && protocolBadge(protocol)],
    [appended ? 'Appended' : 'Sent', date(sent)],
    !appended && ['Receive count', `${count(message.delivery_count)}${message.redelivered ? ' (redelivered)' : ''}`],
    ifSet('SQS message ID', sqsId),
    given.message_id !== sqsId && ifSet('Message ID', given.message_id),
    ifSet('Message group ID', message.group_id),
    ifSet('Deduplication ID', message.deduplication_id),
    ifSet('Subject', message.subject ?? given.type),
    ['Exchange', message.exchange || 'Default exchange'],
    ['Routing key', message.routing_key],
    ['Delivery mode', given.delivery_mode === 2 ? 'Persistent' : 'Transient'],
    ...Object.entries(PROPERTIES).map(([name, label]) =>
      ifSet(label, given[/** @type {keyof typeof given} */ (name)])),
    expiration !== undefined && ['TTL', Number(expiration) < 1_000 ? `${expiration} ms` : duration(Number(expiration) / 1_000)],
    isStampedBySender && ['Timestamp', Math.abs(timestamp) < 8e12 ? date(timestamp * 1_000) : plain(timestamp)],
  ]
}

/** @param {string} title @param {[string, string][]} all */
export const namedValues = (title, all) => all.length > 0 &&
  el('section', { class: 'message-part' }, el('h3', {}, title), properties(all, { isNarrow: true }).node)

/**
 * @param {Payload} first
 * @param {string} fileName
 * @param {() => Promise<Payload>} loadWhole gets more of a body that is cut
 */
export function bodyView(first, fileName, loadWhole) {
  let shown = first
  let isOriginal = false
  const visible = () => isOriginal ? shown : shown.decoded ?? shown
  const views = first.decoded && segments('Body view', [{ name: 'decoded', label: 'Decoded' }, { name: 'original', label: 'Original' }],
    'decoded', (name) => {
      isOriginal = name === 'original'
      show()
    })
  const [about, content] = [el('span', { class: 'muted' }), el('div', { class: 'stack' })]
  const error = el('p', { class: 'error', role: 'alert' })
  /** @param {() => void} [then] */
  const withWhole = async (then) => {
    try {
      if (isCut(visible())) shown = await loadWhole()
      show()
      then?.()
    } catch (failure) {
      fill(error, failure instanceof Error ? failure.message : String(failure))
    }
  }
  const more = button('Show all', () => withWhole(), { kind: 'quiet' })
  const save = button('Download', () => withWhole(() => download(bytesOf(mustBeWhole(visible())), fileName)), { kind: 'quiet', icon: 'download' })

  function show() {
    const [body, decoded] = [visible(), isOriginal ? null : shown.decoded]
    const { kind, text } = readable(body)
    const origin = decoded ? ` decoded from ${decoded.formats.map((name) => FORMATS[name]).join(' + ')}` : ''
    const part = isCut(body) ? `, of which the first ${bytes(bytesOf(body).length)} are loaded` : ''
    fill(about, body.payload_bytes === 0 ? 'Empty' : `${kind}${origin}, ${bytes(body.payload_bytes)}${part}`)
    fill(content, decoded?.partial && notice('warning', 'Decoding stopped at the limit of 1 MiB. Download the original for the rest.'),
      body.payload_bytes > 0 && codeBlock(text, 'Body'))
    more.hidden = shown !== first || !isCut(body)
    save.hidden = shown.payload_bytes === 0
  }
  show()
  return el('section', { class: 'message-part' }, el('div', { class: 'message-head' }, el('h3', {}, 'Body'), about,
    actions(views?.node, more, save)), error, content)
}
