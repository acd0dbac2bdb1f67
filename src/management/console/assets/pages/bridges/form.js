// The dialog that creates or edits a bridge, and tests it before it is saved.

import { change, path } from '../../api.js'
import { el, field, link, select } from '../../dom.js'
import { exactNumber, stringifyJson } from '../../json.js'
import { actions, button } from '../../ui/button.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { checkbox, jsonField, optional, picker, row, section, vhostField } from '../../ui/form.js'
import { getWithoutSecrets, isReference, passwordField, withoutSecrets } from '../../ui/secrets.js'
import { bodyFields } from './fields.js'
import { connectionTest } from './test.js'

/** @typedef {Record<string, any>} Definition the value of a shovel parameter */

/**
 * @typedef {object} Input
 * @property {string} key without `src-` or `dest-`
 * @property {string} [argument] if the key is an object: the one argument in it that this edits
 * @property {string | false} [checked] the value of a flag that is set, instead of true
 * @property {string} label
 * @property {string[]} protocols that have it
 * @property {'src' | 'dest'} [end] if only one has it
 * @property {string} [needs] the key that must have a value for this one to apply
 * @property {string} [example]
 * @property {string} [hint]
 * @property {'list' | 'flag' | 'number' | 'secret' | 'object'} [type] text by default
 * @property {'queues' | 'exchanges'} [suggests] names from this list of the API
 */

/** @type {[string, string][]} */
const PROTOCOLS = [['local', 'This broker'], ['amqp091', 'AMQP 0-9-1 broker'], ['amqp10', 'AMQP 1.0 broker'],
  ['mqtt', 'MQTT broker'], ['openwire', 'ActiveMQ (OpenWire)'], ['sqs', 'Amazon SQS'], ['sns', 'Amazon SNS'],
  ['kinesis', 'Amazon Kinesis'], ['lambda', 'AWS Lambda'], ['http', 'HTTP API']]
const ONLY_DESTINATIONS = ['sns', 'lambda', 'http']
const [AWS, KINESIS, LAMBDA] = [['sqs', 'sns', 'kinesis', 'lambda'], ['kinesis'], ['lambda']]
const HTTP = /** @type {Pick<Input, 'protocols' | 'end'>} */ ({ protocols: ['http'], end: 'dest' })
const OAUTH = { ...HTTP, needs: 'oauth-token-uri' }
const INSTEAD = 'Instead of a queue.'
const OR_TEMPLATE = 'A name, or a template such as ${reply_to}, which delivers replies to their callers.'
const READS_STREAM = /** @type {const} */ ({ key: 'consumer-args', end: 'src' })
const STARTS = 'first, last, next, an offset, an age such as 1h, or a time such as 2026-01-31T12:00:00Z. ' +
  'Changing it discards the stored offset.'
const SHARDS_START = /** @type {const} */ ({ key: 'start', end: 'src', example: 'first',
  hint: 'first, next, an age such as 1h, or a time such as 2026-01-31T12:00:00Z. Changing it discards the checkpoint.' })
const PARTITION_KEY = /** @type {const} */ ({ key: 'partition-key', label: 'Partition key', end: 'dest',
  example: '${header.customer}', hint: 'By default the message group, or else the routing key.' })
const AMQP = ['local', 'amqp091', 'amqp10']
const BROKERS = ['amqp091', 'amqp10', 'mqtt', 'openwire']

/** @type {Input[]} */
const INPUTS = [
  { key: 'uri', label: 'URI', protocols: ['amqp091', 'amqp10'], type: 'list',
    example: 'amqps://user@host' },
  { key: 'uri', label: 'URI', protocols: ['mqtt'], type: 'list', example: 'mqtts://user@host' },
  { key: 'uri', label: 'URI', protocols: ['openwire'], type: 'list', example: 'ssl://user@host' },
  { key: 'uri', label: 'Queue URL', protocols: ['sqs'], example: 'https://sqs.REGION.amazonaws.com/ACCOUNT/NAME' },
  { key: 'uri', label: 'Topic ARN', protocols: ['sns'], example: 'arn:aws:sns:REGION:ACCOUNT:NAME' },
  { key: 'uri', label: 'Stream ARN', protocols: KINESIS, example: 'arn:aws:kinesis:REGION:ACCOUNT:stream/NAME' },
  { ...SHARDS_START, label: 'Start position', protocols: KINESIS },
  { ...PARTITION_KEY, protocols: KINESIS },
  { key: 'uri', label: 'Function ARN', protocols: LAMBDA, example: 'arn:aws:lambda:REGION:ACCOUNT:function:NAME' },
  { ...HTTP, key: 'uri', label: 'URL', example: 'https://api.example.com/orders/${header.order}' },
  { ...HTTP, key: 'method', label: 'Method', example: 'POST' },
  { ...HTTP, key: 'headers', label: 'Headers', type: 'object', example: '{"X-Api-Key": "${secret.NAME}"}' },
  { ...HTTP, key: 'timeout', label: 'Timeout (seconds)', type: 'number', example: '30' },
  { ...HTTP, key: 'oauth-token-uri', label: 'OAuth 2.0 token URL', example: 'No OAuth 2.0' },
  { ...OAUTH, key: 'oauth-client-id', label: 'Client ID' },
  { ...OAUTH, key: 'oauth-client-secret', label: 'Client secret', type: 'secret', example: '${secret.NAME}' },
  { ...OAUTH, key: 'oauth-scope', label: 'Scope' },
  { ...OAUTH, key: 'oauth-audience', label: 'Audience' },
  { key: 'event-format', checked: 'kinesis', label: 'Send Kinesis events', protocols: LAMBDA, end: 'dest',
    type: 'flag', hint: 'Instead of SQS events. The source must be a super stream or a Kinesis stream.' },
  { key: 'batch-size', label: 'Batch size', protocols: LAMBDA, end: 'dest', type: 'number', example: '10' },
  { key: 'batching-window', label: 'Batching window (seconds)', protocols: LAMBDA, end: 'dest', type: 'number',
    example: '0' },
  { key: 'max-concurrency', label: 'Maximum concurrency', protocols: ['lambda', 'http'], end: 'dest', type: 'number',
    example: '10' },
  { key: 'report-batch-item-failures', checked: false, label: 'Ignore batch item failures', protocols: LAMBDA,
    end: 'dest', type: 'flag', hint: 'Deletes the messages that the function reports as failed.' },
  { key: 'queue', label: 'Queue', protocols: ['local'], end: 'src', suggests: 'queues' },
  { key: 'queue', label: 'Queue', protocols: ['amqp091'], end: 'src' },
  { key: 'queue', label: 'Queue', protocols: ['local'], end: 'dest', suggests: 'queues', hint: OR_TEMPLATE },
  { key: 'queue', label: 'Queue', protocols: ['amqp091'], end: 'dest', hint: OR_TEMPLATE },
  { key: 'exchange', label: 'Exchange', protocols: ['local'], suggests: 'exchanges', hint: INSTEAD },
  { key: 'exchange', label: 'Exchange', protocols: ['amqp091'], hint: INSTEAD },
  { key: 'exchange-key', label: 'Routing key', protocols: ['local', 'amqp091'] },
  { key: 'super-stream', label: 'Super stream', protocols: ['local'],
    hint: 'Instead of a queue or an exchange. Each Kinesis stream of this broker is one.' },
  { ...SHARDS_START, label: 'Start position', protocols: ['local'], needs: 'super-stream' },
  { ...PARTITION_KEY, protocols: ['local'], needs: 'super-stream' },
  { key: 'address', label: 'Address', protocols: ['amqp10', 'openwire'], example: 'orders, or topic://prices' },
  { key: 'topics', label: 'Topic filters', protocols: ['mqtt'], end: 'src', type: 'list',
    example: 'plant/#, alarms/+' },
  { key: 'topic', label: 'Topic', protocols: ['mqtt'], end: 'dest', example: '${topic}' },
  { key: 'group', label: 'Message group ID', protocols: ['sqs', 'sns', 'lambda', 'http'], end: 'dest',
    example: '${header.customer}' },
  { key: 'aws-region', label: 'Region', protocols: AWS, example: 'From the URL or ARN' },
  { key: 'aws-endpoint', label: 'Endpoint', protocols: AWS, example: 'The endpoint of AWS' },
  { key: 'aws-access-key-id', label: 'Access key ID', protocols: AWS, example: 'The machine’s credentials' },
  { key: 'aws-secret-access-key', label: 'Secret access key', protocols: AWS, type: 'secret',
    example: '${secret.NAME}' },
  { ...READS_STREAM, argument: 'x-stream-offset', label: 'Start', protocols: ['local'], example: 'first',
    hint: STARTS },
  { ...READS_STREAM, argument: 'x-stream-offset', label: 'Start', protocols: ['amqp091', 'amqp10'], example: 'next',
    hint: STARTS },
  { ...READS_STREAM, argument: 'x-stream-filter', label: 'Filter values', protocols: AMQP, type: 'list',
    example: 'All messages' },
  { ...READS_STREAM, argument: 'x-stream-match-unfiltered', label: 'Include messages without a filter value',
    protocols: AMQP, type: 'flag' },
  { key: 'queue-args', argument: 'x-queue-type', checked: 'stream', label: 'Create as a stream if missing',
    protocols: ['local', 'amqp091'], type: 'flag' },
]

/** @param {Input} input @param {any} before @param {() => string} vhost */
function control({ label, example: placeholder, hint, type, suggests, checked }, before, vhost) {
  if (type === 'flag') return checkbox(label, { value: [checked ?? true, 'true'].includes(before), hint })
  if (type === 'object') return jsonField(label, { value: before ? stringifyJson(before, null, 2) : '', rows: 3, placeholder, hint })
  const text = [before ?? ''].flat().join(', ')
  const isHidden = type === 'secret' && !isReference(text)
  const plain = el('input', { value: text, placeholder, spellcheck: 'false',
    autocomplete: isHidden ? 'new-password' : 'off', type: isHidden ? 'password' : type === 'number' ? 'number' : null })
  // What is typed over a reference may be a key.
  if (type === 'secret') plain.addEventListener('input', () => { plain.type = 'password' })
  const { node, input } = suggests ? picker(label, () => path`${suggests}/${vhost()}`, { value: text, hint })
    : { node: field(label, plain, hint), input: plain }

  function value() {
    // What was not edited stays as it is: an empty exchange is the default exchange.
    if (input.value === text) return before
    if (input.value === '') return undefined
    return type === 'list' ? input.value.split(/,\s+/) : type === 'number' ? exactNumber(input.value) : input.value
  }
  return { node, value }
}

/**
 * The fields of one end. The keys that they show are removed from `rest`.
 * @param {'src' | 'dest'} end
 * @param {Definition} rest
 * @param {() => string} vhost
 */
function endFields(end, rest, vhost) {
  const take = (/** @type {Pick<Input, 'key' | 'argument' | 'checked'>} */ { key, argument, checked }) => {
    const whole = rest[`${end}-${key}`]
    const value = argument ? whole?.[argument] : whole
    if (value === undefined || (checked !== undefined && value !== checked)) return undefined
    const others = argument ? Object.entries(whole).filter(([name]) => name !== argument) : []
    if (others.length > 0) rest[`${end}-${key}`] = Object.fromEntries(others)
    else delete rest[`${end}-${key}`]
    return value
  }
  const chosen = take({ key: 'protocol' }) ?? (rest[`${end}-uri`] ? 'amqp091' : 'local')
  const offered = PROTOCOLS.filter(([name]) => end === 'dest' || !ONLY_DESTINATIONS.includes(name))
  const protocol = select({ oninput: show }, offered, chosen)
  const inputs = INPUTS.filter((input) => (input.end ?? end) === end).map((input) =>
    ({ ...input, ...control(input, input.protocols.includes(chosen) ? take(input) : undefined, vhost) }))
  const password = passwordField()
  const ofStreams = inputs.filter((input) => input.argument)
  const streams = optional('Stream settings', ofStreams.some(({ value }) => value() !== undefined && value() !== false),
    ...ofStreams.map((input) => input.node))

  function show() {
    const has = (/** @type {string} */ key) => inputs.some((input) => input.key === key && input.value() !== undefined)
    for (const { node, protocols, needs } of inputs) {
      node.hidden = !protocols.includes(protocol.value) || (needs !== undefined && !has(needs))
    }
    password.node.hidden = !BROKERS.includes(protocol.value)
    streams.hidden = ofStreams.every(({ node }) => node.hidden)
  }

  /** @param {Definition} others the keys that have no field */
  function read(others) {
    /** @type {Definition} */
    const keys = { [`${end}-protocol`]: protocol.value }
    for (const { key, argument, checked, node, value } of inputs) {
      if (node.hidden || value() === undefined || value() === false) continue
      const name = `${end}-${key}`
      keys[name] = argument ? { ...others[name], ...keys[name], [argument]: checked ?? value() }
        : checked ?? value()
    }
    const uris = keys[`${end}-uri`]
    if (uris && !password.node.hidden) keys[`${end}-uri`] = Array.isArray(uris) ? uris.map(password.addTo) : password.addTo(uris)
    return keys
  }
  for (const { node } of inputs) node.addEventListener('input', show)
  show()
  const title = end === 'src' ? 'Source' : 'Destination'
  const usual = inputs.filter((input) => !input.argument).map((input) => input.node)
  usual.splice(inputs.findLastIndex(({ key, type }) => key === 'uri' && type === 'list') + 1, 0, password.node)
  return { node: section(title, field('Type', protocol), ...usual, streams), read }
}

/** A key such as `aws-region` counts for both ends. It is shown at each end that is AWS. @param {Definition} rest */
function spreadAwsKeys(rest) {
  const ends = ['src', 'dest'].filter((end) => AWS.includes(rest[`${end}-protocol`]))
  for (const { key } of INPUTS.filter(({ key }) => key.startsWith('aws-') && key in rest && ends.length > 0)) {
    for (const end of ends) rest[`${end}-${key}`] ??= rest[key]
    delete rest[key]
  }
}

/** @param {Api.Parameter & { value: Definition }} [stored] the bridge to edit */
export async function editBridge(stored) {
  const place = stored ? null : await vhostField()
  const vhost = () => stored?.vhost ?? place?.value() ?? '/'
  const name = el('input', { required: true, value: stored?.name, spellcheck: 'false', autocomplete: 'off' })
  const { filter: selector, 'dest-rate': storedRate, 'dest-burst': storedBurst, ...rest } = stored?.value ?? {}
  spreadAwsKeys(rest)
  const [from, to] = [endFields('src', rest, vhost), endFields('dest', rest, vhost)]
  const fields = bodyFields(rest)
  const filter = el('input', { value: selector, placeholder: 'All messages', spellcheck: 'false' })
  const rate = el('input', { type: 'number', min: 0.001, step: 'any', value: storedRate, placeholder: 'No limit' })
  const burst = el('input', { type: 'number', min: 1, value: storedBurst, placeholder: 'A tenth of the rate' })
  const limits = () => Object.fromEntries(Object.entries({ 'dest-rate': rate.value, 'dest-burst': burst.value })
    .filter(([, text]) => text !== '').map(([key, text]) => [key, Number(text)]))
  const hasMore = Object.keys(rest).length > 0
  const more = jsonField('Other keys', { value: hasMore ? stringifyJson(rest, null, 2) : '', rows: 4,
    placeholder: '{"src-prefetch-count": 100}', hint: 'Any key of the bridges manual, as JSON.' })
  const body = (others = more.value() ?? {}) =>
    ({ value: { ...others, ...from.read(others), ...to.read(others), ...fields.read(), ...limits(),
      filter: filter.value || undefined } })
  const result = connectionTest()
  const test = button('Test connection', () => result.run(
    () => change('POST', path`bridges/${vhost()}/${name.value || 'new'}/test`, body())), { icon: 'test' })
  ask({
    title: stored ? `Edit bridge ${stored.name}` : 'Create bridge', action: stored ? 'Save' : 'Create bridge',
    isWide: true,
    content: [
      place && row(field('Name', name), place.node),
      el('div', { class: 'bridge-ends' }, from.node, to.node),
      fields.node,
      optional('Filter and advanced settings', hasMore || Boolean(selector || storedRate),
        field('Filter', filter, 'A JMS selector, such as region = \'eu\'.'),
        row(field('Messages per second', rate, 'AWS IoT Core has a default limit.'), field('Burst', burst)), more.node),
      actions(test, el('small', {}, 'The bridge runs with your permissions.')), result.node,
    ],
    requests: () => [{ method: 'PUT', path: path`parameters/shovel/${vhost()}/${name.value}`, body: body(),
      redacted: withoutSecrets(body()), ...createOrEdit(stored), read: getWithoutSecrets }],
    done: stored ? 'Bridge saved.' : 'Bridge created.',
    then: stored ? undefined : () => { location.hash = link('bridges', vhost(), name.value) },
  })
}
