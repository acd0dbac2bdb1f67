// Publishing to a topic as an SNS client does.

import { path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { refreshNow } from '../../poll.js'
import { ask } from '../../ui/dialog.js'
import { optional, pairsField, row } from '../../ui/form.js'
import { announce } from '../../ui/toast.js'
import { PLATFORMS } from '../mobile/application-form.js'
import { PROTOCOLS } from './subscription-form.js'

/** Bodies that replace the message for some protocols. @param {boolean} isFifo */
function protocolMessages(isFifo) {
  const { application: _, ...protocols } = PROTOCOLS
  /** @type {[string, string][]} */
  const all = Object.entries(protocols).map(([name, { label }]) => [name, label])
  const offered = isFifo ? all.slice(0, 1) : [...all, ...Object.entries(PLATFORMS)]
  /** @type {Map<string, HTMLTextAreaElement>} */
  const bodies = new Map()
  const adder = select({ onchange: add }, [['', 'Select a protocol'], ...offered])
  const last = field('Add a message for', adder, 'Other subscribers receive the message body above.')

  function add() {
    const [option] = adder.selectedOptions
    if (!option.value) return
    const input = el('textarea', { class: 'code', rows: 2, spellcheck: 'false' })
    bodies.set(option.value, input)
    last.before(field(`Message for ${option.text}`, input))
    option.remove()
    adder.value = ''
    input.focus()
  }
  const value = () => Object.fromEntries([...bodies].flatMap(([name, { value }]) => value ? [[name, value]] : []))
  return { node: optional('Messages by protocol', false, last), value }
}

/** @param {Api.TopicDetails} topic */
export function publishToTopic({ vhost, name, fifo, attributes: { ContentBasedDeduplication: isByContent } }) {
  const subject = el('input', { maxlength: 100 })
  const message = el('textarea', { class: 'code', rows: 6, required: true, spellcheck: 'false' })
  const id = (/** @type {boolean} */ required) =>
    el('input', { required, maxlength: 128, autocapitalize: 'none', spellcheck: 'false' })
  const [group, deduplication] = [id(fifo), id(fifo && !isByContent)]
  const attributes = pairsField('attribute', [], ['String', 'Number', 'String.Array', 'Binary'])
  const byProtocol = protocolMessages(fifo)
  const typed = () => Object.fromEntries(attributes.value().map(({ name, value, type }) =>
    [name, { DataType: type, [type === 'Binary' ? 'BinaryValue' : 'StringValue']: value }]))
  ask({
    title: `Publish to ${name}`, action: 'Publish', done: '',
    content: [field('Subject', subject, 'Optional. Up to 100 characters.'), field('Message body', message),
      fifo && row(field('Message group ID', group, 'Messages of a group stay in order.'),
        field('Deduplication ID', deduplication,
          isByContent ? 'Optional. The default is a hash of the body.' : 'Duplicates are dropped for 5 minutes.')),
      optional('Message attributes', false, attributes.node, el('small', {}, 'Write binary values in Base64.')),
      byProtocol.node,
      !fifo && optional('Message group', false,
        field('Message group ID', group, 'Optional. It is passed on to SQS subscribers.'))],
    requests: () => [{ method: 'POST', path: path`topics/${vhost}/${name}/publish`,
      body: /** @satisfies {Api.PublishToTopic} */ ({
        message: message.value, subject: subject.value || undefined, group_id: group.value || undefined,
        deduplication_id: deduplication.value || undefined, attributes: typed(), protocol_messages: byProtocol.value(),
      }) }],
    then: (/** @type {Api.AcceptedMessage[]} */ [answer]) => {
      announce(`Message published. Its ID is ${answer.message_id}.`)
      refreshNow()
    },
  })
}
