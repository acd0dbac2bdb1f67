// One queue: its findings and statistics, and a tab for each of its aspects.

import { el, link } from '../../dom.js'
import { bytes, count, counted, duration, rate } from '../../format.js'
import { need, needToPublish } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { notice, slot, stats } from '../../ui/card.js'
import { objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { bindingsOfQueue } from '../exchanges/binding.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { consumersTab } from './consumers.js'
import { convertToFifo, editQueue } from './form.js'
import { messagesTab } from './messages.js'
import { pathOf, typeBadges } from './model.js'
import { overviewTab } from './overview.js'
import { parkedTab } from './parked.js'
import { pauseQueue, resumeQueue } from './pause.js'
import { deleteQueues, purgeQueues } from './remove.js'
import { sendMessage } from './send.js'
import { accessPolicyTab, settingsTab, tagsTab } from './settings.js'
import { subscriptionsTab } from './subscriptions.js'

/**
 * What the tabs know of their queue.
 * @typedef {object} Context
 * @property {string} vhost
 * @property {string} name
 * @property {() => Api.QueueDetails} latest
 * @property {number} changes counts what this page has done to the messages
 */

/** The backlog counts as steady below this rate. */
const RATE_MIN = 0.5

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function queue({ names: [vhost, name, tab] }) {
  const shared = { vhost, name, changes: 0 }
  const changed = () => {
    shared.changes += 1
    refreshNow()
  }
  /** @type {Context} */
  let context
  const needs = [need('configure_queue', shared)]
  const switches = [button('Pause', () => pauseQueue(context.latest()), { icon: 'pause', needs }),
    button('Resume', () => resumeQueue(context.latest()), { icon: 'play', needs })]
  const page = objectPage({
    what: 'Queue', path: pathOf(shared), back: ['All queues', link('queues')], badges: typeBadges,
    actions: (/** @type {() => Api.QueueDetails} */ latest) => [
      button('Delete', () => deleteQueues([latest()], () => { location.hash = link('queues') }),
        { kind: 'danger', icon: 'trash', name: 'Delete queue', needs: [need('configure_queue', shared)] }),
      button('Purge', () => purgeQueues([latest()], changed), { icon: 'eraser', needs: [need('read_queue', shared)] }),
      ...switches,
      button('Edit', () => editQueue(latest()), { icon: 'edit', needs: [need('configure_queue', shared)] }),
      button('Send message', () => sendMessage(latest(), changed), { kind: 'primary', icon: 'send',
        needs: () => [{ any: [needToPublish(shared), ...latest().sqs ? [need('send_to_queue', shared)] : []] }] }),
    ],
    build: (latest) => latest().type === 'stream' ? redirect(link('streams', vhost, name, ...tab ? [tab] : []))
      : content(context = Object.assign(shared, { latest }), tab, switches),
  })
  return { title: name, description: vhost !== '/' && `Virtual host ${vhost}`, ...page }
}

/** Links to a stream come here too: bindings and consumers do not tell the type. @param {string} address */
function redirect(address) {
  // The user may have left while the queue was loading.
  if (location.hash.startsWith(link('queues', ''))) location.replace(address)
  return { content: [], refresh: async () => {} }
}

/** @param {Context} context @param {string | undefined} tab @param {HTMLElement[]} switches */
function content(context, tab, switches) {
  const [notices, numbers] = [slot(), stats()]
  const { sqs, parked } = context.latest()
  const views = tabs([
    { name: 'overview', label: 'Overview', open: () => overviewTab(context) },
    { name: 'messages', label: 'Messages', open: () => messagesTab(context) },
    Boolean(parked) && { name: 'parked', label: 'Parked', open: () => parkedTab(context) },
    { name: 'consumers', label: 'Consumers', open: () => consumersTab(context) },
    { name: 'bindings', label: 'Bindings', open: () => bindingsOfQueue(context.vhost, context.name) },
    ...sqs ? [{ name: 'subscriptions', label: 'SNS subscriptions', open: () => subscriptionsTab(context, sqs.arn) }] : [],
    { name: 'settings', label: 'Settings', open: () => settingsTab(context) },
    { name: 'policy', label: 'Access policy', open: () => accessPolicyTab(context) },
    { name: 'tags', label: 'Tags', open: () => tagsTab(context) },
  ], tab)

  async function refresh() {
    const now = context.latest()
    switches.forEach((one, at) => { one.hidden = (now.state === 'paused') === (at === 0) })
    numbers.update(statistics(now))
    views.setCount('messages', now.messages_ready || null)
    views.setCount('parked', now.parked?.messages ?? null)
    views.setCount('consumers', now.consumers || null)
    const about = { kind: 'queue', vhost: now.vhost, name: now.name }
    const [findings] = await Promise.all([getFindings(about).catch(() => []), views.refresh()])
    notices.update(...warnings(now), ...findingNotices(findings, about))
  }
  return { content: [notices.node, numbers.node, views.node], refresh }
}

/** @param {Api.QueueDetails} queue @returns {import('../../ui/card.js').Stat[]} */
function statistics(queue) {
  const { messages_ready: ready, message_stats: rates } = queue
  const [delayed, pollers] = [queue.messages_delayed ?? 0, queue.pollers ?? 0]
  const growth = queue.messages_details.rate
  const age = queue.oldest_message_age_seconds
  return [
    { label: 'Ready', value: count(ready),
      note: [ready > 0 && bytes(queue.message_bytes_ready), delayed > 0 && `${count(delayed)} delayed`].filter(Boolean).join(' · ') },
    { label: 'Unacknowledged', value: count(queue.messages_unacknowledged) },
    { label: 'Oldest message', value: queue.messages > 0 && typeof age === 'number' ? duration(age) : '–' },
    { label: 'Incoming', value: rate(rates?.publish_details?.rate ?? 0), unit: '/s',
      note: growth >= RATE_MIN && ready > 0 ? `Backlog +${rate(growth)}/s` : '' },
    { label: 'Outgoing', value: rate(rates?.deliver_get_details?.rate ?? 0), unit: '/s',
      note: growth <= -RATE_MIN && ready > 0 ? `Empty in ${duration(Math.ceil(ready / -growth))}` : '' },
    { label: 'Consumers', value: count(queue.consumers), note: pollers > 0 ? counted(pollers, 'polling client') : '' },
  ]
}

/** @param {Api.QueueDetails} queue */
function warnings(queue) {
  return [
    queue.sqs && queue.name.endsWith('.fifo') && !queue.fifo && notice('warning', el('b', {}, 'This is not a FIFO queue'),
      el('p', {}, 'It was declared by another protocol or imported, so SQS serves it without ordering or deduplication.'),
      actions(button('Convert to FIFO', () => convertToFifo(queue), { needs: [need('configure_queue', queue)] }))),
  ]
}
