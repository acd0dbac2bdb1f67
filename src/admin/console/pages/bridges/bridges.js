// Bridges to other brokers, SQS and SNS: their list, and each with its figures and controls.

import { change, get, path } from '../../api.js'
import { el, fill, link, setText } from '../../dom.js'
import { bytes, count, counted, date, duration, rate } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { editBridge, testResult } from './form.js'

/**
 * @typedef {object} Bridge
 * @property {string} vhost
 * @property {string} name
 * @property {'static' | 'dynamic'} type
 * @property {string | null} owner
 * @property {string} state
 * @property {string | null} reason
 * @property {string} [from] missing if the definition is invalid
 * @property {string} [to]
 * @property {{ text: string, at: number, since: number, count: number } | null} last_error
 * @property {number} since
 * @property {number | null} backlog
 * @property {number} in_flight
 * @property {number | null} window_bytes
 * @property {number | null} oldest_seconds
 * @property {number} rate
 * @property {Record<string, number>} counts
 */

/** @type {Record<string, string>} */
const GOOD = {
  starting: 'Connecting.',
  running: 'Running.',
  idle: 'Connected, with nothing to move.',
  paused: 'Paused. Messages wait at the source.',
  draining: 'Moving what waits; then it pauses.',
  drained: 'Drained and paused.',
}

/** @type {Record<string, string>} */
const BAD = {
  throttled: 'AWS asks for fewer requests.',
  stalled: 'The destination has confirmed nothing for 30 seconds.',
  blocked: 'The destination holds publishers back.',
  retrying: 'The source or the destination has failed. The bridge keeps trying.',
  refused: 'The source or the destination refuses the bridge. Messages wait.',
  unroutable: 'No queue takes the next message. Messages wait until one is bound.',
  full: 'The destination is full. Messages wait until it has room.',
}

/** @param {Bridge} b */
const backlog = (b) => b.backlog === null ? '–' : count(b.backlog + b.in_flight)
/** @param {Bridge} b */
const oldest = (b) => b.oldest_seconds === null ? '–' : duration(b.oldest_seconds)
/** @param {number} n */
const ifAny = (n) => n ? count(n) : ''

/**
 * A fact without a text is not shown.
 * @type {[string, (bridge: Bridge) => string][]}
 */
const FACTS = [
  ['From', (b) => b.from ?? ''],
  ['To', (b) => b.to ?? ''],
  ['Virtual host', (b) => b.vhost],
  ['Defined by', (b) => b.type === 'static' ? 'the configuration file' : b.owner ?? ''],
  ['Backlog', (b) => `${backlog(b)}, ${count(b.in_flight)} in flight`],
  ['Window', (b) => b.window_bytes ? `${bytes(b.window_bytes)} in flight at most` : ''],
  ['Oldest message', oldest],
  ['Rate', (b) => `${rate(b.rate)} a second`],
  ['Forwarded', (b) => `${count(b.counts.forwarded)} (${bytes(b.counts.bytes)}) since ${date(b.since)}`],
  ['Requests', (b) => `${count(b.counts.requests)}, ${count(b.counts.requests_failed)} failed`],
  ['Sent again', (b) => ifAny(b.counts.repeated)],
  ['Failed by the function', (b) => ifAny(b.counts.failed)],
  ['Dead-lettered', (b) => ifAny(b.counts.rejected)],
  ['Filtered out', (b) => ifAny(b.counts.filtered)],
  ['Stopped in a loop', (b) => ifAny(b.counts.looped)],
  ['Dropped as unroutable', (b) => ifAny(b.counts.unroutable)],
  ['Expired', (b) => ifAny(b.counts.expired)],
  ['Sent without some headers', (b) => ifAny(b.counts.trimmed)],
  ['Last error', ({ last_error: last }) => last
    ? `${last.text} (${counted(last.count, 'time')}, last on ${date(last.at)})` : ''],
]

/** @returns {import('../../routes.js').Page} */
export function bridges() {
  const list = table({
    caption: 'Bridges', hasHeading: false, key: (/** @type {Bridge} */ b) => JSON.stringify([b.vhost, b.name]),
    columns: [
      { label: 'Name', text: (b) => b.vhost === '/' ? b.name : `${b.name} (${b.vhost})`,
        href: (b) => link('bridges', b.vhost, b.name) },
      { label: 'From', text: (b) => b.from ?? '', isWide: true },
      { label: 'To', text: (b) => b.to ?? '', isWide: true },
      { label: 'State', text: (b) => b.state, draw: (b, td) => td.classList.toggle('error', b.state in BAD) },
      { label: 'Backlog', text: backlog, isNumber: true },
      { label: 'Oldest', text: oldest, isNumber: true, isWide: true },
      { label: 'Moved/s', text: (b) => rate(b.rate), isNumber: true },
    ],
  })
  const problems = table({
    caption: 'Needs attention', key: (/** @type {Bridge} */ b) => JSON.stringify([b.vhost, b.name]),
    columns: [{ label: 'Bridge', text: (b) => b.name }, { label: 'Why', text: (b) => b.reason ?? BAD[b.state] }],
  })
  problems.node.hidden = true

  async function refresh() {
    /** @type {Bridge[]} */
    const all = await get('bridges')
    const troubled = all.filter((b) => b.reason || b.state in BAD)
    list.update(all)
    problems.update(troubled)
    problems.node.hidden = troubled.length === 0
  }
  const about = el('p', { class: 'muted' }, 'A bridge moves messages between this broker, other brokers, ',
    'SQS, SNS and Lambda. It removes a message from its source only after the destination has confirmed it.')
  const actions = el('div', { class: 'actions' }, button('New bridge', () => editBridge(), { tag: 'policymaker' }))
  return { title: 'Bridges', refresh, content: [about, actions, list.node, problems.node] }
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function bridge({ names: [vhost, name] }) {
  const [own, parameter] = [path`bridges/${vhost}/${name}`, path`parameters/shovel/${vhost}/${name}`]
  const [verdict, reason] = [el('p', { class: 'verdict' }), el('p', { class: 'error' })]
  const facts = FACTS.map(([label]) => [el('dt', {}, label), el('dd')])
  const tested = el('div', { role: 'status' })
  const tag = 'policymaker'
  const [pause, resume, drain, restart] = ['Pause', 'Resume', 'Drain', 'Restart'].map((label) =>
    button(label, async () => {
      await change('POST', `${own}/${label.toLowerCase()}`)
      announce(`${label} requested.`)
      refreshNow()
    }, { tag }))
  const test = button('Test', async () => {
    fill(tested, 'Testing…')
    fill(tested, ...await testResult(() => change('POST', `${own}/test`)))
  }, { tag })
  const edit = button('Edit', async () => editBridge(await get(parameter)), { tag })
  const remove = button('Delete', () => ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true,
    content: [el('p', {}, 'A source queue keeps its messages. If the source is an exchange or MQTT topics, ',
      'the messages that wait for this bridge are deleted; drain it first to move them.')],
    requests: () => [{ method: 'DELETE', path: parameter }],
    done: 'Bridge deleted.', then: () => { location.hash = link('bridges') },
  }), { tag, kind: 'danger' })

  async function refresh() {
    /** @type {Bridge} */
    const now = await get(own)
    setText(verdict, GOOD[now.state] ?? BAD[now.state])
    verdict.classList.toggle('bad', now.state in BAD)
    setText(reason, now.reason ?? '')
    facts.forEach(([term, value], i) => {
      setText(value, FACTS[i][1](now))
      term.hidden = value.hidden = !value.textContent
    })
    pause.hidden = restart.hidden = ['paused', 'drained'].includes(now.state)
    resume.hidden = !pause.hidden && now.state !== 'draining'
    edit.hidden = remove.hidden = now.type === 'static'
  }
  return { title: name, refresh, content: [verdict, reason,
    el('div', { class: 'actions' }, pause, resume, drain, restart, test, edit, remove), tested,
    el('dl', { class: 'facts' }, ...facts.flat())] }
}
