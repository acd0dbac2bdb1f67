// The dialogs that create and edit a queue.

import { el, field, link } from '../../dom.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { choice, optional, row, section, vhostField } from '../../ui/form.js'
import { amqpFields } from './amqp-fields.js'
import { pathOf } from './model.js'
import { configurationFields, deadLetterFields, fifoFields, policyFields, redriveAllowFields, tagFields } from './sqs-fields.js'

/** @typedef {import('./sqs-fields.js').Group} Group */

const SUFFIX = '.fifo'

/** @param {Group[]} groups */
const attributesOf = (groups) => Object.assign({}, ...groups.map((group) => group.changes()))

/** @param {string} [initialVhost] */
export async function createQueue(initialVhost) {
  const vhost = await vhostField(initialVhost)
  const type = choice('Type', [
    { name: 'standard', label: 'Standard', hint: 'Consumers work in parallel. The usual queue of AMQP, JMS and SQS.' },
    { name: 'fifo', label: 'FIFO', hint: 'Strict order within each message group, and deduplication.' },
  ], 'standard', showType)
  const isFifo = () => type.value() === 'fifo'
  const name = el('input', { required: true, maxlength: 255, autofocus: true, autocomplete: 'off',
    autocapitalize: 'none', spellcheck: 'false', oninput: () => {
      if (name.value.trim().endsWith(SUFFIX)) type.node.querySelectorAll('input')[1].click()
    } })
  const [configuration, fifo, allow, policy] = [configurationFields(), fifoFields(), redriveAllowFields(), policyFields()]
  const [deadLetters, tags, amqp] = [deadLetterFields(vhost.value, isFifo), tagFields(), amqpFields(vhost.value)]
  const fifoSection = section('FIFO settings', ...fifo.content)

  function showType() {
    fifoSection.hidden = !isFifo()
    name.placeholder = isFifo() ? `orders${SUFFIX}` : 'orders'
  }

  function fullName() {
    const typed = name.value.trim()
    if (!typed) throw new Error('Name is required.')
    if (typed.endsWith(SUFFIX) && !isFifo()) throw new Error(`Only the name of a FIFO queue can end in ${SUFFIX}.`)
    return isFifo() && !typed.endsWith(SUFFIX) ? typed + SUFFIX : typed
  }

  showType()
  ask({
    title: 'Create queue', action: 'Create queue', isWide: true, done: 'Queue created.',
    content: [type.node,
      row(field('Name', name, `${SUFFIX} is added to the name of a FIFO queue.`), vhost.node),
      section('Configuration', ...configuration.content), fifoSection,
      optional('Dead-letter queue', false, ...deadLetters.content),
      optional('Redrive allow policy', false, ...allow.content),
      optional('Access policy', false, ...policy.content),
      optional('Tags', false, tags.node),
      optional('AMQP options and limits', false, ...amqp.content)],
    requests: () => [{ method: 'PUT', path: pathOf({ vhost: vhost.value(), name: fullName() }), only: 'create',
      body: /** @satisfies {Api.DeclareQueue} */ ({ ...amqp.value(), tags: tags.changes(),
        attributes: attributesOf([configuration, deadLetters, allow, policy, ...isFifo() ? [fifo] : []]) }) }],
    then: () => { location.hash = link('queues', vhost.value(), fullName()) },
  })
}

/**
 * Sends only what was changed, so that somebody else's change of another setting stays.
 * @param {Api.QueueDetails} queue
 * @param {string} title
 * @param {import('../../dom.js').Child[]} content
 * @param {() => object} body
 */
function save(queue, title, content, body) {
  ask({ title, action: 'Save', isWide: true, content, done: 'Queue saved.',
    requests: () => [{ method: 'PUT', path: `${pathOf(queue)}/settings`, body: body(), loss: { messages: 0 } }] })
}

/** @param {Api.QueueDetails} queue */
export function editQueue(queue) {
  if (!queue.sqs) throw new Error('This queue has no settings that can be edited.')
  const [configuration, fifo] = [configurationFields(queue), fifoFields(queue)]
  const deadLetters = deadLetterFields(() => queue.vhost, () => Boolean(queue.fifo), queue)
  const [allow, policy, tags] = [redriveAllowFields(queue), policyFields(queue), tagFields(queue)]
  const { RedrivePolicy: redrive, RedriveAllowPolicy: allowed, Policy: access } = queue.sqs.attributes
  save(queue, `Edit ${queue.name}`, [
    section('Configuration', ...configuration.content),
    queue.fifo && section('FIFO settings', ...fifo.content),
    optional('Dead-letter queue', Boolean(redrive), ...deadLetters.content),
    optional('Redrive allow policy', Boolean(allowed), ...allow.content),
    optional('Access policy', Boolean(access), ...policy.content),
    optional('Tags', Object.keys(queue.sqs.tags).length > 0, tags.node),
    notice('info', 'AMQP arguments are fixed when a queue is declared. To change limits such as the maximum length, use a ',
      el('a', { href: link('policies') }, 'policy'), '.'),
  ], () => ({ attributes: attributesOf([configuration, fifo, deadLetters, allow, policy]), tags: tags.changes() }))
}

/** @param {Api.QueueDetails} queue */
export function editAccessPolicy(queue) {
  const policy = policyFields(queue)
  save(queue, `Access policy of ${queue.name}`, policy.content, () => ({ attributes: policy.changes() }))
}

/** @param {Api.QueueDetails} queue */
export function editTags(queue) {
  const tags = tagFields(queue)
  save(queue, `Tags of ${queue.name}`, [tags.node], () => ({ tags: tags.changes() }))
}

/** For a standard queue with a FIFO name. @param {Api.QueueDetails} queue */
export function convertToFifo(queue) {
  ask({
    title: `Convert ${queue.name} to a FIFO queue?`, action: 'Convert', done: 'Queue converted.',
    content: [el('p', {}, 'Its messages are kept. From then on, no client gets a message while an earlier one of the ',
      'same group is in flight, and SQS senders must give a message group ID and a deduplication ID. ',
      'This cannot be undone.')],
    requests: () => [{ method: 'PUT', path: `${pathOf(queue)}/settings`,
      body: /** @satisfies {Api.SqsSettings} */ ({ attributes: { FifoQueue: true } }) }],
  })
}
