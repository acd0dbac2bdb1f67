// Lasting sessions of MQTT clients, and retained messages.

import { get, path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { bytes, counted, date } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may, userName } from '../../user.js'
import { vhostSelect } from '../queues/queues.js'
import { mqttTry } from './test-client.js'

/**
 * @typedef {object} Session
 * @property {string} client_id
 * @property {string} vhost
 * @property {string} user
 * @property {boolean} connected
 * @property {number | null} ends_at
 * @property {string[]} queues
 */

/** @typedef {{ routing_key: string, payload_bytes: number, since: number, expires_at: number | null }} Retained */

/** MQTT publishes to this exchange. */
const EXCHANGE = 'amq.topic'
const PAGE_SIZE = 100

/** @returns {import('../../routes.js').Page} */
export function mqtt() {
  const verdict = el('p', { class: 'verdict' })
  const sessions = sessionsTable()
  const retained = retainedList()

  async function refresh() {
    /** @type {Session[]} */
    const all = await get('sessions')
    const away = all.filter((session) => !session.connected).length
    setText(verdict, all.length === 0 ? 'No client has a session that outlasts its connection.'
      : `${counted(all.length, 'lasting session')}. ${away === 0 ? 'All clients are connected.'
        : `${counted(away, 'client')} ${away === 1 ? 'is' : 'are'} away.`}`)
    sessions.update(all)
    await retained.refresh()
  }
  return { title: 'MQTT', content: [verdict, sessions.node, retained.node, mqttTry()], refresh }
}

function sessionsTable() {
  return table({
    caption: 'Sessions',
    // Links to queues, and what ending it does, are built once for a key.
    key: (/** @type {Session} */ s) => JSON.stringify([s.vhost, s.client_id, s.connected, ...s.queues]),
    columns: [
      { label: 'Client', text: (s) => s.client_id },
      { label: 'Virtual host', text: (s) => s.vhost, isWide: true },
      { label: 'User', text: (s) => s.user, isWide: true },
      { label: 'Client is', text: (s) => s.connected ? 'connected' : 'away' },
      { label: 'Ends', text: (s) => s.ends_at === null ? '' : date(s.ends_at), isWide: true },
      { label: 'Queues', control: (s) => el('span', {}, ...s.queues.flatMap(
        (name, i) => [i > 0 && ', ', el('a', { href: link('queues', s.vhost, name) }, name)])),
      isWide: true },
      { label: '', control: (s) => button('End', () => end(s), { kind: 'quiet',
        name: `End the session of ${s.client_id}`,
        tag: s.user === userName() || may('administrator') ? undefined : 'administrator' }) },
    ],
  })
}

/** @param {Session} session */
function end({ vhost, client_id: client, queues, connected }) {
  ask({
    title: `End the session of ${client}?`, action: 'End session', isDangerous: true, typed: client,
    content: [el('p', {}, 'Its subscriptions and the messages that wait for it will be deleted',
      queues.length > 0 && ` (${counted(queues.length, 'queue')})`, connected
        ? ', and its connection closed.' : '.')],
    requests: () => [{ method: 'DELETE', path: path`sessions/${vhost}/${client}` }],
    done: 'Session ended.',
  })
}

/** @param {string} vhost @param {string} key */
function forget(vhost, key) {
  ask({
    title: `Delete what is retained at ${key}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, 'Clients that subscribe later will not get it. Those that are there get an empty message.')],
    requests: () => [{ method: 'DELETE', path: path`retained/${vhost}/${EXCHANGE}/${key}` }],
    done: 'Retained message deleted.',
  })
}

/** Retained messages of one virtual host, from a routing key on. */
function retainedList() {
  /** @type {(string | null)[]} after which key each page begins that was opened */
  const starts = [null]
  /** @type {string | null} */
  let next = null
  /** @type {HTMLSelectElement | null} */
  let vhost = null
  const place = el('div', { class: 'bar' })
  const summary = el('span', { class: 'muted' })
  const rows = table({
    caption: 'Retained messages', hasHeading: false, key: (/** @type {Retained} */ r) => r.routing_key,
    columns: [
      { label: 'Routing key', text: (r) => r.routing_key },
      { label: 'Size', text: (r) => bytes(r.payload_bytes), isNumber: true },
      { label: 'Since', text: (r) => date(r.since), isWide: true },
      { label: 'Expires', text: (r) => r.expires_at === null ? 'never' : date(r.expires_at),
        isWide: true },
      { label: '', control: (r) => button('Delete', () => forget(vhost?.value ?? '', r.routing_key),
        { kind: 'quiet', name: `Delete what is retained at ${r.routing_key}` }) },
    ],
  })
  const back = el('button', { type: 'button', onclick: () => { starts.pop(); refreshNow() } }, 'Previous')
  const on = el('button', { type: 'button', onclick: () => { starts.push(next); refreshNow() } }, 'Next')
  const pager = el('nav', { class: 'pager', 'aria-label': 'Pages of retained messages', hidden: true },
    back, on)

  async function refresh() {
    if (!vhost) {
      vhost = await vhostSelect()
      vhost.addEventListener('change', () => { starts.length = 1; refreshNow() })
      place.append(el('label', { class: 'field' }, el('span', {}, 'Virtual host'), vhost), summary)
    }
    if (!vhost.value) return
    const after = starts.at(-1)
    const query = new URLSearchParams({ count: String(PAGE_SIZE), ...after && { after } })
    const answer = await get(`retained/${path`${vhost.value}/${EXCHANGE}`}?${query}`)
    next = answer.next
    rows.update(answer.retained)
    setText(summary, `${counted(answer.messages, 'message')}, ${bytes(answer.bytes)}`)
    pager.hidden = next === null && starts.length === 1
    back.disabled = starts.length === 1
    on.disabled = next === null
  }
  return { node: el('section', {}, el('h2', {}, 'Retained messages'), place, rows.node, pager), refresh }
}
