// The Overview tab of a queue: charts and details.

import { el, link } from '../../dom.js'
import { count, date, rate } from '../../format.js'
import { History } from '../../history.js'
import { linkButton } from '../../ui/button.js'
import { card, grid, properties } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { copyable } from '../../ui/copy.js'
import { linksCard } from '../federation/links.js'
import { documentOf, pathOf } from './model.js'

/** Source queues that are named. */
const SOURCES_MAX = 10

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function overviewTab(context) {
  const history = new History(`${pathOf(context)}/history`,
    ['publish', 'deliver_get', 'ack'], ['messages_ready', 'messages_unacknowledged'])
  const charts = [
    chart({ title: 'Queued messages', lines: ['Ready', 'Unacknowledged'], format: count, series: history.amounts }),
    chart({ title: 'Message rates', lines: ['Published', 'Delivered', 'Acknowledged'], format: rate, unit: '/s',
      series: history.rates }),
  ]
  const list = properties()
  const links = linksCard('queue', context.vhost, context.name)
  const focus = new URLSearchParams({ vhost: context.vhost, focus: `queue:${context.name}` })

  async function refresh() {
    list.update(details(context.latest()))
    await Promise.all([history.refresh(), links.refresh()])
    for (const one of charts) one.update()
  }
  return { refresh, content: [links.node, grid(...charts.map(({ node }) => node)),
    card({ title: 'Details', actions: [linkButton('Show in flow map', `${link('flow')}?${focus}`, { kind: 'quiet', icon: 'flow' })] },
      list.node)] }
}

/** @param {Api.QueueDetails} queue @returns {import('../../ui/card.js').Property[]} */
function details(queue) {
  const { vhost, sqs, dead_letter_queue: target, dead_letter_exchange: exchange, idle_since: idle } = queue
  const to = (/** @type {string} */ page, /** @type {string} */ name) => el('a', { href: link(page, vhost, name) }, name)
  const policy = (/** @type {string} */ name) => el('a', { href: `${link('policies')}?${new URLSearchParams({ name })}` }, name)
  const time = (/** @type {string | undefined} */ seconds) => seconds && date(Number(seconds) * 1_000)
  const receives = documentOf(queue, 'RedrivePolicy')?.maxReceiveCount
  const sources = queue.dead_letter_sources.slice(0, SOURCES_MAX)
  const more = queue.dead_letter_source_count - sources.length
  const owner = queue.owner_pid_details?.name
  const [created, modified] = [time(sqs?.attributes.CreatedTimestamp), time(sqs?.attributes.LastModifiedTimestamp)]
  return [
    sqs && ['URL', copyable(sqs.url, 'URL')],
    sqs && ['ARN', copyable(sqs.arn, 'ARN')],
    ['Type', `${queue.fifo ? 'FIFO' : 'Standard'} (${queue.type})`],
    ['Durability', `${queue.durable ? 'Durable' : 'Transient'}${queue.auto_delete ? ', auto-delete' : ''}`],
    ['Virtual host', vhost],
    ['Policy', queue.policy ? policy(queue.policy) : 'None'],
    queue.operator_policy ? ['Operator policy', queue.operator_policy] : null,
    exchange ? ['Dead-letter exchange', to('exchanges', exchange)] : ['Dead-letter queue', target
      ? el('span', {}, to('queues', target), receives && el('span', { class: 'muted' }, ` after ${receives} receive${receives > 1 ? 's' : ''}`))
      : 'None'],
    sources.length > 0 && ['Dead-letter queue of', el('span', {},
      ...sources.flatMap((name, i) => [i > 0 && ', ', to('queues', name)]), more > 0 && ` and ${count(more)} more`)],
    owner ? ['Exclusive to', el('a', { href: link('connections', owner) }, owner)] : null,
    created ? ['Created', created] : null,
    modified ? ['Last updated', modified] : null,
    idle ? ['Idle since', date(Date.parse(idle))] : null,
  ]
}
