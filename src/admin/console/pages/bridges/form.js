// The dialog that defines a bridge, and tests it before it is saved.

import { change, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { vhostSelect } from '../queues/queues.js'

/** @typedef {Record<string, any>} Definition the value of a shovel parameter */

/**
 * @typedef {object} Input
 * @property {string} key without `src-` or `dest-`
 * @property {string} label
 * @property {string[]} protocols that have it
 * @property {'src' | 'dest'} [end] if only one has it
 * @property {string} [example]
 * @property {boolean} [isList]
 * @property {boolean} [isFlag]
 */

/** @type {[string, string][]} */
const PROTOCOLS = [['local', 'This broker'], ['amqp091', 'AMQP 0-9-1 broker'], ['amqp10', 'AMQP 1.0 broker'],
  ['mqtt', 'MQTT broker'], ['sqs', 'Amazon SQS'], ['sns', 'Amazon SNS'], ['lambda', 'AWS Lambda']]
const ONLY_DESTINATIONS = ['sns', 'lambda']
const [QUEUES, AWS] = [['local', 'amqp091'], ['sqs', 'sns', 'lambda']]

/** @type {Input[]} */
const INPUTS = [
  { key: 'uri', label: 'URI', protocols: ['amqp091', 'amqp10'], isList: true,
    example: 'amqps://user:${secret.NAME}@host' },
  { key: 'uri', label: 'URI', protocols: ['mqtt'], isList: true, example: 'mqtts://user:${secret.NAME}@host' },
  { key: 'uri', label: 'Queue URL', protocols: ['sqs'], example: 'https://sqs.REGION.amazonaws.com/ACCOUNT/NAME' },
  { key: 'uri', label: 'Topic ARN', protocols: ['sns'], example: 'arn:aws:sns:REGION:ACCOUNT:NAME' },
  { key: 'uri', label: 'Function ARN', protocols: ['lambda'], example: 'arn:aws:lambda:REGION:ACCOUNT:function:NAME' },
  { key: 'batch-size', label: 'Batch size', protocols: ['lambda'], end: 'dest', example: '10' },
  { key: 'batching-window', label: 'Batching window in seconds', protocols: ['lambda'], end: 'dest', example: '0' },
  { key: 'max-concurrency', label: 'Maximum concurrency', protocols: ['lambda'], end: 'dest', example: '10' },
  { key: 'report-batch-item-failures', label: 'Report batch item failures', protocols: ['lambda'], end: 'dest',
    isFlag: true },
  { key: 'queue', label: 'Queue', protocols: QUEUES },
  { key: 'exchange', label: 'Or exchange', protocols: QUEUES },
  { key: 'exchange-key', label: 'With routing key', protocols: QUEUES },
  { key: 'address', label: 'Address', protocols: ['amqp10'] },
  { key: 'topics', label: 'Topic filters', protocols: ['mqtt'], end: 'src', isList: true, example: 'plant/#, alarms/+' },
  { key: 'topic', label: 'Topic', protocols: ['mqtt'], end: 'dest', example: '${topic}' },
  { key: 'group', label: 'Message group', protocols: AWS, end: 'dest', example: '${header.customer}' },
  { key: 'aws-region', label: 'Region', protocols: AWS, example: 'As in the URL or ARN' },
  { key: 'aws-access-key-id', label: 'Access key id', protocols: AWS, example: 'The machine’s credentials' },
  { key: 'aws-secret-access-key', label: 'Secret access key', protocols: AWS, example: '${secret.NAME}' },
]

/**
 * The fields of one end. The keys that they show are removed from `rest`.
 * @param {'src' | 'dest'} end
 * @param {Definition} rest
 */
function endFields(end, rest) {
  const take = (/** @type {string} */ key) => {
    const value = rest[`${end}-${key}`]
    delete rest[`${end}-${key}`]
    return value
  }
  const chosen = take('protocol') ?? (rest[`${end}-uri`] ? 'amqp091' : 'local')
  const offered = PROTOCOLS.filter(([name]) => end === 'dest' || !ONLY_DESTINATIONS.includes(name))
  const protocol = select({ oninput: show }, offered, chosen)
  const inputs = INPUTS.filter((input) => (input.end ?? end) === end).map((input) => {
    const before = input.protocols.includes(chosen) ? take(input.key) : undefined
    const control = input.isFlag ? el('input', { type: 'checkbox', checked: before === true })
      : el('input', { value: [before ?? ''].flat().join(', '), placeholder: input.example,
        spellcheck: 'false', autocomplete: 'off' })
    const node = input.isFlag ? el('label', { class: 'check' }, control, input.label) : field(input.label, control)
    return { ...input, before, control, node }
  })
  function show() {
    for (const { node, protocols } of inputs) node.hidden = !protocols.includes(protocol.value)
  }
  function read() {
    /** @type {Definition} */
    const keys = { [`${end}-protocol`]: protocol.value }
    for (const { key, isList, isFlag, before, control, node } of inputs) {
      // What nobody has touched stays as it is: an empty exchange is the default exchange.
      const typed = isList && control.value ? control.value.split(/,\s+/) : control.value || undefined
      const text = control.value === control.defaultValue ? before : typed
      const value = isFlag ? control.checked || undefined : text
      if (!node.hidden && value !== undefined) keys[`${end}-${key}`] = value
    }
    return keys
  }
  show()
  const title = end === 'src' ? 'From' : 'To'
  const node = el('section', { 'aria-label': title }, field(title, protocol), ...inputs.map((input) => input.node))
  return { node, read }
}

/** @param {{ vhost: string, name: string, value: Definition }} [stored] the one that is changed */
export async function editBridge(stored) {
  const vhost = stored ? select({ disabled: true }, [stored.vhost]) : await vhostSelect()
  const name = el('input', { required: true, value: stored?.name, readonly: Boolean(stored), spellcheck: 'false' })
  const { filter: selector, ...rest } = stored?.value ?? {}
  const [from, to] = [endFields('src', rest), endFields('dest', rest)]
  const filter = el('input', { value: selector, placeholder: 'All messages', spellcheck: 'false' })
  const hasMore = Object.keys(rest).length > 0
  const more = el('textarea', { rows: 4, spellcheck: 'false' }, hasMore && JSON.stringify(rest, null, 2))
  const body = () => ({
    value: { ...JSON.parse(more.value.trim() || '{}'), ...from.read(), ...to.read(), filter: filter.value || undefined },
  })
  const tested = el('div', { role: 'status' })
  const test = button('Test', async () => {
    fill(tested, 'Testing…')
    const target = path`bridges/${vhost.value}/${name.value || 'new'}/test`
    fill(tested, ...await testResult(() => change('POST', target, body())))
  })
  ask({
    title: stored ? `Change ${stored.name}` : 'New bridge', action: 'Save',
    content: [el('div', { class: 'ends' }, field('Name', name), field('Virtual host', vhost), from.node, to.node),
      field('Filter', filter, 'A JMS selector, such as region = \'eu\'.'),
      el('details', { open: hasMore }, el('summary', {}, 'More settings'),
        field('Further keys', more, 'JSON, such as {"src-prefetch-count": 100}.')),
      el('div', { class: 'actions' }, test, el('small', {}, 'The bridge will run with your permissions.')), tested],
    requests: () => [{ method: 'PUT', path: path`parameters/shovel/${vhost.value}/${name.value}`, body: body() }],
    done: 'Bridge saved.',
  })
}

/**
 * Runs a test, and returns what shows its result.
 * @param {() => Promise<any>} request
 * @returns {Promise<import('../../dom.js').Child[]>}
 */
export async function testResult(request) {
  try {
    const { source, destination, message } = await request()
    const ends = Object.entries({ Source: source, Destination: destination }).map(
      ([label, end]) => el('p', { class: end.ok ? null : 'error' }, `${label}: ${end.error ?? 'connected'}`))
    return [...ends, message && el('p', {}, 'The first message, as it would be sent:'),
      message && el('pre', {}, JSON.stringify(message, null, 2))]
  } catch (error) {
    return [el('p', { class: 'error' }, error instanceof Error ? error.message : String(error))]
  }
}
