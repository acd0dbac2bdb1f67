// One bridge: its state, statistics and definition, and what an operator can do to it.

import { change, get, path } from '../../api.js'
import { el, link, patch } from '../../dom.js'
import { ago, bytes, count, counted, date, duration, rate } from '../../format.js'
import { History } from '../../history.js'
import { stringifyJson } from '../../json.js'
import { need } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { card, emptyState, grid, notice, properties, slot, stack, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { codeBlock } from '../../ui/copy.js'
import { ask, inform } from '../../ui/dialog.js'
import { checkbox } from '../../ui/form.js'
import { getWithoutSecrets } from '../../ui/secrets.js'
import { table } from '../../ui/table.js'
import { tabs } from '../../ui/tabs.js'
import { announce } from '../../ui/toast.js'
import { may } from '../../user.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { editBridge } from './form.js'
import { backlog, endOf, oldest, stateOf } from './status.js'
import { connectionTest } from './test.js'

/** @type {[field: keyof Api.BridgeCounts, label: string, meaning: string][]} */
const COUNTERS = [
  ['forwarded', 'Forwarded', 'Confirmed by the destination'],
  ['repeated', 'Resent', 'Sent again after a failure, so possibly duplicates'],
  ['deduplicated', 'Deduplicated', 'Already stored at the destination'],
  ['rejected', 'Dead-lettered', 'Rejected by the destination, or with a body that cannot be filtered'],
  ['failed', 'Failed attempts', 'Attempts that the Lambda function or the HTTP API failed'],
  ['filtered', 'Filtered out', 'Did not match the filter'],
  ['edited', 'Edited', 'A field of the body was removed or renamed'],
  ['looped', 'Loops stopped', 'Echoes that were dropped, and suspected loops that were parked'],
  ['unroutable', 'Unroutable', 'Dropped because they reached no queue'],
  ['expired', 'Expired', 'Their time to live ran out'],
  ['trimmed', 'Trimmed', 'Sent without some headers'],
  ['gaps', 'Gaps', 'Times that unread records may have expired at the source; see the log'],
  ['requests', 'Requests', 'Requests to AWS, and batches to other brokers'],
  ['requests_failed', 'Failed requests', 'Requests and batches that failed'],
]

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function bridge({ names: [vhost, name] }) {
  const [own, parameter] = [path`bridges/${vhost}/${name}`, path`parameters/shovel/${vhost}/${name}`]
  const about = { kind: 'bridge', vhost, name }
  /** @type {Api.BridgeStatus | null} */
  let now = null
  const latest = () => now
  const [state, notices] = [badges(), slot()]
  const numbers = stats(['Backlog', 'In flight', 'Oldest message', 'Rate', 'Forwarded'])
  const views = tabs([
    { name: 'overview', label: 'Overview', open: () => overview(own, latest) },
    { name: 'statistics', label: 'Statistics', open: () => statistics(latest) },
    { name: 'definition', label: 'Definition', open: () => definition(parameter, latest) },
  ])
  const buttons = controls(vhost, name, own, parameter)
  const found = stack(notices.node, numbers.node, views.node)
  const missing = card({}, emptyState({ icon: 'bridge', title: 'This bridge does not exist',
    text: 'It may have been deleted, or have finished its work.',
    actions: [linkButton('View all bridges', link('bridges'))] }))
  missing.hidden = true

  async function refresh() {
    now = await /** @type {Promise<Api.BridgeStatus>} */ (get(own)).catch((error) => {
      if (error.status !== 404) throw error
      return null
    })
    found.hidden = state.hidden = !now
    missing.hidden = Boolean(now)
    buttons.update(now)
    if (!now) return
    const { tone, badge: current } = stateOf(now)
    patch(state, current, now.type === 'static' && badge('Configuration file'))
    numbers.update([
      { label: 'Backlog', value: backlog(now) },
      { label: 'In flight', value: count(now.in_flight) },
      typeof now.lag_seconds === 'number' ? { label: 'Lag', value: duration(now.lag_seconds) }
        : { label: 'Oldest message', value: oldest(now) },
      { label: 'Rate', value: rate(now.rate), unit: '/s', note: 'In the last second' },
      { label: 'Forwarded', value: count(now.counts.forwarded), note: bytes(now.counts.bytes) },
    ])
    // Findings follow a few seconds later, so they are shown only while the state agrees.
    const findings = (await getFindings(about)).filter(({ kind }) => kind === 'bridge_falls_behind' ||
      kind === 'stream_overtaken' || kind === 'bridge_loop' ||
      (kind === 'bridge_paused' ? tone === 'neutral' : tone === 'warning' || tone === 'danger'))
    const shown = findingNotices(findings, about)
    notices.update(...shown.length > 0 ? shown : [problem(now)])
    await views.refresh()
  }
  return { title: name, badges: state, actions: [buttons.node], content: [found, missing], refresh }
}

/** What is wrong, before it has lasted long enough to be a finding. @param {Api.BridgeStatus} now */
function problem(now) {
  const { tone, meaning } = stateOf(now)
  const isBad = tone === 'warning' || tone === 'danger'
  return (isBad || now.reason) && notice(isBad ? tone : 'info', el('b', {}, meaning), now.reason && el('p', {}, now.reason))
}

/** @param {string} vhost @param {string} name @param {string} own @param {string} parameter */
function controls(vhost, name, own, parameter) {
  const tag = 'policymaker'
  const needs = [need('change_bridge', { vhost, name })]
  const act = (/** @type {string} */ label, /** @type {import('../../ui/icons.js').IconName} */ icon) =>
    button(label, async () => {
      await change('POST', `${own}/${label.toLowerCase()}`)
      announce(`${label} requested.`)
      refreshNow()
    }, { tag, icon, needs })
  const [pause, resume] = [act('Pause', 'pause'), act('Resume', 'play')]
  const [drain, restart] = [act('Drain', 'download'), act('Restart', 'refresh')]
  const test = button('Test', () => {
    const result = connectionTest()
    inform({ title: `Test ${name}`, content: [result.node] })
    return result.run(() => change('POST', `${own}/test`))
  }, { tag, icon: 'test', needs })
  const edit = button('Edit', async () => editBridge(await getWithoutSecrets(parameter)),
    { tag, kind: 'primary', icon: 'edit', needs })
  let mayHaveBacklog = false
  const remove = button('Delete', async () => {
    const trash = await trashChoiceOf('bridge', { vhost, name })
    const abandon = checkbox('Delete its backlog at the other broker',
      { hint: 'Required if it subscribes to topics there. Parked messages are erased too.' })
    ask({
      title: `Delete bridge ${name}?`, action: 'Delete bridge', isDangerous: true,
      content: [el('p', {}, 'A source queue or stream keeps its messages, but the bridge’s offset in a stream is deleted. ',
        'An MQTT session or durable subscription at another broker is deleted with its messages. ',
        'Drain the bridge first to forward them.'), ...trash.content, mayHaveBacklog && abandon.node],
      requests: () => [{ method: 'DELETE', path: parameter + (abandon.value() ? '?permanent=true' : trash.query()) }],
      done: 'Bridge deleted.', then: () => { location.hash = link('bridges') },
    })
  }, { tag, kind: 'danger', icon: 'trash', needs })
  const node = actions(remove, pause, resume, drain, restart, test, edit)
  node.hidden = true

  /** @param {Api.BridgeStatus | null} now */
  function update(now) {
    node.hidden = !now
    if (!now) return
    pause.hidden = restart.hidden = ['paused', 'drained'].includes(now.state)
    resume.hidden = !pause.hidden && now.state !== 'draining'
    edit.hidden = remove.hidden = now.type === 'static'
    mayHaveBacklog = ['mqtt', 'amqp10', 'openwire'].includes(now.src_protocol ?? '') &&
      !['idle', 'drained'].includes(now.state)
  }
  return { node, update }
}

/** @param {string} own @param {() => Api.BridgeStatus | null} latest */
function overview(own, latest) {
  const history = new History(`${own}/history`, ['forwarded'], ['backlog', 'in_flight'])
  const charts = [
    chart({ title: 'Message rate', lines: ['Forwarded'], format: rate, unit: '/s', series: history.rates }),
    chart({ title: 'Backlog', lines: ['Waiting', 'In flight'], format: count, series: history.amounts }),
  ]
  const details = properties()

  async function refresh() {
    const now = latest()
    if (!now) return
    const { source_queue: source, last_error: error } = now
    const [from, to] = [endOf(now, 'src'), endOf(now, 'dest')]
    details.update([
      ['Source', from.badge && badges(from.badge,
        source ? el('a', { href: link('queues', source.vhost, source.name) }, from.text) : from.text)],
      ['Destination', to.badge && badges(to.badge, to.text)],
      ['Virtual host', now.vhost],
      ['Runs as', now.type === 'static' ? 'The broker' : now.owner],
      ['Dead-letter queue', now.dead_letter_queue && (now.counts.rejected > 0
        ? el('a', { href: link('queues', now.vhost, now.dead_letter_queue) }, now.dead_letter_queue)
        : now.dead_letter_queue)],
      now.parking_queue ? ['Parked messages', el('a', { href: link('queues', now.vhost, now.parking_queue) },
        counted(now.parked, 'message'))] : null,
      ['Started', date(now.since)],
      now.rate_limit ? ['Rate limit', `${now.rate_limit} per second`] : null,
      now.window_bytes ? ['Transfer window', bytes(now.window_bytes)] : null,
      ['Message flow', el('a', { href: `${link('flow')}?${new URLSearchParams(
        { vhost: now.vhost, focus: `bridge:${now.name}` })}` }, 'Show in flow map')],
      error && ['Last error', el('span', { class: 'last-error' }, error.text,
        el('small', {}, ` (${counted(error.count, 'time')}, ${ago(error.at)})`))],
    ])
    await history.refresh()
    for (const one of charts) one.update()
  }
  return { content: [grid(...charts.map((one) => one.node)), card({ title: 'Details' }, details.node)], refresh }
}

/** @param {() => Api.BridgeStatus | null} latest */
function statistics(latest) {
  const rows = table({
    caption: 'Counters', description: 'Since the bridge started on the current leader.',
    key: (/** @type {typeof COUNTERS[0]} */ [field]) => field,
    columns: [
      { label: 'Counter', text: ([, label]) => label },
      { label: 'Meaning', content: ([, , meaning]) => el('span', { class: 'muted' }, meaning), isWide: true },
      { label: 'Total', text: ([field]) => count(latest()?.counts[field] ?? 0), isNumber: true },
    ],
  })
  return { content: [rows.node], refresh: async () => rows.update(COUNTERS) }
}

/** @param {string} parameter @param {() => Api.BridgeStatus | null} latest */
function definition(parameter, latest) {
  const body = slot()

  async function refresh() {
    if (latest()?.type === 'static') {
      return body.update(emptyState({ icon: 'file', title: 'Defined in the configuration file',
        text: 'Change it under [[bridges]] on every node, then restart the nodes.' }))
    }
    if (!may('policymaker')) {
      return body.update(emptyState({ icon: 'lock', title: 'Requires the policymaker tag',
        text: 'A definition contains addresses and user names.' }))
    }
    const { value } = await getWithoutSecrets(parameter)
    body.update(codeBlock(stringifyJson(value, null, 2), 'definition'))
  }
  return { content: [card({ title: 'Definition', description: 'Passwords and secret keys are hidden.' }, body.node)],
    refresh }
}
