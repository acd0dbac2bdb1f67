// The list of queues, with actions on several at once.

import { path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { bytes, count, counted, rate } from '../../format.js'
import { need, refreshGuards } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { badges } from '../../ui/badge.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { sparkline } from '../../ui/chart.js'
import { serverList } from '../../ui/list.js'
import { may } from '../../user.js'
import { createQueue } from './form.js'
import { typeBadges } from './model.js'
import { deleteQueues, purgeQueues } from './remove.js'

const KINDS = [
  { name: 'filled', label: 'With messages', query: 'having=messages' },
  { name: 'growing', label: 'Growing', query: 'having=messages_details.rate' },
  { name: 'unread', label: 'No consumers', query: 'having=messages&without=consumers' },
  { name: 'idle', label: 'Idle',
    query: 'without=message_stats.publish_details.rate,message_stats.deliver_get_details.rate' },
  { name: 'dlq', label: 'DLQs', query: 'having=dead_letter_target' },
]

/** The samples of the sparklines. */
const TREND = 'lengths_age=300&lengths_incr=10'

/** @returns {import('../../routes.js').Page} */
export function queues() {
  const selected = selection()
  const create = () => button('Create queue', () => createQueue(list.selection.vhost), { kind: 'primary', icon: 'plus',
    needs: [need('configure_queue')] })
  /** @type {ReturnType<typeof serverList<Api.Queue>>} */
  const list = serverList({
    path: (vhost) => `${vhost ? path`queues/${vhost}` : 'queues'}?${TREND}&without=stream`, hasVhosts: true,
    what: 'queues', sort: 'name', key: keyOf, kinds: KINDS,
    toggle: { label: 'Show internal queues', off: 'without=internal' },
    above: selected.node, prepare: selected.update,
    columns: [
      { label: '', isFor: 'Select', isTick: true, control: selected.box },
      { label: 'Name', text: (q) => q.name, href: (q) => link('queues', q.vhost, q.name), sort: 'name',
        note: (q) => [q.vhost !== '/' && `in ${q.vhost}`, q.policy && `policy ${q.policy}`].filter(Boolean).join(' · ') },
      { label: 'Type', content: typeOf, isWide: true },
      { label: 'Ready', text: (q) => count(q.messages_ready), isNumber: true, sort: 'messages_ready' },
      { label: 'Last 5 min', content: trend, isWide: true },
      { label: 'Unacked', text: (q) => count(q.messages_unacknowledged), isNumber: true, isWide: true,
        sort: 'messages_unacknowledged' },
      { label: 'In/s', text: (q) => perSecond(q.message_stats?.publish_details), isNumber: true,
        isWide: true, sort: 'message_stats.publish_details.rate' },
      { label: 'Out/s', text: (q) => perSecond(q.message_stats?.deliver_get_details), isNumber: true,
        isWide: true, sort: 'message_stats.deliver_get_details.rate' },
      { label: 'Size', text: (q) => bytes(q.message_bytes_ready), isNumber: true, isWide: true,
        sort: 'message_bytes_ready' },
      { label: 'Consumers', text: (q) => count(q.consumers), isNumber: true, sort: 'consumers' },
    ],
    empty: emptyState({ icon: 'queue', title: 'No queues yet',
      text: 'Applications declare the queues that they need, or you can create one here.',
      actions: [linkButton('Connect a client', link('connect'))] }),
  })
  return { title: 'Queues', description: el('span', {}, 'Every protocol sends to and receives from the same queues. ',
    el('a', { href: link('streams') }, 'Streams'), ' are listed separately.'),
  actions: [may('policymaker') && linkButton('Trash', link('queues', 'trash'), { icon: 'trash' }),
    linkButton('Find messages', link('queues', 'find'), { icon: 'search' }), create()], content: list.content, refresh: list.refresh }
}

/** @param {Api.Queue} queue */
const keyOf = (queue) => JSON.stringify([queue.vhost, queue.name])

/** @param {Api.RateDetails | null | undefined} details */
const perSecond = (details) => rate(details?.rate ?? 0)

/** @param {Api.Queue} queue */
function typeOf(queue) {
  const all = typeBadges(queue)
  return all.length > 0 ? badges(...all) : el('span', { class: 'muted' }, 'Standard')
}

/** @param {Api.Queue} queue */
function trend(queue) {
  const samples = (queue.messages_ready_details.samples ?? []).map(({ sample }) => sample).reverse()
  const values = [...samples, queue.messages_ready]
  if (samples.length === 0 || Math.max(...values) === 0) return el('span', { class: 'muted' }, '–')
  const change = queue.messages_ready - values[0]
  return sparkline(values, change > 0 ? `Up by ${count(change)}` : change < 0 ? `Down by ${count(-change)}` : 'Steady')
}

/** The selected queues, on whichever page, and what can be done with them. */
function selection() {
  /** @type {Map<string, { queue: Api.Queue, box: HTMLInputElement }>} */
  const selected = new Map()
  const summary = el('span', { role: 'status' })
  const all = () => [...selected.values()].map(({ queue }) => queue)
  const finish = () => {
    clear()
    refreshNow()
  }
  const node = el('div', { class: 'selecting', hidden: true }, summary,
    button('Clear selection', clear, { kind: 'quiet' }),
    actions(button('Purge', () => purgeQueues(all(), finish), { icon: 'eraser',
      needs: () => all().map((queue) => need('read_queue', queue)) }),
      button('Delete', () => deleteQueues(all(), finish), { kind: 'danger', icon: 'trash',
        needs: () => all().map((queue) => need('configure_queue', queue)) })))

  function show() {
    node.hidden = selected.size === 0
    setText(summary, `${counted(selected.size, 'queue')} selected`)
    refreshGuards()
  }

  function clear() {
    for (const { box } of selected.values()) box.checked = false
    selected.clear()
    show()
  }

  /** Keeps the numbers in the confirmation current. @param {Api.Queue[]} rows */
  function update(rows) {
    for (const queue of rows) {
      const one = selected.get(keyOf(queue))
      if (one) one.queue = queue
    }
  }

  /** @param {Api.Queue} queue @param {() => Api.Queue} latest */
  function box(queue, latest) {
    const key = keyOf(queue)
    const input = el('input', { type: 'checkbox', 'aria-label': `Select ${queue.name}`,
      checked: selected.has(key), onchange: () => {
        if (input.checked) selected.set(key, { queue: latest(), box: input })
        else selected.delete(key)
        show()
      } })
    const before = selected.get(key)
    if (before) before.box = input
    return input
  }
  return { node, box, update }
}
