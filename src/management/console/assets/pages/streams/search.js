// The Search tab of a stream, or of all shards of a data stream.

import { query, setQuery } from '../../address.js'
import { el, field, patch, select, setText } from '../../dom.js'
import { count, counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { card, emptyState, notice } from '../../ui/card.js'
import { searchForm, textCondition } from '../queues/search-form.js'
import { messageRows } from './messages.js'
import { localTime } from './position.js'
import { Scan } from './scan.js'

/** @typedef {import('../queues/search-form.js').Condition} Condition */

/** @param {string} name @param {string} label @returns {Condition} */
function timeCondition(name, label) {
  const ms = Date.parse(query().get(name) ?? '')
  const input = el('input', { type: 'datetime-local', step: 1, max: '9000-01-01T00:00', value: !Number.isNaN(ms) && localTime(ms) })
  return { name, node: field(label, input), value: () => input.value && new Date(input.value).toISOString() }
}

/** @returns {Condition} */
function limitCondition() {
  const input = select({}, ['50', '200', '1000'], query().get('limit') ?? '')
  return { name: 'limit', node: field('Maximum results', input), value: () => input.value }
}

/**
 * @param {'message' | 'record'} what
 * @param {() => Promise<import('./scan.js').Source[]>} sources
 * @returns {import('../../ui/tabs.js').View}
 */
export function searchTab(what, sources) {
  const form = searchForm(start, [textCondition('key', what === 'record' ? 'Partition key' : 'Routing key', 'key'),
    timeCondition('from', 'From (local time)'), timeCondition('until', 'Before (local time)'), limitCondition()])
  form.node.classList.add('stream-search')
  const rows = messageRows(refreshNow)
  const [summary, bar] = [el('span', { role: 'status' }), el('progress', { 'aria-label': 'Search progress', max: 1 })]
  const problems = el('div', { class: 'poll-error', role: 'alert' })
  const toggle = button('Stop', () => {
    if (!search.isRunning) return run(search)
    search.goal = 0
  })
  const progress = el('div', { class: 'search-progress', hidden: true }, summary, toggle, bar)
  /** `goal` is the number of matches at which it pauses. */
  const newSearch = () => ({ scan: /** @type {Scan | null} */ (null), goal: 0, isRunning: false, error: '' })
  let search = newSearch()

  function start() {
    setQuery({ tab: 'search', ...form.conditions() }, new URLSearchParams())
    void run(search = newSearch())
  }

  /** Runs until the limit, another search, or the tab is left. @param {typeof search} own */
  async function run(own) {
    const { limit, ...conditions } = form.conditions()
    Object.assign(own, { isRunning: true, error: '', goal: (own.scan?.matches.length ?? 0) + Number(limit) })
    show()
    try {
      if (conditions.from >= conditions.until) throw new Error('The start of the time range must be before its end.')
      const scan = own.scan ??= new Scan(await sources(), conditions)
      while (own === search && form.node.isConnected && !scan.isDone && scan.matches.length < own.goal) {
        await scan.step(own.goal - scan.matches.length)
        show()
      }
    } catch (error) {
      own.error = error instanceof Error ? error.message : String(error)
    }
    own.isRunning = false
    show()
  }

  function show() {
    const { scan, goal, isRunning, error } = search
    const { matches = [], skipped = [], searched = 0, remaining = 0, isDone = false } = scan ?? {}
    const state = isDone ? 'Finished' : isRunning ? 'Searching' : error ? 'Failed' : goal === 0 ? 'Stopped' : 'Limit reached'
    setText(summary, `${state}: ${counted(matches.length, 'match', 'matches')} in ${counted(searched, what)}${
      remaining > 0 ? `, ${count(remaining)} left to search` : ''}`)
    setText(toggle, isRunning ? 'Stop' : error ? 'Retry' : 'Continue searching')
    bar.value = isDone ? 1 : searched / (searched + remaining || 1)
    toggle.hidden = isDone
    progress.hidden = false
    patch(problems, error !== '' && notice('danger', error),
      skipped.length > 0 && notice('warning', `${counted(skipped.length, 'shard')} could not be searched. ${skipped[0]}`))
    rows.update(matches, isDone ? emptyState({ icon: 'search', title: `No matching ${what}s` }) : el('div'))
  }

  rows.update([], emptyState({ icon: 'search', title: what === 'record' ? 'Search all shards' : 'Search this stream',
    text: 'All conditions are optional. Text is also found in gzip, CBOR, MessagePack and KPL bodies. The key must match exactly.' }))
  if (Object.keys(form.conditions()).some((name) => query().has(name))) void run(search)
  return { content: [card({ isFlush: true }, form.node, progress, problems, rows.node)] }
}
