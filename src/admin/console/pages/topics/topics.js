// The topics of SNS, and their subscriptions.

import { get, path } from '../../api.js'
import { el, field, fill, link, setText } from '../../dom.js'
import { count, counted } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { table } from '../../ui/table.js'
import { publish } from '../queues/publish.js'
import { vhostSelect } from '../queues/queues.js'
import { changeSubscription, code, filterTest, subscribe, unsubscribe } from './subscription.js'

/** @typedef {import('./subscription.js').Subscription} Subscription */

/**
 * The last three are not in lists.
 * @typedef {object} Topic
 * @property {string} name
 * @property {string} vhost
 * @property {string} arn
 * @property {boolean} fifo
 * @property {number} subscriptions_confirmed
 * @property {number} subscriptions_pending
 * @property {number} subscriptions_failing
 * @property {Record<string, string>} attributes
 * @property {string} queue_arn_prefix
 * @property {Subscription[]} subscriptions
 */

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function topics(route) {
  /** @param {string} label @param {`subscriptions_${'confirmed' | 'pending' | 'failing'}`} sort */
  const figure = (label, sort) =>
    ({ label, sort, isNumber: true, text: (/** @type {Topic} */ t) => count(t[sort]) })
  const list = serverList({
    path: (vhost) => vhost ? path`topics/${vhost}` : 'topics', hasVhosts: true,
    what: 'topics', sort: 'name', actions: [button('New topic', newTopic)],
    key: (/** @type {Topic} */ t) => t.arn,
    columns: [
      { label: 'Name', text: (t) => t.name, href: (t) => link('topics', t.vhost, t.name), sort: 'name' },
      { label: 'Virtual host', text: (t) => t.vhost, isWide: true, sort: 'vhost' },
      { label: 'Type', text: (t) => t.fifo ? 'FIFO' : 'standard', isWide: true },
      figure('Subscriptions', 'subscriptions_confirmed'),
      { ...figure('Unconfirmed', 'subscriptions_pending'), isWide: true },
      figure('Failing', 'subscriptions_failing'),
    ],
    empty: emptyState({ title: 'No topics' }),
  })
  return { title: 'SNS topics', ...list }
}

async function newTopic() {
  const vhost = await vhostSelect()
  const name = el('input', { required: true, maxlength: 255, spellcheck: 'false' })
  const region = el('input', { required: true, value: 'us-east-1', spellcheck: 'false' })
  ask({
    title: 'New topic', action: 'Make topic', done: 'Topic made.',
    content: [field('Name', name, 'End it with .fifo to keep order and drop duplicates.'),
      field('Virtual host', vhost), field('Region', region, 'It only appears in the ARN.')],
    requests: () => [{ method: 'PUT', path: path`topics/${vhost.value}/${name.value}`,
      body: { region: region.value } }],
    then: () => { location.hash = link('topics', vhost.value, name.value) },
  })
}

/** @param {Subscription} subscription */
function status({ state, problem, direct, delivered, dead_lettered: dead, dropped }) {
  return [problem ?? { pending: 'Waits for confirmation', unsubscribed: 'Unsubscribed by its link',
    confirmed: direct ? 'Bound to the queue' : `${count(delivered)} delivered` }[state],
  dead > 0 && counted(dead, 'dead letter'), dropped > 0 && `${count(dropped)} dropped`,
  ].filter(Boolean).join(' · ')
}

/** @param {Subscription} subscription */
function filter({ attributes: { FilterPolicy: policy, FilterPolicyScope: scope } }) {
  if (!policy) return 'All messages'
  return `${scope ? 'Body: ' : ''}${policy.length > 120 ? `${policy.slice(0, 120)}…` : policy}`
}

/** @param {string} vhost @param {() => Topic} current */
function subscriptionsTable(vhost, current) {
  return table({
    caption: 'Subscriptions',
    // A row's buttons are built once, with the subscription as it was then.
    key: (/** @type {Subscription} */ s) => JSON.stringify([s.id, s.state, s.attributes]),
    columns: [
      { label: 'Endpoint', control: ({ queue, endpoint }) =>
        queue ? el('a', { href: link('queues', vhost, queue) }, queue) : el('span', {}, endpoint) },
      { label: 'Protocol', isWide: true,
        text: (s) => s.protocol + (s.attributes.RawMessageDelivery ? ', raw' : '') },
      { label: 'Filter', text: filter, isWide: true },
      { label: 'Waiting', text: (s) => s.waiting === null ? '' : count(s.waiting), isNumber: true, isWide: true },
      { label: 'Status', text: status, draw: (s, td) => td.classList.toggle('error', Boolean(s.problem)) },
      { label: '', control: (s) => el('span', { class: 'controls', hidden: s.state === 'unsubscribed' },
        button('Change', () => changeSubscription(current(), s),
          { kind: 'quiet', name: `Change ${s.queue ?? s.endpoint}` }),
        button('Remove', () => unsubscribe(current(), s),
          { kind: 'quiet', name: `Remove ${s.queue ?? s.endpoint}` })) },
    ],
  })
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function topic({ names: [vhost, name] }) {
  const verdict = el('p', { class: 'verdict' })
  const arn = el('code')
  const actions = el('div', { class: 'actions' })
  /** @type {Topic} */
  let now
  const rows = subscriptionsTable(vhost, () => now)
  const unencrypted = el('p', { class: 'error', hidden: true },
    'This topic requests server-side encryption, but the broker stores messages unencrypted.')

  async function refresh() {
    now = await get(path`topics/${vhost}/${name}`)
    const { subscriptions_failing: failing, subscriptions_confirmed: confirmed } = now
    verdict.classList.toggle('bad', failing > 0)
    setText(verdict, failing ? `Deliveries to ${counted(failing, 'subscription')} fail.`
      : confirmed ? `Messages go to ${counted(confirmed, 'subscription')}.`
        : 'No confirmed subscription gets its messages.')
    setText(arn, now.arn)
    unencrypted.hidden = !now.attributes.KmsMasterKeyId
    rows.update(now.subscriptions)
    if (actions.hasChildNodes()) return
    fill(actions, button('Publish', () => publish(vhost, { exchange: 'amq.topic', routingKey: name })),
      button('Subscribe', () => subscribe(now)), button('Settings', () => settings(now)),
      button('Delete', () => remove(now), { kind: 'danger' }))
  }
  return { title: name, refresh, content: [
    el('p', { class: 'path' }, el('a', { href: link('topics') }, 'SNS topics'), ` in ${vhost}`), verdict,
    el('p', {}, 'SNS ', arn, ' · AMQP key ', el('code', {}, name), ' at ',
      el('a', { href: link('exchanges', vhost, 'amq.topic') }, 'amq.topic'), ' · MQTT ',
      el('code', {}, name.replace('.', '/')), ' · STOMP ', el('code', {}, `/topic/${name}`)),
    unencrypted, actions, rows.node,
    el('section', {}, el('h2', {}, 'Who would get a message?'), ...filterTest(vhost, name))] }
}

/** @param {Topic} topic */
function settings({ vhost, name, fifo, attributes }) {
  const display = el('input', { value: attributes.DisplayName, maxlength: 100 })
  const byContent = el('input', { type: 'checkbox', checked: Boolean(attributes.ContentBasedDeduplication) })
  const policy = code(attributes.Policy, 'None: the users’ permissions decide')
  const delivery = code(attributes.DeliveryPolicy, 'None: three retries, 20 seconds apart')
  ask({
    title: `Settings of ${name}`, action: 'Save', done: 'Topic changed.',
    content: [field('Display name', display, 'The sender’s name in e-mails.'), field('Access policy', policy),
      fifo ? el('label', { class: 'check' }, byContent, 'Messages with equal bodies are duplicates')
        : field('Delivery policy of web hooks', delivery)],
    requests: () => [{ method: 'PUT', path: path`topics/${vhost}/${name}`, body: { attributes: {
      DisplayName: display.value, Policy: policy.value.trim(), DeliveryPolicy: delivery.value.trim(),
      ContentBasedDeduplication: byContent.checked } } }],
  })
}

/** @param {Topic} topic */
function remove({ vhost, name, subscriptions_confirmed: confirmed, subscriptions_pending: pending }) {
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `The topic and ${counted(confirmed + pending, 'subscription')} will be deleted. `,
      'Queues still get what was already published. The backlog of other endpoints is dead-lettered, ',
      'or discarded if there is no dead-letter queue.')],
    requests: () => [{ method: 'DELETE', path: path`topics/${vhost}/${name}` }],
    done: 'Topic deleted.', then: () => { location.hash = link('topics') },
  })
}
