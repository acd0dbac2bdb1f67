// Subscribes and publishes from the browser, as an MQTT client of the user who types a password.

import { el, field, fill } from '../../dom.js'
import { time } from '../../format.js'
import { button } from '../../ui/button.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { userName } from '../../user.js'
import { connect } from './client.js'

/** @typedef {{ number: number, at: number, topic: string, text: string, isRetained: boolean }} Arrived */

/** Messages that stay on the page. */
const SHOWN_MAX = 100

/** What is shown of a message, in characters. */
const TEXT_MAX = 1_000

/** @param {Uint8Array} payload */
function readable(payload) {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(payload).slice(0, TEXT_MAX)
  } catch {
    const bytes = [...payload.slice(0, TEXT_MAX / 3)]
    return bytes.map((byte) => byte.toString(16).padStart(2, '0')).join(' ')
  }
}

export function mqttTry() {
  const place = el('div')
  /** @type {Awaited<ReturnType<typeof connect>> | null} */
  let client = null
  /** @type {Arrived[]} newest first */
  let arrived = []
  let count = 0
  /** Whether the rows are drawn again with the next frame. */
  let isDue = false
  const rows = table({
    caption: 'Messages', key: (/** @type {Arrived} */ message) => String(message.number),
    empty: 'Nothing has arrived yet.',
    columns: [
      { label: 'Topic', text: (message) => message.topic },
      { label: 'Message', text: (message) => message.text || 'empty' },
      { label: 'At', text: ({ at, isRetained }) => `${time(at)}${isRetained ? ', retained' : ''}`,
        isWide: true },
    ],
  })

  function showLogin() {
    const user = el('input', { value: userName(), autocomplete: 'username', spellcheck: 'false' })
    const password = el('input', { type: 'password', autocomplete: 'current-password' })
    const submit = el('button', { class: 'primary' }, 'Connect')
    const onsubmit = async (/** @type {Event} */ event) => {
      event.preventDefault()
      submit.disabled = true
      try {
        const connected = await connect(user.value, password.value, { onMessage, onClose })
        // The page may have been left meanwhile.
        if (!place.isConnected) return connected.close()
        client = connected
        showClient()
      } catch (error) {
        announce(error instanceof Error ? error.message : String(error))
      }
      submit.disabled = false
    }
    fill(place, el('form', { class: 'bar', onsubmit }, field('User', user), field('Password', password),
      submit))
  }

  function showClient() {
    const filter = el('input', { value: '#', required: true, spellcheck: 'false' })
    const topic = el('input', { required: true, spellcheck: 'false' })
    const text = el('input', { spellcheck: 'false' })
    const retain = el('input', { type: 'checkbox' })
    /** @param {() => Promise<void> | undefined} work @param {string} done */
    const doing = (work, done) => async (/** @type {Event} */ event) => {
      event.preventDefault()
      try {
        await work()
        announce(done)
      } catch (error) {
        announce(error instanceof Error ? error.message : String(error))
      }
    }
    const subscribe = doing(() => client?.subscribe(filter.value), 'Subscribed.')
    const publish = doing(() => client?.publish(topic.value, text.value, retain.checked), 'Published.')
    fill(place,
      el('form', { class: 'bar', onsubmit: subscribe }, field('Topic filter', filter),
        el('button', {}, 'Subscribe')),
      el('form', { class: 'bar', onsubmit: publish }, field('Topic', topic), field('Message', text),
        el('label', { class: 'check' }, retain, 'Retain'), el('button', {}, 'Publish')),
      rows.node, el('div', { class: 'actions' }, button('Disconnect', () => client?.close())))
    rows.update(arrived)
  }

  /** @param {import('./client.js').Received} message */
  function onMessage({ topic, payload, isRetained }) {
    count += 1
    const message = { number: count, at: Date.now(), topic, text: readable(payload), isRetained }
    arrived = [message, ...arrived].slice(0, SHOWN_MAX)
    // Thousands may come in a second.
    if (isDue) return
    isDue = true
    requestAnimationFrame(() => {
      isDue = false
      rows.update(arrived)
    })
  }

  function onClose() {
    client = null
    if (!place.isConnected) return
    announce('The MQTT connection is closed.')
    showLogin()
  }

  // The client goes with the page.
  addEventListener('hashchange', () => client?.close(), { once: true })
  showLogin()
  return el('section', {}, el('h2', {}, 'Try topics'),
    el('p', { class: 'muted' }, 'This page becomes an MQTT client, which subscribes and publishes.'), place)
}
