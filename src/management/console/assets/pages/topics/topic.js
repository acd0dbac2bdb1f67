// The page of one SNS topic.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { bytes, count, counted, date, rate } from '../../format.js'
import { History } from '../../history.js'
import { need, needOnTopic } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { badge, badges } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { card, emptyState, grid, properties, slot, stats } from '../../ui/card.js'
import { Series, chart } from '../../ui/chart.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { filterTest } from './filter-test.js'
import { publishToTopic } from './publish.js'
import { createSubscription } from './subscription-form.js'
import { subscriptionList } from './subscriptions.js'
import { MESSAGE_BYTES, deleteTopic, editTopic, indented } from './topic-form.js'
import { topicStatus, typeBadge } from './topics.js'

/** Attributes that have a label, or a card, of their own. */
const LABELLED = ['DisplayName', 'ContentBasedDeduplication', 'FifoThroughputScope', 'MaximumMessageSize',
  'SignatureVersion', 'Policy', 'DeliveryPolicy', 'ArchivePolicy']

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function topic({ names: [vhost, name] }) {
  /** @type {ReturnType<typeof tabs>} */
  let sections
  /** @param {Api.TopicDetails} now */
  const subscribe = (now) => createSubscription(now, () => {
    sections.select('subscriptions')
    refreshNow()
  })

  /** @param {() => Api.TopicDetails} current */
  function build(current) {
    const about = { kind: 'topic', vhost, name }
    const history = new History(path`topics/${vhost}/${name}/history`, ['publish', 'deliver', 'fail'], [])
    const [notices, totals] = [slot(), stats()]
    sections = tabs([
      { name: 'overview', label: 'Overview', open: () => overview(current, history) },
      { name: 'subscriptions', label: 'Subscriptions',
        open: () => subscriptionList({ vhost, name, subscribe: () => subscribe(current()) }) },
      { name: 'policies', label: 'Policies', open: () => policies(current) },
      { name: 'test', label: 'Filter test', open: () => filterTest(vhost, name) },
    ])

    async function refresh() {
      const now = current()
      const [findings] = await Promise.all([getFindings(about), history.refresh()])
      notices.update(...findingNotices(findings, about))
      totals.update(headlines(now, history))
      sections.setCount('subscriptions', now.subscriptions_confirmed + now.subscriptions_pending)
      await sections.refresh()
    }
    return { content: [notices.node, totals.node, sections.node], refresh }
  }

  return { title: name, description: `SNS topic in virtual host ${vhost}`, ...objectPage({
    what: 'Topic', path: path`topics/${vhost}/${name}?subscriptions=false`, back: ['View topics', link('topics')],
    badges: (/** @type {Api.TopicDetails} */ now) => [typeBadge(now), topicStatus(now)], build,
    actions: (current) => [
      button('Delete', () => deleteTopic(current()), { kind: 'danger', icon: 'trash',
        needs: [need('configure_exchange', { vhost, name })] }),
      button('Edit', () => editTopic(current()), { icon: 'edit', needs: [need('configure_exchange', { vhost, name })] }),
      button('Create subscription', () => subscribe(current()), { icon: 'plus', needs: [needOnTopic('read', { vhost, name })] }),
      button('Publish message', () => publishToTopic(current()), { kind: 'primary', icon: 'send',
        needs: [needOnTopic('write', { vhost, name })] }),
    ],
  }) }
}

/** @param {Api.TopicDetails} now @param {History} history @returns {import('../../ui/card.js').Stat[]} */
function headlines(now, history) {
  const rates = history.rates.points.at(-1)?.values
  const speed = (/** @type {number} */ n) => rates ? { value: rate(rates[n]), unit: '/s' } : { value: '–' }
  const total = (/** @type {number | undefined} */ n) => n === undefined ? '–' : count(n)
  const pending = now.subscriptions_pending
  return [
    { label: 'Subscriptions', value: count(now.subscriptions_confirmed),
      note: pending > 0 ? `${count(pending)} more pending` : undefined },
    { label: 'Published', ...speed(0) },
    { label: 'Delivered', ...speed(1) },
    { label: 'Dead-lettered', value: total(now.dead_lettered), tone: Boolean(now.dead_lettered) && 'warning' },
    { label: 'Dropped', value: total(now.dropped), tone: Boolean(now.dropped) && 'danger' },
  ]
}

/** @param {() => Api.TopicDetails} current @param {History} history */
function overview(current, history) {
  const { vhost, name } = current()
  const [messages, failures] = [new Series(), new Series()]
  const charts = [
    chart({ title: 'Message rates', lines: ['Published', 'Delivered'], format: rate, unit: '/s', series: messages }),
    chart({ title: 'Delivery failures', lines: [{ name: 'Failed attempts', colour: 'series-3' }], format: rate,
      unit: '/s', series: failures }),
  ]
  const details = properties()
  const addresses = properties([
    ['AMQP exchange', el('a', { href: link('exchanges', vhost, 'amq.topic') }, 'amq.topic')],
    ['AMQP routing key', el('code', {}, name)],
    ['MQTT topic', el('code', {}, name.replace('.', '/'))],
    ['STOMP destination', el('code', {}, `/topic/${name}`)],
  ])

  async function refresh() {
    messages.points = history.rates.points.map(({ at, values }) => ({ at, values: values.slice(0, 2) }))
    failures.points = history.rates.points.map(({ at, values }) => ({ at, values: values.slice(2) }))
    for (const one of charts) one.update()
    details.update(detailsOf(current()))
  }
  return { refresh, content: [grid(...charts.map((one) => one.node)), card({ title: 'Details' }, details.node),
    card({ title: 'Other protocols', description: 'Clients of any protocol can publish and subscribe here.' },
      addresses.node)] }
}

/** @param {Api.TopicDetails} topic @returns {import('../../ui/card.js').Property[]} */
function detailsOf({ arn, fifo, attributes, tags, archive }) {
  const others = Object.entries(attributes).filter(([name]) => !LABELLED.includes(name))
  const pairs = Object.entries(tags).map(([key, value]) => badge(value ? `${key}: ${value}` : key))
  return [
    ['ARN', copyable(arn, 'ARN')],
    ['Display name', attributes.DisplayName],
    ['Maximum message size', bytes(Number(attributes.MaximumMessageSize ?? MESSAGE_BYTES))],
    fifo && ['Content-based deduplication', attributes.ContentBasedDeduplication ? 'Enabled' : 'Disabled'],
    fifo && ['Deduplication scope', attributes.FifoThroughputScope === 'MessageGroup' ? 'Message group' : 'Topic'],
    fifo && ['Archive retention', archive ? counted(/** @type {number} */ (archive.retention_days), 'day') : 'No archive'],
    archive ? ['Archived', `${counted(archive.messages, 'message')} (${bytes(archive.bytes)})`] : null,
    archive ? ['Archive begins', date(/** @type {number} */ (archive.beginning))] : null,
    !fifo && ['Signature version', attributes.SignatureVersion === '2' ? '2 (SHA-256)' : '1 (SHA-1)'],
    ['Tags', pairs.length > 0 && badges(...pairs)],
    ...others,
  ]
}

/** @param {() => Api.TopicDetails} current */
function policies(current) {
  const [access, delivery] = [slot(), slot()]
  /** @param {'access' | 'delivery'} part */
  const edit = (part) => [button('Edit', () => editTopic(current(), part), { name: `Edit ${part} policy`,
    needs: [need('configure_exchange', current())] })]

  async function refresh() {
    const { Policy: allowed, DeliveryPolicy: retries } = current().attributes
    access.update(allowed ? codeBlock(indented(allowed), 'access policy') : emptyState({ title: 'No access policy',
      text: 'Users’ permissions and their own IAM policies decide who can publish and subscribe.' }))
    delivery.update(retries ? codeBlock(indented(retries), 'delivery policy') : emptyState({
      title: 'Default delivery policy', text: 'A failed HTTP or HTTPS delivery is retried 3 times, 20 seconds apart.' }))
  }
  return { refresh, content: [card({ title: 'Access policy', actions: edit('access') }, access.node),
    !current().fifo && card({ title: 'Delivery policy', actions: edit('delivery') }, delivery.node)] }
}
