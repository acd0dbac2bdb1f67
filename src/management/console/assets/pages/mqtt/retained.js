// Retained messages under their MQTT topics.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { ago, bytes, date } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState, notice, properties } from '../../ui/card.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { ask, inform } from '../../ui/dialog.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { bytesOf, download, glance, isCut, readable } from '../queues/body.js'

/**
 * A message that the user has permission to read.
 * @typedef {import('../../api.js').With<Api.RetainedTopicDetails, 'payload' | 'payload_encoding'>} Readable
 */

/** More makes the dialog slow; the download has all of it. */
const SHOWN_BYTES_MAX = 256 * 1024

/** @param {Api.RetainedTopic} message */
const pathOf = ({ vhost, topic }) => path`mqtt/retained/${vhost}/${topic}`

export function retainedList() {
  return explained(serverList({
    path: (vhost) => vhost ? path`mqtt/retained/${vhost}` : 'mqtt/retained',
    what: 'retained messages', sort: 'topic', hasVhosts: true, placeholder: 'Text, or a filter like a/+/b',
    toggle: { label: 'Show $SYS topics', off: 'system=false' },
    key: (/** @type {Api.RetainedTopic} */ message) => JSON.stringify([message.vhost, message.topic]),
    columns: [
      { label: 'Topic', sort: 'topic', control: (message) => {
        const open = button(message.topic, () => show(message), { kind: 'quiet' })
        open.classList.add('topic-name')
        open.title = message.topic
        return open
      } },
      { label: 'Payload', isWide: true, content: (message) => message.payload === null
        ? el('span', { class: 'muted' }, 'No read permission')
        : el('code', { class: 'excerpt' }, glance(/** @type {Readable} */ (message))) },
      { label: 'Virtual host', text: (message) => message.vhost, sort: 'vhost', isWide: true },
      { label: 'QoS', text: (message) => String(message.qos), sort: 'qos', isNumber: true, isWide: true },
      { label: 'Size', text: (message) => bytes(message.payload_bytes), sort: 'payload_bytes', isNumber: true,
        isWide: true },
      { label: 'Published', text: (message) => ago(message.since), sort: 'since', isNumber: true, isWide: true },
      { label: '', isWide: true, control: (message) => button('Delete', () => remove(message),
        { kind: 'quiet danger', name: `Delete the retained message of ${message.topic}`,
          needs: [need('write_mqtt_topic', { vhost: message.vhost, name: message.topic })] }) },
    ],
    empty: emptyState({ icon: 'message', title: 'No retained messages',
      text: 'A message published with the retain flag stays at its topic, and every new subscriber receives it.' }),
  }))
}

/** @param {Api.RetainedTopic} row */
async function show(row) {
  /** @type {Readable} */
  const message = await get(`${pathOf(row)}?truncate=${SHOWN_BYTES_MAX}`)
  const details = properties([
    ['Topic', copyable(message.topic, 'topic')], ['Virtual host', message.vhost], ['QoS', String(message.qos)],
    ['Size', bytes(message.payload_bytes)], ['Content type', message.content_type],
    ['User', message.user], ['Client ID', message.client_id],
    ['Published', date(message.since)], ['Expires', message.expires_at === null ? 'Never' : date(message.expires_at)],
  ])
  const dialog = inform({ title: 'Retained message', isWide: true, content: [details.node,
    isCut(message) && notice('info', `Showing the first ${bytes(SHOWN_BYTES_MAX)}. Download the payload for the rest.`),
    codeBlock(readable(message).text, 'payload'),
    el('div', { class: 'actions' }, button('Download', () => save(row), { icon: 'download' }),
      button('Delete', () => {
        dialog.close()
        remove(row)
      }, { kind: 'danger', icon: 'trash',
        needs: [need('write_mqtt_topic', { vhost: message.vhost, name: message.topic })] }),
      message.user !== null && button('Delete all of this publisher', () => {
        dialog.close()
        removeAllOfPublisher(message)
      }, { kind: 'quiet danger', needs: [need('write_mqtt_topic', { vhost: message.vhost, name: message.topic })] }))] })
}

/** @param {Api.RetainedTopic} row */
const save = async (row) =>
  download(bytesOf(/** @type {Readable} */ (await get(pathOf(row)))), row.topic.replaceAll('/', '_'))

/** @param {Api.RetainedTopic} message */
function remove(message) {
  ask({
    title: `Delete the retained message of ${message.topic}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, 'New subscribers will no longer receive it. Current subscribers receive an empty message.')],
    requests: () => [{ method: 'DELETE', path: pathOf(message) }],
    done: 'Retained message deleted.',
  })
}

/** @param {Api.RetainedTopic} message */
function removeAllOfPublisher({ vhost, user, client_id: client }) {
  const selection = new URLSearchParams({ user: user ?? '', client_id: client ?? '', permanent: 'true' })
  ask({
    title: `Delete all retained messages of ${client ? `client ${client}` : `user ${user}`}?`, action: 'Delete all',
    isDangerous: true,
    content: [el('p', {}, 'New subscribers will no longer receive them. Current subscribers receive an empty message for each.')],
    requests: () => [{ method: 'DELETE', path: `${path`mqtt/retained/${vhost}`}?${selection}` }],
    done: 'Retained messages deleted.',
  })
}
