// SMS, push notifications and email that the broker has captured instead of sending them.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { date } from '../../format.js'
import { need } from '../../permissions.js'
import { badge } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState, notice, properties, slot } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { ask, inform } from '../../ui/dialog.js'
import { localList } from '../../ui/list.js'

/** @type {Record<string, string>} */
const CHANNELS = { sms: 'SMS', push: 'Push', mail: 'Email' }
const PREVIEW_LENGTH = 80

/** @param {Api.CapturedMessage} message */
const recipient = ({ to }) => to.replace(/^arn:.*:endpoint\//, '')

/** The broker keeps at most 1,000 messages of each channel. @param {string} vhost */
export function captured(vhost) {
  const own = path`sns/${vhost}/captured`
  const mode = slot()

  /** @param {import('../../ui/list.js').Selection} selection @returns {Promise<Api.CapturedMessage[]>} */
  async function load({ kind }) {
    /** @type {Api.CapturedMessages} */
    const { capture, items } = await get(Object.hasOwn(CHANNELS, kind) ? `${own}?channel=${kind}` : own)
    mode.update(capture
      ? notice('warning', el('b', {}, 'Capture is on. '), 'SMS, push notifications and email are not sent.')
      : notice('info', el('b', {}, 'Capture is off. '), 'For development, set ',
        el('code', {}, 'aws.sns.capture = true'), ' to collect messages here instead of sending them.'))
    return items
  }
  const purge = () => ask({
    title: 'Delete all captured messages?', action: 'Delete', isDangerous: true, done: 'Captured messages deleted.',
    content: [el('p', {}, `The captured SMS, push notifications and email of virtual host ${vhost} will be deleted.`)],
    requests: () => [{ method: 'DELETE', path: own }],
  })
  const list = localList({
    what: 'captured messages', sort: 'timestamp', isReverse: true, load, placeholder: 'Filter by recipient or text',
    key: (/** @type {Api.CapturedMessage} */ m) => `${m.timestamp} ${m.message_id} ${m.to}`,
    kinds: Object.entries(CHANNELS).map(([name, label]) => ({ name, label, query: '' })),
    actions: [button('Delete all', purge, { kind: 'danger', needs: [need('captured_messages', { vhost })] })],
    columns: [
      { label: 'Recipient', sort: 'to', text: recipient },
      { label: 'Time', sort: 'timestamp', isWide: true, text: (m) => date(m.timestamp) },
      { label: 'Channel', sort: 'channel', isWide: true, content: (m) => badge(CHANNELS[m.channel] ?? m.channel) },
      { label: 'Message', text: ({ text }) =>
        text.length > PREVIEW_LENGTH ? `${text.slice(0, PREVIEW_LENGTH)}…` : text },
      { label: '', control: (m) => button('View', () => view(m),
        { kind: 'quiet', name: `View the message to ${m.to}` }) },
    ],
    empty: emptyState({ icon: 'inbox', title: 'No captured messages' }),
  })
  return { content: [mode.node, list.node], refresh: list.refresh }
}

/** @param {Api.CapturedMessage} message */
function view(message) {
  inform({ title: `${CHANNELS[message.channel]} to ${recipient(message)}`, isWide: true, content: [
    properties([['Time', date(message.timestamp)], ['Message ID', message.message_id],
      ...Object.entries(/** @type {Record<string, string>} */ (message.attributes))], { isNarrow: true }).node,
    codeBlock(message.text, 'message')] })
}
