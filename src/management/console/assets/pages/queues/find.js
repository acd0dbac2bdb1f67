// Searches all queues of a virtual host for a message, whatever its state.

import { query, setQuery } from '../../address.js'
import { get, path, vhostNames } from '../../api.js'
import { el, fill, link, select, setText } from '../../dom.js'
import { ago, count, counted, date, plain } from '../../format.js'
import { badge } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card } from '../../ui/card.js'
import { inform } from '../../ui/dialog.js'
import { rowsOf } from '../../ui/table.js'
import { WHOLE_BYTES } from './body.js'
import { bodyView, deathOf, namedValues, sourceName } from './message.js'
import { searchForm, textCondition } from './search-form.js'

/** The search stops after this many matches, until the user continues it. */
const MATCHES = 50

/** @type {Record<Api.FoundMessage['state'], [string, import('../../ui/badge.js').Tone]>} */
const STATES = { ready: ['Ready', 'ok'], unacknowledged: ['Unacknowledged', 'warning'], delayed: ['Delayed', 'info'],
  gone: ['Just removed', 'neutral'] }

/** @param {Api.FoundMessage} found */
const historyOf = ({ holder, visible_at: at, message: { deaths } }) => [
  holder && `Delivered ${ago(holder.since)} to ${holder.consumer_tag || 'a client'}`,
  at && `Ready at ${date(at)}`, deaths[0] && deathOf(deaths[0])].filter(Boolean).join(' · ')

/** Browsing would miss a message that is unacknowledged or delayed. @param {string} vhost @param {Api.FoundMessage} found */
async function loadWhole(vhost, { queue, message }) {
  const words = new URLSearchParams({ queue, sequence: String(message.sequence), limit: '1', truncate: String(WHOLE_BYTES) })
  /** @type {Api.MessageSearchPage} */
  const { matches } = await get(`${path`message-search/${vhost}`}?${words}`)
  if (matches.length === 0) throw new Error('The message has left the queue.')
  return matches[0].message
}

/** @param {string} vhost @param {Api.FoundMessage} found */
function show(vhost, found) {
  const { headers, ...properties } = found.message.properties
  /** @param {unknown} all @returns {[string, string][]} */
  const pairs = (all) => Object.entries(all ?? {}).map(([name, value]) => [name, plain(value)])
  inform({ title: `Message in ${sourceName(found.queue)}`, isWide: true, content: [
    el('p', {}, badge(...STATES[found.state]), ` ${historyOf(found)}`),
    bodyView(found.message, `message-${found.message.sequence}`, () => loadWhole(vhost, found)),
    namedValues('Properties', pairs(properties)), namedValues('Headers', pairs(headers))] })
}

/** @returns {import('../../routes.js').Page} */
export function findMessages() {
  const vhost = select({ 'aria-label': 'Virtual host' }, [])
  const wanted = query().get('vhost') ?? '/'
  const loading = vhostNames().then((/** @type {{ name: string }[]} */ all) => {
    fill(vhost, ...all.map(({ name }) => el('option', { value: name, selected: name === wanted }, name)))
    vhost.hidden = all.length < 2
  }, () => {})
  const [progress, error, controls] = [el('p', { role: 'status' }), el('p', { class: 'error', role: 'alert' }), el('div')]
  /** @type {{ vhost: string, conditions: Record<string, string>, page: Api.MessageSearchPage, isStopped: boolean }} */
  let search
  const rows = rowsOf({
    caption: 'Messages', key: (/** @type {Api.FoundMessage} */ found) => JSON.stringify([found.queue, found.message.sequence]),
    columns: [
      { label: 'Queue', text: (f) => sourceName(f.queue), note: historyOf,
        href: (f) => f.queue.startsWith('amq.') ? null : link('queues', search.vhost, f.queue) },
      { label: 'State', content: (f) => badge(...STATES[f.state]) },
      { label: 'Connection', text: (f) => f.holder?.connection ?? '–', isWide: true,
        href: (f) => f.holder?.connection ? link('connections', f.holder.connection) : null },
      { label: 'Body', text: (f) => f.message.payload.slice(0, 80), isWide: true },
      { label: '', control: (_, latest) => actions(button('View', () => show(search.vhost, latest()), { kind: 'quiet' })) },
    ],
  })
  const results = card({ isFlush: true }, rows.node)
  results.hidden = true

  /** @param {typeof search} own */
  async function run(own) {
    const goal = own.page.matches.length + MATCHES
    own.isStopped = false
    fill(error)
    fill(controls, button('Stop', () => { own.isStopped = true }))
    try {
      while (own.page.next !== null && own.page.matches.length < goal && !own.isStopped && progress.isConnected) {
        const words = new URLSearchParams({ ...own.conditions, after: own.page.next })
        /** @type {Api.MessageSearchPage} */
        const page = await get(`${path`message-search/${own.vhost}`}?${words}`)
        if (own !== search) return
        own.page = { ...page, matches: [...own.page.matches, ...page.matches], looked_at: own.page.looked_at + page.looked_at,
          queues_skipped: own.page.queues_skipped + page.queues_skipped }
        report(own.page)
      }
    } catch (failure) {
      if (own !== search) return
      fill(error, failure instanceof Error ? failure.message : String(failure))
      if (own.page.next === '') fill(progress)
    }
    fill(controls, own.page.next && button('Continue', () => run(own)))
  }

  /** @param {Api.MessageSearchPage} page */
  function report({ matches, looked_at: looked, queues_done: done, queues_total: total, queues_skipped: skipped }) {
    rows.update(matches)
    results.hidden = matches.length === 0
    setText(progress, `${counted(matches.length, 'match', 'matches')} among ${counted(looked, 'message')}, ` +
      `in ${count(done)} of ${counted(total, 'queue')}.` +
      (skipped > 0 ? ` Streams and unreadable queues that were skipped: ${count(skipped)}.` : ''))
  }

  async function start() {
    await loading
    const page = { matches: [], looked_at: 0, queues_done: 0, queues_total: 0, queues_skipped: 0, next: '' }
    search = { vhost: vhost.value, conditions: form.conditions(), page, isStopped: false }
    setQuery({ ...search.conditions, vhost: search.vhost === '/' ? '' : search.vhost }, new URLSearchParams())
    results.hidden = true
    setText(progress, 'Searching…')
    await run(search)
  }
  const form = searchForm(() => void start(), [textCondition('queue', 'Queue name contains', 'queue')], 'ID, header or text')
  form.node.prepend(vhost)
  // Back, a reload and a shared link repeat the search.
  if (Object.keys(form.conditions()).length > 0) void start()
  return { title: 'Find messages', content: [form.node, progress, error, controls, results], refresh: async () => {},
    description: 'Search all queues for ready, delayed, unacknowledged and dead-lettered messages.' }
}
