// All queues, and making one.

import { get, path } from '../../api.js'
import { el, field, fill, link, select, setText } from '../../dom.js'
import { bytes, count, counted, rate } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { sparkline } from '../../ui/chart.js'
import { ask } from '../../ui/dialog.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'

/**
 * @typedef {object} Queue
 * @property {string} name
 * @property {string} vhost
 * @property {string} type
 * @property {boolean} durable
 * @property {boolean} exclusive
 * @property {boolean} auto_delete
 * @property {Record<string, unknown>} arguments
 * @property {string | null} policy
 * @property {string | null} operator_policy
 * @property {number} messages
 * @property {number} messages_ready
 * @property {number} messages_unacknowledged
 * @property {number} message_bytes_ready
 * @property {number} consumers
 * @property {Stats} [message_stats]
 * @property {{ rate: number }} [messages_details]
 * @property {import('./queue.js').Consumer[]} [consumer_details] this and what follows of a single
 *   queue only
 * @property {number} [messages_delayed]
 * @property {number} [oldest_message_age_seconds]
 * @property {Record<string, unknown>} [attributes]
 */

/**
 * @typedef {{ rate: number }} Rate a second
 * @typedef {{ publish_details?: Rate, deliver_get_details?: Rate, ack_details?: Rate }} Stats
 */

const KINDS = [
  { name: 'filled', label: 'With messages', query: 'having=messages' },
  { name: 'growing', label: 'Growing', query: 'having=messages_details.rate' },
  { name: 'unread', label: 'No consumers', query: 'having=messages&without=consumers' },
  { name: 'idle', label: 'Idle',
    query: 'without=message_stats.publish_details.rate,message_stats.deliver_get_details.rate' },
]

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function queues(route) {
  const ticks = ticked()
  const trends = new Trends()
  const list = serverList({
    path: (vhost) => vhost ? path`queues/${vhost}` : 'queues', hasVhosts: true,
    what: 'queues', sort: 'messages_ready', isReverse: true, actions: [button('New queue', newQueue)],
    above: ticks.node, key: keyOf, kinds: KINDS,
    prepare: (rows) => { trends.add(rows); ticks.refresh(rows) },
    columns: [
      { label: '', isFor: 'Choose', isTick: true, control: ticks.box },
      { label: 'Name', text: (q) => q.name, href: (q) => link('queues', q.vhost, q.name), sort: 'name' },
      { label: 'Virtual host', text: (q) => q.vhost, isWide: true, sort: 'vhost' },
      { label: 'Kind', text: kind, isWide: true },
      { label: 'Ready', text: (q) => count(q.messages_ready), isNumber: true, sort: 'messages_ready' },
      { label: 'Trend', isWide: true, draw: (q, td) => trends.draw(q, td) },
      { label: 'In /s', text: (q) => perSecond(q.message_stats?.publish_details), isNumber: true,
        isWide: true, sort: 'message_stats.publish_details.rate' },
      { label: 'Out /s', text: (q) => perSecond(q.message_stats?.deliver_get_details), isNumber: true,
        isWide: true, sort: 'message_stats.deliver_get_details.rate' },
      { label: 'Unacked', text: (q) => count(q.messages_unacknowledged), isNumber: true, isWide: true,
        sort: 'messages_unacknowledged' },
      { label: 'Size', text: (q) => bytes(q.message_bytes_ready), isNumber: true, isWide: true,
        sort: 'message_bytes_ready' },
      { label: 'Consumers', text: (q) => count(q.consumers), isNumber: true, sort: 'consumers' },
      { label: 'Policy', text: (q) => q.policy ?? '', isWide: true },
    ],
    empty: emptyState({ title: 'No queues' }),
  })
  return {
    title: 'Queues',
    content: list.content, refresh: list.refresh,
  }
}

/** @param {Queue} queue */
const keyOf = (queue) => JSON.stringify([queue.vhost, queue.name])

/** @param {Rate | undefined} details */
const perSecond = (details) => details?.rate ? rate(details.rate) : ''

const TREND_POINTS = 20

/** How the queues on the screen have done since the page was opened. */
class Trends {
  /** @type {Map<string, number[]>} */
  ready = new Map()

  /** @param {Queue[]} rows */
  add(rows) {
    this.ready = new Map(rows.map((queue) => {
      const before = this.ready.get(keyOf(queue)) ?? []
      return [keyOf(queue), [...before, queue.messages_ready].slice(-TREND_POINTS)]
    }))
  }

  /** @param {Queue} queue @param {HTMLElement} td */
  draw(queue, td) {
    const values = this.ready.get(keyOf(queue)) ?? []
    const change = (values.at(-1) ?? 0) - (values[0] ?? 0)
    const words = change > 0 ? `grew by ${count(change)}` : change < 0 ? `shrank by ${count(-change)}` : 'steady'
    fill(td, Math.max(...values) > 0 && sparkline(values, words))
  }
}

/** Queues that are ticked, on whichever page, and what can be done with them. */
function ticked() {
  /** @type {Map<string, { queue: Queue, box: HTMLInputElement }>} */
  const chosen = new Map()
  /** @type {Map<string, Queue>} those on the screen, with their present figures */
  let shown = new Map()
  const words = el('span', { class: 'muted', role: 'status' })
  const node = el('div', { class: 'selecting', hidden: true }, words,
    el('button', { type: 'button', class: 'quiet', onclick: clear }, 'Choose none'),
    el('div', { class: 'actions' }, button('Purge', () => act('Purge')),
      button('Delete', () => act('Delete'), { kind: 'danger' })))

  function say() {
    node.hidden = chosen.size === 0
    setText(words, `${counted(chosen.size, 'queue')} chosen.`)
  }

  function clear() {
    for (const { box } of chosen.values()) box.checked = false
    chosen.clear()
    say()
  }

  /** @param {Queue[]} rows */
  function refresh(rows) {
    shown = new Map(rows.map((queue) => [keyOf(queue), queue]))
    for (const [key, one] of chosen) one.queue = shown.get(key) ?? one.queue
  }

  /** @param {Queue} queue */
  function box(queue) {
    const key = keyOf(queue)
    const input = el('input', { type: 'checkbox', 'aria-label': `Choose ${queue.name}`,
      checked: chosen.has(key), onchange: () => {
        if (input.checked) chosen.set(key, { queue: shown.get(key) ?? queue, box: input })
        else chosen.delete(key)
        say()
      } })
    const before = chosen.get(key)
    if (before) before.box = input
    return input
  }

  /** @param {'Purge' | 'Delete'} what */
  function act(what) {
    const all = [...chosen.values()].map(({ queue }) => queue)
    // Those that consumers have go with the queue, but not when it is purged.
    const lost = (/** @type {Queue} */ queue) => what === 'Delete' ? queue.messages : queue.messages_ready
    const messages = all.reduce((sum, queue) => sum + lost(queue), 0)
    const words = counted(all.length, 'queue')
    ask({
      title: `${what} ${words}?`, action: what, isDangerous: true, typed: words,
      content: [el('ul', { class: 'preview' }, ...all.map((queue) => el('li', {}, queue.name,
        el('small', {}, ` ${counted(lost(queue), 'message')}`)))),
      el('p', {}, `${counted(messages, 'message')} in all${what === 'Delete' ? ', the queues and their bindings' : ''
        } will be deleted and cannot be brought back.`)],
      requests: () => all.map(({ vhost, name }) => ({ method: 'DELETE',
        path: `${path`queues/${vhost}/${name}`}${what === 'Purge' ? '/contents' : ''}` })),
      done: what === 'Purge' ? `Purged ${words}.` : `Deleted ${words}.`,
      then: () => { clear(); refreshNow() },
    })
  }
  return { node, box, refresh }
}

/** @param {Queue} queue */
export function kind(queue) {
  const words = [queue.type, !queue.durable && 'not durable', queue.exclusive && 'exclusive',
    queue.auto_delete && 'deletes itself']
  return words.filter(Boolean).join(', ')
}

/** A select of the virtual hosts that the user may enter. */
export async function vhostSelect() {
  /** @type {{ name: string }[]} */
  const all = await get('vhosts')
  return select({}, all.map(({ name }) => name))
}

async function newQueue() {
  const vhost = await vhostSelect()
  const name = el('input', { required: true, maxlength: 255, spellcheck: 'false' })
  const durable = el('input', { type: 'checkbox', checked: true })
  const lifetime = el('input', { type: 'number', min: 0, placeholder: 'Unlimited' })
  const length = el('input', { type: 'number', min: 0, placeholder: 'Unlimited' })
  const deadLetters = el('input', { placeholder: 'None', spellcheck: 'false' })
  const options = () => ({
    ...lifetime.value && { 'x-message-ttl': Number(lifetime.value) },
    ...length.value && { 'x-max-length': Number(length.value) },
    ...deadLetters.value && { 'x-dead-letter-exchange': deadLetters.value },
  })
  ask({
    title: 'New queue', action: 'Make queue',
    content: [field('Name', name), field('Virtual host', vhost),
      el('label', { class: 'check' }, durable, 'Survives a restart (durable)'),
      field('Messages expire after (ms)', lifetime), field('Messages at most', length),
      field('Dead-letter exchange', deadLetters)],
    requests: () => [{ method: 'PUT', path: path`queues/${vhost.value}/${name.value}`,
      body: { durable: durable.checked, arguments: options() } }],
    done: 'Queue made.',
    then: () => { location.hash = link('queues', vhost.value, name.value) },
  })
}
