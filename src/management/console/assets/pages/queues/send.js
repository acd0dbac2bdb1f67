// The dialog that sends a message to a queue, with SQS's fields or with AMQP's properties.

import { el, field } from '../../dom.js'
import { stack } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { choice, optional, pairsField, row, secondsField } from '../../ui/form.js'
import { isUsedBySqs, pathOf } from './model.js'
import { bodyField, checkRouted, propertyFields, publishRequest } from './publish.js'

/** @param {Api.QueueDetails} queue @param {() => void} onSent */
export function sendMessage(queue, onSent) {
  const [body, sqs, amqp] = [bodyField(), sqsFields(queue), propertyFields()]
  const parts = { sqs: stack(...sqs.content), amqp: stack(...amqp.content) }
  const protocol = choice('Send as', [
    { name: 'sqs', label: 'SQS', hint: 'With a group, a delay and message attributes.' },
    { name: 'amqp', label: 'AMQP', hint: 'With properties, such as a subject, and headers.' },
  ], queue.sqs && isUsedBySqs(queue) ? 'sqs' : 'amqp', show)

  function show() {
    for (const [name, node] of Object.entries(parts)) node.hidden = name !== protocol.value()
  }

  protocol.node.hidden = !queue.sqs
  body.input.autofocus = true
  show()
  ask({
    title: `Send message to ${queue.name}`, action: 'Send', done: 'Message sent.', check: checkRouted,
    content: [protocol.node, body.node, parts.sqs, parts.amqp],
    requests: () => [protocol.value() === 'sqs'
      ? { method: 'POST', path: `${pathOf(queue)}/send`,
        body: /** @satisfies {Api.SendSqsMessage} */ ({ body: body.value(), ...sqs.value() }) }
      : publishRequest(queue.vhost, '', { routing_key: queue.name, payload: body.value(), properties: amqp.value() })],
    then: onSent,
  })
}

/** @param {Api.QueueDetails} queue */
function sqsFields({ fifo, sqs }) {
  const text = () => el('input', { maxlength: 128, autocapitalize: 'none', spellcheck: 'false' })
  const [group, id] = [text(), text()]
  const byContent = sqs?.attributes.ContentBasedDeduplication === 'true'
  const delay = secondsField('Delivery delay', { max: 900, placeholder: sqs?.attributes.DelaySeconds, hint: 'Up to 15 minutes.' })
  const attributes = pairsField('attribute', [], ['String', 'Number', 'Binary'])
  const content = [
    row(field('Message group ID', group, fifo ? 'Required. A group’s messages stay in order.' : 'Optional. Groups are served fairly.'),
      fifo ? field('Deduplication ID', id, byContent ? 'Optional. The default is a hash of the body.'
        : 'Required. Repeats are dropped for 5 minutes.') : delay.node),
    optional('Message attributes', false, attributes.node, el('small', {}, 'Up to 10. Enter binary values in Base64.')),
  ]
  const value = () => ({
    group_id: group.value || undefined, deduplication_id: id.value || undefined, delay_seconds: delay.value() ?? undefined,
    attributes: Object.fromEntries(attributes.value().map(({ name, type, value }) => [name, { type, value }])),
  })
  return { content, value }
}
