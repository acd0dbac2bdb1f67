// The lists of queries and of their workers.

import { get, path } from '../../api.js'
import { link } from '../../dom.js'
import { ago, count } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { table } from '../../ui/table.js'
import { tabs } from '../../ui/tabs.js'
import { keyOf, rejected, stateBadge } from './model.js'
import { QueryRates } from './rates.js'

const create = () => button('Create query', () => { location.hash = link('queries', 'new') },
  { tag: 'policymaker', kind: 'primary', icon: 'plus', needs: [need('manage_vhost')] })

/** @returns {import('../../routes.js').Page} */
export function queries() {
  const view = tabs([
    { name: 'queries', label: 'Queries', open: () => explained(queryList()) },
    { name: 'workers', label: 'Workers', open: () => explained(workerList()) },
  ])
  return { title: 'Queries', actions: [create()], content: [view.node], refresh: view.refresh,
    description: 'Continuous SQL over streams, MQTT topics and exchanges.' }
}

function queryList() {
  /** @type {Map<string, QueryRates>} */
  let rates = new Map()
  const rateOf = (/** @type {Api.QueryStatus} */ query, /** @type {'read' | 'written'} */ what) => rates.get(keyOf(query))?.text(what) ?? ''
  return serverList({
    path: (vhost) => vhost ? path`queries/${vhost}` : 'queries', hasVhosts: true, what: 'queries', sort: 'name',
    key: (/** @type {Api.QueryStatus} */ query) => keyOf(query),
    prepare(rows) {
      rates = new Map(rows.map((query) => [keyOf(query), rates.get(keyOf(query)) ?? new QueryRates()]))
      for (const query of rows) rates.get(keyOf(query))?.add(query.counts)
    },
    columns: [
      { label: 'Name', text: (q) => q.name, href: (q) => link('queries', q.vhost, q.name), sort: 'name',
        note: ({ vhost }) => vhost === '/' ? '' : `in ${vhost}` },
      { label: 'State', content: stateBadge, sort: 'state' },
      { label: 'Worker', text: (q) => q.worker ?? '–', isWide: true, sort: 'worker' },
      { label: 'Lag', text: (q) => count(q.lag), isNumber: true, sort: 'lag' },
      { label: 'In/s', text: (q) => rateOf(q, 'read'), isNumber: true, isWide: true },
      { label: 'Out/s', text: (q) => rateOf(q, 'written'), isNumber: true, isWide: true },
      { label: 'Rejected', text: (q) => count(rejected(q.counts)), isNumber: true, isWide: true },
    ],
    empty: emptyState({ icon: 'filter', title: 'No queries yet', actions: [create()],
      text: 'A query filters, aggregates or joins records as they arrive, and writes each result exactly once.' }),
  })
}

function workerList() {
  const workers = table({
    caption: 'Workers', hasHeading: false,
    // Two workers on one machine have the same name by default.
    key: (/** @type {Api.QueryWorker & { index: number }} */ { index }) => String(index),
    columns: [
      { label: 'Name', text: (w) => w.name, note: (w) => w.is_local ? 'started by the broker' : `user ${w.user}` },
      { label: 'Queries', text: (w) => `${count(w.queries)} of ${count(w.queries_max)}`, isNumber: true },
      { label: 'Last seen', text: (w) => ago(w.last_seen_ms) },
    ],
    empty: emptyState({ icon: 'server', title: 'No workers are connected',
      text: 'If isthmus-sql is installed, the broker starts it when a query needs it. Packages and the image include it; ' +
        'in a clone, build it with make sql-release. Workers on other machines log in with the sql-worker tag.' }),
  })
  return { content: [workers.node], refresh: async () => {
    /** @type {Api.QueryWorker[]} */
    const all = await get('query-workers')
    workers.update(all.map((worker, index) => ({ ...worker, index })))
  } }
}
