// Subscribes and publishes from the browser, as an MQTT client.

import { get } from '../../api.js'
import { el, field, fill, setText, withCommands } from '../../dom.js'
import { time } from '../../format.js'
import { badge, badges, status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState, grid, stack } from '../../ui/card.js'
import { checkbox, picker, row } from '../../ui/form.js'
import { icon } from '../../ui/icons.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { may, userName } from '../../user.js'
import { Refused, connect } from './client.js'

/** @typedef {Awaited<ReturnType<typeof connect>>} Client */
/** @typedef {{ number: number, at: number, topic: string, text: string, isRetained: boolean }} Arrived */

/** Messages that stay on the page. */
const SHOWN_MAX = 100

/** Characters that are shown of a payload. */
const TEXT_MAX = 1_000

/** @param {Uint8Array} payload */
function readable(payload) {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(payload).slice(0, TEXT_MAX)
  } catch {
    return [...payload.slice(0, TEXT_MAX / 3)].map((byte) => byte.toString(16).padStart(2, '0')).join(' ')
  }
}

/**
 * A form that shows why it failed.
 * @param {string} action
 * @param {import('../../ui/icons.js').IconName} shape
 * @param {() => Promise<void>} work
 * @param {...import('../../dom.js').Child} fields
 */
function form(action, shape, work, ...fields) {
  const error = el('p', { class: 'error', role: 'alert' })
  let isBusy = false
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault()
    if (isBusy) return
    isBusy = true
    setText(error, '')
    await work().catch((failure) => fill(error, ...withCommands(failure.message)))
    isBusy = false
  }
  return el('form', { class: 'test-form', onsubmit }, ...fields, error,
    el('div', { class: 'actions' }, el('button', { class: 'primary' }, icon(shape), action)))
}

/** @param {Record<string, string | boolean>} [attributes] */
const input = (attributes) => el('input', { autocapitalize: 'none', spellcheck: 'false', ...attributes })

/** @param {Client} client */
function subscribeCard(client) {
  const filter = input({ value: '#', required: true })
  /** @type {Set<string>} */
  const filters = new Set()
  const subscribed = el('p', { class: 'badges muted' }, 'No subscriptions yet')
  return card({ title: 'Subscribe' }, form('Subscribe', 'inbox', async () => {
    const value = filter.value.trim()
    await client.subscribe(value)
    fill(subscribed, 'Subscribed to', ...[...filters.add(value)].map((one) => badge(one, 'info')))
    announce('Subscribed.')
  }, field('Topic filter', filter, '+ matches one level, and # matches all remaining levels.'), subscribed))
}

/** @param {Client} client */
function publishCard(client) {
  const [topic, payload, retain] = [input({ required: true }), input(), checkbox('Retain')]
  return card({ title: 'Publish' }, form('Publish', 'send', async () => {
    if (/[+#]/.test(topic.value)) throw new Error('A topic must not contain the wildcards + and #.')
    await client.publish(topic.value.trim(), payload.value, retain.value())
    announce('Published.')
  }, row(field('Topic', topic, 'Published with QoS 1.'), field('Payload', payload)), retain.node))
}

/** The latest messages. @param {HTMLElement[]} actions */
function messageLog(actions) {
  /** @type {Arrived[]} newest first */
  let arrived = []
  let count = 0
  let isDue = false
  const rows = table({
    caption: 'Received messages', key: (/** @type {Arrived} */ message) => String(message.number),
    actions: [...actions, button('Clear', () => { rows.update(arrived = []) }, { icon: 'eraser' })],
    empty: emptyState({ icon: 'message', title: 'No messages yet', text: 'Subscribe to a topic to see its messages.' }),
    columns: [
      { label: 'Topic', text: (message) => message.topic },
      { label: 'Payload', content: ({ text }) => text ? el('code', { class: 'condition' }, text) : '(empty)' },
      { label: 'Received', isWide: true, isNumber: true,
        content: ({ at, isRetained }) => badges(isRetained && badge('Retained'), time(at)) },
    ],
  })

  /** @param {import('./client.js').Received} message */
  function add({ topic, payload, isRetained }) {
    const message = { number: count += 1, at: Date.now(), topic, text: readable(payload), isRetained }
    arrived = [message, ...arrived].slice(0, SHOWN_MAX)
    // Thousands may arrive per second.
    if (isDue) return
    isDue = true
    requestAnimationFrame(() => {
      isDue = false
      rows.update(arrived)
    })
  }
  rows.update(arrived)
  return { node: rows.node, add }
}

/**
 * The broker tells the cause of a refusal only to its operators.
 * @param {unknown} failure @param {string} clientId @returns {Promise<never>}
 */
async function explain(failure, clientId) {
  if (!(failure instanceof Refused) || !may('monitoring')) throw failure
  /** @type {Promise<Api.RefusedClient[]>} */
  const recent = get('refused-clients')
  const own = (await recent.catch(() => [])).find(({ client }) => client === clientId)
  throw own ? new Error(`The connection was refused: ${own.reason}`) : failure
}

export function testClient() {
  const node = stack()
  /** @type {Client | null} */
  let client = null
  let hasLeft = false

  function showLogin() {
    const user = input({ value: userName(), autocomplete: 'username' })
    const password = el('input', { type: 'password', autocomplete: 'current-password' })
    const vhost = picker('Virtual host', () => 'vhosts', { placeholder: 'Default',
      hint: 'A device selects one with the user name VHOST:USER.' })
    fill(node, card({ title: 'Connect',
      description: 'Subscribe and publish from this browser, over WebSocket, with the permissions of any user.' },
    form('Connect', 'connection', () => logIn(vhost.value(), user.value.trim(), password.value),
      row(field('User', user), field('Password', password)), vhost.node)))
  }

  /** @param {string} vhost @param {string} name @param {string} password */
  async function logIn(vhost, name, password) {
    const user = vhost ? `${vhost}:${name}` : name
    const clientId = `isthmus-console-${crypto.getRandomValues(new Uint32Array(2)).join('')}`
    const log = messageLog([status(`Connected as ${user}`, 'ok'),
      button('Disconnect', () => client?.close(), { icon: 'close' })])
    client = await connect({ user, password, clientId }, { onMessage: log.add, onClose })
      .catch((failure) => explain(failure, clientId))
    if (hasLeft) return client.close()
    fill(node, grid(subscribeCard(client), publishCard(client)), log.node)
    node.querySelector('input')?.focus()
  }

  function onClose() {
    client = null
    if (hasLeft) return
    announce('The test client is disconnected.')
    showLogin()
  }

  addEventListener('hashchange', () => {
    hasLeft = true
    client?.close()
  }, { once: true })
  showLogin()
  return node
}
