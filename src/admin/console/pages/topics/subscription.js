// Dialogs for the subscriptions of a topic, and the test of filter policies.

import { change, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { ask } from '../../ui/dialog.js'
import { headersFrom } from '../queues/publish.js'

/** @typedef {import('./topics.js').Topic} Topic */

/**
 * @typedef {object} Subscription
 * @property {string} id
 * @property {string} protocol
 * @property {string} endpoint
 * @property {string | null} queue the endpoint's name, if it is a queue of the same virtual host
 * @property {'pending' | 'confirmed' | 'unsubscribed'} state
 * @property {Record<string, string>} attributes
 * @property {boolean} direct
 * @property {number | null} waiting
 * @property {number} delivered
 * @property {number} dead_lettered
 * @property {number} dropped
 * @property {string | null} problem
 */

/** @type {Record<string, string>} */
const EXAMPLES = {
  sqs: 'The queue’s name or ARN', https: 'https://example.com/hook', http: 'http://example.com/hook',
  email: 'ops@example.com', 'email-json': 'ops@example.com', lambda: 'The function’s ARN',
  sms: '+15555550123', application: 'The platform endpoint’s ARN',
}

/**
 * A field for JSON and the like.
 * @param {string | undefined} text
 * @param {string} placeholder
 */
export const code = (text, placeholder) =>
  el('textarea', { rows: 3, spellcheck: 'false', class: 'code', placeholder }, text)

/**
 * Compares a message with filter policies, without publishing it.
 * @param {string} vhost
 * @param {string} topic
 * @param {() => { policy: string, scope: string }} [draft] tried in place of the stored policies
 */
export function filterTest(vhost, topic, draft) {
  const attributes = code('', 'region=eu\nprice=120')
  const body = code('', '{"order": {"price": 120}}')
  const answer = el('div', { class: 'answer', role: 'status' })

  async function test() {
    try {
      const message = { attributes: headersFrom(attributes.value), body: body.value, ...draft?.() }
      /** @type {{ endpoint?: string, reason: string | null }[]} */
      const verdicts = await change('POST', path`topics/${vhost}/${topic}/test`, message)
      fill(answer, verdicts.length === 0 && 'The topic has no subscriptions.',
        ...verdicts.map(({ endpoint = 'The subscription', reason }) =>
          el('p', { class: reason && 'muted' }, el('b', {}, endpoint),
            reason ? ` would not get it: ${reason}.` : ' would get it.')))
    } catch (failure) {
      fill(answer, el('p', { class: 'error' }, /** @type {Error} */ (failure).message))
    }
  }
  return [el('div', { class: 'bar' }, field('Attributes, one a line', attributes), field('Body', body),
    el('button', { type: 'button', onclick: test }, 'Test')), answer]
}

/**
 * The fields for a subscription's attributes.
 * @param {Topic} topic
 * @param {Record<string, string>} set
 */
function attributeFields({ vhost, name, queue_arn_prefix: prefix }, set) {
  const policy = code(set.FilterPolicy, 'None, or like {"region": ["eu"]}')
  const scope = select({}, [['MessageAttributes', 'Attributes and headers'], ['MessageBody', 'The JSON body']],
    set.FilterPolicyScope)
  const raw = el('input', { type: 'checkbox', checked: Boolean(set.RawMessageDelivery) })
  const target = JSON.parse(set.RedrivePolicy ?? '{}').deadLetterTargetArn ?? ''
  const dead = el('input', { value: target.replace(prefix, ''), placeholder: 'None', spellcheck: 'false' })
  const delivery = code(set.DeliveryPolicy, '{"healthyRetryPolicy": {"numRetries": 10}}')
  const draft = () => ({ policy: policy.value.trim() || '{}', scope: scope.value })
  return {
    content: [field('Filter policy', policy), field('The filter looks at', scope),
      el('details', {}, el('summary', {}, 'Try the filter'), ...filterTest(vhost, name, draft)),
      el('label', { class: 'check' }, raw, 'Deliver the message alone, without an envelope (raw)'),
      field('Dead-letter queue', dead, 'Gets what cannot be delivered. Without one, that is dropped.'),
      el('details', {}, el('summary', {}, 'Retries of a web hook'), field('Delivery policy', delivery))],
    read: () => ({
      FilterPolicy: policy.value.trim(), FilterPolicyScope: scope.value, RawMessageDelivery: raw.checked,
      DeliveryPolicy: delivery.value.trim(),
      RedrivePolicy: dead.value &&
        { deadLetterTargetArn: dead.value.startsWith('arn:') ? dead.value : prefix + dead.value },
    }),
  }
}

/** @param {Topic} topic */
export function subscribe(topic) {
  const endpoint = el('input', { required: true, spellcheck: 'false', placeholder: EXAMPLES.sqs })
  const protocol = select({ onchange: () => { endpoint.placeholder = EXAMPLES[protocol.value] } },
    topic.fifo ? ['sqs'] : Object.keys(EXAMPLES))
  const { content, read } = attributeFields(topic, {})
  ask({
    title: `Subscribe to ${topic.name}`, action: 'Subscribe', done: 'Subscription made.',
    content: [field('Protocol', protocol),
      field('Endpoint', endpoint, 'Web hooks and e-mail addresses are asked to confirm.'), ...content],
    requests: () => [{ method: 'POST', path: path`topics/${topic.vhost}/${topic.name}/subscriptions`,
      body: { protocol: protocol.value, endpoint: endpoint.value, attributes: read() } }],
  })
}

/** @param {Topic} topic @param {string} id */
const pathOf = ({ vhost, name }, id) => path`topics/${vhost}/${name}/subscriptions/${id}`

/** @param {Topic} topic @param {Subscription} subscription */
export function changeSubscription(topic, { id, queue, endpoint, attributes }) {
  const { content, read } = attributeFields(topic, attributes)
  ask({
    title: `Subscription of ${queue ?? endpoint}`, action: 'Save', done: 'Subscription changed.', content,
    requests: () => [{ method: 'PUT', path: pathOf(topic, id), body: { attributes: read() } }],
  })
}

/** @param {Topic} topic @param {Subscription} subscription */
export function unsubscribe(topic, { id, queue, endpoint }) {
  ask({
    title: `Unsubscribe ${queue ?? endpoint}?`, action: 'Unsubscribe', isDangerous: true,
    content: [el('p', {}, `It gets no new messages from ${topic.name}. A queue still gets its backlog. `,
      'That of other endpoints is dead-lettered, or discarded if there is no dead-letter queue.')],
    requests: () => [{ method: 'DELETE', path: pathOf(topic, id) }], done: 'Subscription removed.',
  })
}
