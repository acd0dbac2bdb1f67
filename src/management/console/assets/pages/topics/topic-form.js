// Dialogs that create, edit and delete an SNS topic.

import { path } from '../../api.js'
import { el, field, link, select } from '../../dom.js'
import { counted } from '../../format.js'
import { accessPolicyField } from '../../ui/access-policy.js'
import { ask, inform } from '../../ui/dialog.js'
import { bytesField, changesOf, checkbox, choice, jsonField, numberField, optional, row, vhostField } from '../../ui/form.js'
import { tagsField } from '../../ui/tags.js'
import { trashChoiceOf } from '../queues/trash-choice.js'

/** The default of `MaximumMessageSize`. */
export const MESSAGE_BYTES = 256 * 1024

const DELIVERY_EXAMPLE = `{"http": {"defaultHealthyRetryPolicy": {
  "numRetries": 10, "minDelayTarget": 5, "maxDelayTarget": 60}}}`

/** JSON for reading. Text whose numbers would change stays as it is. @param {string} [text] */
export function indented(text = '') {
  if (!text || text.includes('\n') || /[:,[]\s*-?[\d.]{16}/.test(text)) return text
  try {
    return JSON.stringify(JSON.parse(text), null, 2)
  } catch {
    return text
  }
}

/**
 * A field for an attribute that is JSON. Its value is the text, which is empty for none.
 * @param {string} label
 * @param {Parameters<typeof jsonField>[1] & {}} options
 */
export function documentField(label, options) {
  const { node, input, value } = jsonField(label, { ...options, value: indented(options.value) })
  return { node, value: () => value() === undefined ? '' : input.value.trim() }
}

/**
 * @param {Api.TopicDetails | undefined} topic
 * @param {'access' | 'delivery' | undefined} opened
 * @param {HTMLElement} [region] a field among the advanced settings
 */
function settings(topic, opened, region) {
  const { attributes: set = {}, tags: oldTags = {} } = topic ?? {}
  const display = el('input', { value: set.DisplayName, maxlength: 100 })
  const byContent = checkbox('Content-based deduplication', { value: Boolean(set.ContentBasedDeduplication),
    hint: 'Messages with the same body count as duplicates, so publishers need no deduplication ID.' })
  const access = accessPolicyField({ service: 'sns', value: set.Policy, arn: topic?.arn })
  const delivery = documentField('Delivery policy', { value: set.DeliveryPolicy, rows: 6, placeholder: DELIVERY_EXAMPLE,
    hint: 'For HTTP and HTTPS subscriptions. The default is 3 retries, 20 seconds apart.' })
  const tags = tagsField(oldTags)
  const size = bytesField('Maximum message size', { value: Number(set.MaximumMessageSize ?? MESSAGE_BYTES),
    min: 2 ** 10, max: 2 ** 20, hint: '1 KiB to 1 MiB.' })
  const signature = select({}, [['1', '1 (SHA-1)'], ['2', '2 (SHA-256)']], set.SignatureVersion)
  const scope = select({}, [['Topic', 'Topic'], ['MessageGroup', 'Message group']], set.FifoThroughputScope)
  const archive = numberField('Archive retention (days)', { value: topic?.archive?.retention_days, min: 1, max: 365,
    placeholder: 'No archive', hint: 'Subscriptions can replay archived messages. Clearing this deletes the archive.' })
  const ofFifo = [byContent.node, field('Deduplication scope', scope), archive.node]
  const ofStandard = [optional('Delivery retries', opened === 'delivery', delivery.node),
    field('Signature version', signature)]
  let isFifo = false

  /** @param {boolean} fifo */
  function setType(fifo) {
    isFifo = fifo
    for (const node of ofFifo) node.hidden = !fifo
    for (const node of ofStandard) node.hidden = fifo
  }
  setType(Boolean(topic?.fifo))
  const attributes = changesOf(() => ({
    DisplayName: display.value, Policy: access.value(), MaximumMessageSize: String(size.value() ?? ''),
    ContentBasedDeduplication: String(isFifo && byContent.value()), FifoThroughputScope: isFifo ? scope.value : 'Topic',
    DeliveryPolicy: isFifo ? '' : delivery.value(), SignatureVersion: isFifo ? '1' : signature.value,
    ArchivePolicy: isFifo && archive.value() ? JSON.stringify({ MessageRetentionPeriod: archive.value() }) : '',
  }))

  const body = () => ({ attributes: attributes(), tags: tags.value() })
  return { setType, body, content: [
    field('Display name', display, 'Optional. The sender’s name in emails and SMS.'), ofFifo[0], ofFifo[2],
    optional('Access policy', opened === 'access', access.node), ofStandard[0],
    optional('Tags', !opened && Object.keys(oldTags).length > 0, tags.node),
    optional('Advanced settings', false, row(size.node, ofStandard[1], ofFifo[1]), region)] }
}

export async function createTopic() {
  const vhost = await vhostField()
  const region = el('input', { required: true, value: 'us-east-1', spellcheck: 'false' })
  const fields = settings(undefined, undefined, field('Region', region, 'It only appears in the ARN.'))
  const type = choice('Type', [
    { name: 'standard', label: 'Standard', hint: 'Best-effort ordering. All subscription protocols.' },
    { name: 'fifo', label: 'FIFO', hint: 'Strict ordering and deduplication. SQS subscriptions only.' },
  ], 'standard', (name) => fields.setType(name === 'fifo'))
  const input = el('input', { required: true, maxlength: 256, autofocus: true, autocapitalize: 'none',
    spellcheck: 'false' })

  function name() {
    const typed = input.value.trim()
    if (type.value() === 'fifo') return typed.endsWith('.fifo') ? typed : `${typed}.fifo`
    if (typed.endsWith('.fifo')) throw new Error('Only FIFO topics have names that end in .fifo. Select FIFO.')
    return typed
  }
  ask({
    title: 'Create topic', action: 'Create topic', done: 'Topic created.',
    content: [type.node,
      field('Name', input, 'Letters, digits, hyphens and underscores. FIFO topics get the suffix .fifo.'),
      vhost.node, ...fields.content],
    requests: () => [{ method: 'PUT', path: path`topics/${vhost.value()}/${name()}`,
      body: /** @satisfies {Api.PutTopic} */ ({ region: region.value.trim(), create_only: true, ...fields.body() }) }],
    then: () => { location.hash = link('topics', vhost.value(), name()) },
  })
}

/** @param {Api.TopicDetails} topic @param {'access' | 'delivery'} [opened] the section to open */
export function editTopic(topic, opened) {
  const { content, body } = settings(topic, opened)
  ask({
    title: `Edit ${topic.name}`, action: 'Save', done: 'Topic saved.', content,
    requests: () => [{ method: 'PUT', path: path`topics/${topic.vhost}/${topic.name}`, only: 'edit', body: body() }],
  })
}

/** @param {Api.TopicDetails} topic */
export async function deleteTopic(topic) {
  const { vhost, name, subscriptions_confirmed: confirmed, subscriptions_pending: pending } = topic
  if (topic.archive) {
    return void inform({ title: `${name} has an archive`,
      content: [el('p', {}, 'To delete the topic, first edit it and clear its archive retention.')] })
  }
  const trash = await trashChoiceOf('topic', { vhost, name })
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `The topic and ${counted(confirmed + pending, 'subscription')} will be deleted. `,
      'Queues still receive what was already published. The backlog of other endpoints is dead-lettered, ',
      'or dropped if there is no dead-letter queue. Parked messages are deleted.'), ...trash.content],
    requests: () => [{ method: 'DELETE', path: path`topics/${vhost}/${name}` + trash.query() }],
    done: 'Topic deleted.', then: () => { location.hash = link('topics') },
  })
}
