// Whether all is well, why not and what to do; and the totals.

import { get, health, path } from '../../api.js'
import { el, field, fill, link, select, setText } from '../../dom.js'
import { count, counted, duration, rate } from '../../format.js'
import { History } from '../../history.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { chart } from '../../ui/chart.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'

/**
 * @typedef {object} Finding
 * @property {string} kind
 * @property {'urgent' | 'warning' | 'note'} severity
 * @property {string} title
 * @property {string} reason
 * @property {string} advice
 * @property {{ kind: string, vhost?: string, name?: string } | null} about
 * @property {number} since
 */
/** @typedef {import('../queues/queues.js').Queue} Queue */

/** Lists of queues are asked for with every so many refreshes only. */
const LISTED_EVERY = 5

const SEVERITIES = { urgent: 'Urgent', warning: 'Look into it', note: 'Good to know' }

/** @type {[string, string][]} in milliseconds */
const SPANS = [['600000', 'last 10 minutes'], ['86400000', 'last 24 hours']]

const TOTALS = /** @type {const} */ ([
  ['Ready', 'queue_totals', 'messages_ready'],
  ['Unacknowledged', 'queue_totals', 'messages_unacknowledged'],
  ['Queues', 'object_totals', 'queues'],
  ['Consumers', 'object_totals', 'consumers'],
  ['Connections', 'object_totals', 'connections'],
  ['Exchanges', 'object_totals', 'exchanges'],
])

/** @returns {import('../../routes.js').Page} */
export function overview() {
  const verdict = el('p', { class: 'verdict' })
  const reasons = el('ul', { class: 'findings' })
  const figures = TOTALS.map(() => el('dd', {}, '–'))
  const totals = el('dl', { class: 'totals' },
    ...TOTALS.map(([label], i) => el('div', {}, el('dt', {}, label), figures[i])))
  const charts = totalCharts()
  const largest = largestQueues()
  const first = firstSteps()
  let asked = 0
  let before = ''

  async function refresh() {
    const overview = await get('overview')
    const { messages_ready: ready } = overview.queue_totals
    TOTALS.forEach(([, group, name], i) => setText(figures[i], count(overview[group][name])))
    if (asked % LISTED_EVERY === 0) {
      const waiting = await mostWaiting()
      largest.update(waiting)
      largest.node.hidden = waiting.length === 0
    }
    asked += 1
    await charts.refresh()
    /** @type {{ findings: Finding[] }} */
    const { findings } = await get('findings')
    const { connections, queues } = overview.object_totals
    const isNew = connections === 0 && queues === 0
    first.hidden = !isNew
    totals.hidden = isNew
    charts.node.hidden = isNew
    const problems = findings.filter(({ severity }) => severity !== 'note')
    const isServing = (await health()).status === 'ready'
    setText(verdict, !isServing ? 'This node does not serve clients now.'
      : problems.length ? heading(problems)
        : isNew ? 'Ready. Nothing is connected yet.' : `All well. ${wellWith(ready, queues, connections)}`)
    verdict.classList.toggle('bad', !isServing || findings.some(({ severity }) => severity === 'urgent'))
    // Links are made anew only if something has changed: one of them may have the focus.
    if (JSON.stringify(findings) !== before) fill(reasons, ...findings.map(shown))
    before = JSON.stringify(findings)
  }
  return { title: 'Overview', content: [verdict, first, reasons, totals, charts.node, largest.node], refresh }
}

/** What has gone through the broker, and what waits in it. */
function totalCharts() {
  if (!may('monitoring')) {
    const node = el('p', { class: 'muted' }, 'Charts are shown to users with the tag monitoring.')
    return { node, refresh: async () => {} }
  }
  const node = el('section')
  const span = select({ 'aria-label': 'Time that charts show', onchange: () => { begin(); refreshNow() } }, SPANS)
  /** @type {{ history: History, all: ReturnType<typeof chart>[] }} */
  let shown

  function begin() {
    const history = new History('history', ['publish', 'deliver_get', 'ack'],
      ['messages_ready', 'messages_unacknowledged'], Number(span.value))
    const all = [
      chart({ title: 'Messages a second', lines: ['published', 'delivered', 'acknowledged'], format: rate,
        series: history.rates }),
      chart({ title: 'Messages in queues', lines: ['ready', 'unacknowledged'], format: count,
        series: history.amounts }),
    ]
    shown = { history, all }
    fill(node, el('div', { class: 'charts' }, ...all.map((one) => one.node)), span)
  }
  begin()
  return { node, refresh: async () => {
    const now = shown
    await now.history.refresh()
    now.all.forEach((one) => one.update())
  } }
}

/** @param {Finding[]} problems */
function heading(problems) {
  const urgent = problems.filter(({ severity }) => severity === 'urgent').length
  if (urgent === 0) return `${counted(problems.length, 'thing')} to look into.`
  return urgent === 1 ? 'One thing is urgent.' : `${count(urgent)} things are urgent.`
}

/** @param {number} ready @param {number} queues @param {number} connections */
function wellWith(ready, queues, connections) {
  const waits = ready === 0 ? 'no message waits' : `${counted(ready, 'message')} ready`
  return `${counted(queues, 'queue')}, ${counted(connections, 'connection')}, ${waits}.`
}

/** Where something is shown. @param {Finding['about']} about @returns {string | null} */
function place(about) {
  if (!about) return null
  const { kind, vhost = '', name = '' } = about
  if (kind === 'queue') return link('queues', vhost, name)
  // About none of them in particular.
  if (kind === 'exchange') return link('exchanges')
  if (kind === 'connection') return link('connections')
  if (kind === 'provider') return link('mobile')
  return kind === 'user' || kind === 'key_ring' ? link('users') : link('cluster')
}

/** @param {Finding} finding */
function shown({ kind, severity, title, reason, advice, about, since }) {
  const href = place(about)
  const age = Math.max(0, (Date.now() - since) / 1_000)
  return el('li', { class: severity },
    el('span', { class: 'severity' }, SEVERITIES[severity]),
    el('div', {}, el('b', {}, title), el('p', {}, reason), el('p', { class: 'advice' }, advice)),
    el('div', { class: 'where' }, age >= 60 && el('small', {}, `for ${duration(age)}`),
      kind === 'paused_after_restore' ? button('Resume', resumeOutgoing, { tag: 'administrator' })
        : href && el('a', { class: 'button', href, 'aria-label': `Show: ${title}` }, 'Show')))
}

function resumeOutgoing() {
  ask({
    title: 'Resume bridges and outgoing deliveries?', action: 'Resume',
    content: [el('p', {}, 'This broker will consume from and send to the same systems as the ' +
      'original. Messages that the original sent after the backup are sent again.')],
    requests: () => [{ method: 'POST', path: 'restore/resume' }], done: 'Resumed.',
  })
}

/** What one does with a new broker. */
function firstSteps() {
  return el('section', { class: 'first', hidden: true }, el('div', { class: 'actions' },
    button('Send a first message', firstMessage, { kind: 'primary' }),
    el('a', { class: 'button', href: link('connect') }, 'Connect an application'),
    el('a', { class: 'button', href: link('definitions') }, 'Import definitions')),
  may('administrator') && el('p', { class: 'muted' }, 'Before others use this broker, ',
    el('a', { href: link('users') }, 'make a user'), ': guest may log in from this machine only.'))
}

async function firstMessage() {
  /** @type {{ name: string }[]} */
  const vhosts = await get('vhosts')
  const vhost = vhosts[0]?.name ?? '/'
  const text = el('input', { value: 'Hello, Isthmus', required: true })
  ask({
    title: 'Send a first message', action: 'Send', done: 'It is there, and stays when you look at it.',
    content: [el('p', {}, 'This makes a queue called ', el('code', {}, 'hello'),
      ' and publishes a message to it.'), field('Message', text)],
    requests: () => [{ method: 'PUT', path: path`queues/${vhost}/hello`, body: { durable: true } },
      { method: 'POST', path: `${path`exchanges/${vhost}/amq.default`}/publish`, body: {
        routing_key: 'hello', payload: text.value, payload_encoding: 'string',
        properties: { delivery_mode: 2, content_type: 'text/plain' } } }],
    then: () => { location.hash = link('queues', vhost, 'hello', 'messages') },
  })
}

function largestQueues() {
  return table({
    caption: 'Most messages ready',
    key: (/** @type {Queue} */ queue) => JSON.stringify([queue.vhost, queue.name]),
    columns: [
      { label: 'Queue', text: (q) => q.name, href: (q) => link('queues', q.vhost, q.name) },
      { label: 'Virtual host', text: (q) => q.vhost, isWide: true },
      { label: 'Ready', text: (q) => count(q.messages_ready), isNumber: true },
      { label: 'Consumers', text: (q) => count(q.consumers), isNumber: true },
    ],
  })
}

/** @returns {Promise<Queue[]>} */
async function mostWaiting() {
  const { items } = await get('queues?page=1&page_size=5&sort=messages_ready&sort_reverse=true')
  return items.filter((/** @type {Queue} */ queue) => queue.messages_ready > 0)
}
