// One query: its state, progress, sources and targets, and what an operator can do to it.

import { change, get, path } from '../../api.js'
import { el, link } from '../../dom.js'
import { ago, bytes, count, date } from '../../format.js'
import { need, needToOwn } from '../../permissions.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { card, grid, notice, properties, slot, stats } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { ask } from '../../ui/dialog.js'
import { objectPage } from '../../ui/object-page.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { CONNECTORS, problemText, queryPath, rejected, stateBadge } from './model.js'
import { QueryRates } from './rates.js'

/** @type {Record<string, string>} */
const PAGES = { stream: 'streams', exchange: 'exchanges', queue: 'queues', firehose: 'delivery-streams' }
/** The last time that JavaScript can show. The watermark of a finished query is beyond it. */
const DATE_MS_MAX = 8.64e15

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function query({ names: [vhost, name] }) {
  const own = queryPath({ vhost, name })
  const tag = 'policymaker'
  /** @type {string | null} */
  let owner = null
  const needs = () => [need('manage_vhost', { vhost }), owner !== null && needToOwn(owner)]
  /** @param {string} label @param {'pause' | 'resume'} action @param {import('../../ui/icons.js').IconName} icon */
  const act = (label, action, icon) => button(label, async () => {
    await change('POST', `${own}/${action}`)
    announce(`Query ${action}d.`)
    refreshNow()
  }, { tag, icon, needs })
  const [pause, resume, retry] = [act('Pause', 'pause', 'pause'), act('Resume', 'resume', 'play'), act('Retry now', 'resume', 'refresh')]

  return { title: name, description: `Query in virtual host ${vhost}`, ...objectPage({
    what: 'Query', path: own, back: ['All queries', link('queries')],
    badges: (/** @type {Api.QueryStatus} */ now) => [stateBadge(now)],
    actions: (latest) => [
      button('Delete', () => deleteQuery(latest()), { tag, kind: 'danger', icon: 'trash', name: 'Delete query', needs }),
      actions(retry, pause, resume),
      button('Edit', () => { location.hash = link('queries', vhost, name, 'edit') }, { tag, kind: 'primary', icon: 'edit',
        needs }),
    ],
    build(latest) {
      const view = content(vhost)
      return { content: view.content, refresh: async () => {
        const { paused, state } = latest()
        owner = latest().owner
        pause.hidden = paused || state === 'finished'
        resume.hidden = !paused
        retry.hidden = state !== 'failed'
        await view.update(latest())
      } }
    },
  }) }
}

/** @param {string} vhost */
function content(vhost) {
  const [notices, numbers, list, sql, rates] = [slot(), stats(), properties(), slot(), new QueryRates()]
  /** @type {Map<string, string>} the page of each source or target with the connector `stream` */
  const streamPages = new Map()

  /**
   * @template [Row=unknown]
   * @param {string} label
   * @param {(row: Row) => Api.QueryEndpoint} of
   * @returns {import('../../ui/table.js').Column<Row, never>}
   */
  const endpointColumn = (label, of) => ({
    label, text: (row) => of(row).name || '(default)',
    note: (row) => [CONNECTORS[of(row).connector], of(row).routing_key].filter(Boolean).join(' · '),
    href(row) {
      const { connector, name } = of(row)
      const page = (connector === 'stream' && streamPages.get(name)) || PAGES[connector]
      return page ? link(page, vhost, name) : null
    },
  })
  const inputs = table({ caption: 'Sources', empty: 'Shown once the query has run',
    key: (/** @type {Api.QueryInputStatus} */ input) => input.table, columns: [
      { label: 'Table', text: (input) => input.table },
      endpointColumn('Source', (/** @type {Api.QueryInputStatus} */ input) => input.source),
      { label: 'Lag', text: (input) => typeof input.lag === 'number' ? count(input.lag) : '–', isNumber: true }] })
  const outputs = table({ caption: 'Targets', empty: 'Shown once the query has run',
    key: (/** @type {Api.QueryOutput} */ output) => output.table, columns: [
      { label: 'Table', text: (output) => output.table },
      endpointColumn('Target', (/** @type {Api.QueryOutput} */ output) => /** @type {Api.QueryEndpoint} */ (output.target)),
      { label: 'Format', text: (output) => output.format }] })

  /** A super stream has another page than a stream. @param {string} name */
  async function findPage(name) {
    const words = new URLSearchParams({ page: '1', page_size: '100', name, columns: 'name' })
    /** @type {Promise<Api.Page<Pick<Api.DataStreamSummary, 'name'>>>} */
    const request = get(`${path`data-streams/${vhost}`}?${words}`)
    const { items } = await request.catch(() => ({ items: [] }))
    streamPages.set(name, items.some((one) => one.name === name) ? 'data-streams' : 'streams')
  }

  /** @param {Api.QueryStatus} now */
  async function update(now) {
    rates.add(now.counts)
    numbers.update(statistics(now, rates))
    list.update(details(now))
    sql.update(codeBlock(now.sql, 'SQL'))
    for (const end of [...now.inputs.map(({ source }) => source), ...now.outputs.map(({ target }) => target)]) {
      if (end?.connector === 'stream' && !streamPages.has(end.name)) await findPage(end.name)
    }
    inputs.update(now.inputs)
    outputs.update(now.outputs)
    const about = { kind: 'query', vhost, name: now.name }
    // The state says these at once, and their findings only after a grace period.
    const findings = (await getFindings(about)).filter(({ kind }) => !['query_failed', 'query_without_worker'].includes(kind))
    notices.update(problem(now), ...findingNotices(findings, about))
  }
  return { update, content: [notices.node, numbers.node, grid(inputs.node, outputs.node),
    card({ title: 'Details' }, list.node), card({ title: 'SQL' }, sql.node)] }
}

/** @param {Api.QueryStatus} query */
function problem({ state, error }) {
  if (!error) return null
  const reason = el('p', {}, problemText(error))
  if (state === 'paused') return notice('warning', el('b', {}, 'Paused since the upgrade'), reason)
  if (state === 'failed') return notice('danger', el('b', {}, 'The query failed, and will be retried'), reason)
  return notice('warning', el('b', {}, 'Waiting for a worker'), reason,
    el('p', {}, el('a', { href: `${link('queries')}?tab=workers` }, 'View workers')))
}

/** @param {Api.QueryStatus} query @param {QueryRates} rates @returns {(import('../../ui/card.js').Stat | false)[]} */
function statistics({ lag, counts }, rates) {
  const { read, written, late, unreadable, failed, missed } = counts
  return [
    { label: 'Lag', value: count(lag), note: 'Records not yet committed' },
    { label: 'Read', value: count(read), note: `${rates.text('read')} /s` },
    { label: 'Written', value: count(written), note: `${rates.text('written')} /s` },
    { label: 'Rejected', value: count(rejected(counts)), tone: rejected(counts) > 0 && 'warning',
      note: `${count(late)} late, ${count(unreadable)} unreadable, ${count(failed)} failed` },
    missed > 0 && { label: 'Lost to retention', value: count(missed), tone: 'danger' },
  ]
}

/** @param {Api.QueryStatus} query @returns {import('../../ui/card.js').Property[]} */
function details(query) {
  const { vhost, watermark_ms: watermark, watermark_held_by: stall, last_commit_ms: commit, rejected_stream: stream } = query
  return [
    ['Watermark', watermark !== null && Math.abs(watermark) <= DATE_MS_MAX && date(watermark)],
    ['Held back by', stall && `Partition ${stall.partition} of table ${stall.table}` +
      (stall.upstream_query ? `, which waits for query ${stall.upstream_query}` : '')],
    ['Last commit', commit !== null && ago(commit)],
    ['Rejected records', el('a', { href: `${link('streams', vhost, stream)}?tab=messages` }, stream)],
    ['Owner', query.owner],
    ['Worker', query.worker],
    ['Restarts', count(query.restarts)],
    ['Memory', `${bytes(query.memory_bytes)} of ${bytes(query.memory_limit_bytes)}`],
    ['Stored state', bytes(query.state_bytes)],
  ]
}

/** @param {Api.QueryStatus} query */
function deleteQuery(query) {
  ask({
    title: `Delete ${query.name}?`, action: 'Delete', isDangerous: true, typed: query.name, done: 'Query deleted.',
    content: [el('p', {}, 'Its positions and open windows are lost. Results that it has written stay in their targets.')],
    requests: () => [{ method: 'DELETE', path: queryPath(query) }],
    then: () => { location.hash = link('queries') },
  })
}
