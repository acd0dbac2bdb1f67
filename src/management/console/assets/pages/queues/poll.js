// Polling a queue as an SQS client does, and deleting what was received.

import { change } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { count, counted, date, time } from '../../format.js'
import { addGuard, applyGuard, need } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, notice, properties } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { secondsField } from '../../ui/form.js'
import { icon } from '../../ui/icons.js'
import { announce } from '../../ui/toast.js'
import { glance, payloadOf } from './body.js'
import { messageList } from './message-list.js'
import { bodyView, namedValues } from './message.js'
import { pathOf } from './model.js'

/** @typedef {Api.SqsMessage & { visibleAt: number }} Received */

const WAIT_SECONDS = 2

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function poller(context) {
  /** By id: a message that is received again has a new receipt handle. @type {Map<string, Received>} */
  const received = new Map()
  const timeout = secondsField('Visibility timeout', { value: 30, max: 43_200, placeholder: 'Default' })
  const most = select({}, ['1', '5', '10'], '10')
  const submit = el('button', { class: 'primary' }, icon('download'), 'Poll for messages')
  let isPolling = false
  addGuard(submit, { needs: () => [need('read_queue', context), isPolling && 'Waiting for messages.'] })
  const error = el('div', { class: 'poll-error', role: 'alert' })
  const form = el('form', { class: 'toolbar poll-form', onsubmit: poll }, timeout.node, field('Maximum messages', most), submit)
  const summary = el('span', { role: 'status' })
  const remove = button('Delete', () => deleteMessages(context, list.selected(), forget),
    { kind: 'danger', icon: 'trash', name: 'Delete messages' })
  const bar = el('div', { class: 'selecting' }, summary, actions(remove))
  /** @type {ReturnType<typeof messageList<Received>>} */
  const list = messageList({
    key: (m) => m.message_id, body: (m) => glance(payloadOf(m.body)), note: (m) => m.message_id, open: showReceived,
    onSelect: () => {
      fill(summary, `${count(list.selected().length)} of ${count(received.size)} selected`)
      remove.disabled = list.selected().length === 0
    },
    columns: [
      { label: 'Group', text: (m) => m.group_id ?? '–', isWide: true },
      { label: 'Receives', text: (m) => count(m.receive_count ?? 0), isNumber: true, isWide: true },
      { label: 'Hidden until', text: (m) => time(m.visibleAt), isNumber: true },
    ],
  })

  function show() {
    list.show([...received.values()], emptyState({ icon: 'inbox', title: 'No messages received',
      text: 'A received message returns to the queue after the visibility timeout, unless you delete it.' }))
    bar.hidden = received.size === 0
    context.changes += 1
  }

  /** @param {Received[]} deleted */
  function forget(deleted) {
    for (const { message_id: id } of deleted) received.delete(id)
    show()
    refreshNow()
  }

  /** @param {Event} event */
  async function poll(event) {
    event.preventDefault()
    const reason = applyGuard(submit)
    if (reason) return announce(reason)
    isPolling = true
    applyGuard(submit)
    fill(error)
    try {
      const seconds = timeout.value() ?? Number(context.latest().sqs?.attributes.VisibilityTimeout ?? 30)
      /** @type {Api.SqsMessages} */
      const { messages } = await change('POST', `${pathOf(context)}/receive`,
        /** @satisfies {Api.ReceiveSqsMessages} */ (
          { count: Number(most.value), visibility_timeout: seconds, wait_seconds: WAIT_SECONDS }))
      for (const one of messages) received.set(one.message_id, { ...one, visibleAt: Date.now() + seconds * 1_000 })
      if (messages.length > 0) announce(`Received ${counted(messages.length, 'message')}.`)
      else if (context.latest().state !== 'paused') announce('No messages are available.')
      else fill(error, notice('warning', 'The queue is paused, so it delivers no messages. Resume it, or use Browse.'))
      show()
      refreshNow()
    } catch (failure) {
      fill(error, notice('danger', failure instanceof Error ? failure.message : String(failure)))
    }
    isPolling = false
    applyGuard(submit)
  }

  show()
  return { content: [form, error, bar, list.node] }
}

/** @param {import('./queue.js').Context} context @param {Received[]} all @param {(deleted: Received[]) => void} then */
function deleteMessages(context, all, then) {
  const words = counted(all.length, 'message')
  ask({
    title: `Delete ${words}?`, action: 'Delete', isDangerous: true, done: `Deleted ${words}.`,
    content: [el('p', {}, 'Deleted messages cannot be restored.')],
    requests: () => all.map(({ receipt_handle: handle }) => (
      { method: 'POST', path: `${pathOf(context)}/delete-message`,
        body: /** @satisfies {Api.DeleteSqsMessage} */ ({ receipt_handle: handle }) })),
    then: () => then(all),
  })
}

/** @param {Received} message */
function showReceived(message) {
  const { group_id: group, deduplication_id: id, sequence_number: number } = message
  const body = payloadOf(message.body)
  inform({ title: 'Message', isWide: true, content: [
    bodyView(body, message.message_id, async () => body),
    properties([['SQS message ID', el('code', {}, message.message_id)], ['Sent', date(message.sent_at ?? 0)],
      ['Sender', message.sender], ['Receive count', count(message.receive_count ?? 0)],
      group !== null && ['Message group ID', group], id !== null && ['Deduplication ID', id],
      number !== null && ['Sequence number', number]]).node,
    namedValues('Message attributes', Object.entries(message.attributes).map(
      ([name, { type, value }]) => [name, type === 'String' ? value : `${value} (${type})`])),
  ] })
}
