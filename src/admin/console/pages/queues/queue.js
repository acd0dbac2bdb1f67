// One queue: how it does, what comes and goes, its settings.

import { ApiError, get, path } from '../../api.js'
import { el, link, setText } from '../../dom.js'
import { bytes, count, counted, duration, plain, rate } from '../../format.js'
import { History } from '../../history.js'
import { button } from '../../ui/button.js'
import { chart } from '../../ui/chart.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { argumentsOf, bindQueue, unbind } from '../exchanges/binding.js'
import { flow } from './neighbours.js'
import { publish } from './publish.js'
import { kind } from './queues.js'

/** @typedef {import('./queues.js').Queue} Queue */
/** @typedef {import('../exchanges/binding.js').Binding} Binding */
/** @typedef {{ name: string, value: unknown, origin: string, holds: boolean }} Setting */

/**
 * @typedef {object} Consumer
 * @property {string} consumer_tag
 * @property {number} prefetch_count
 * @property {boolean} ack_required
 * @property {boolean} [active]
 * @property {{ connection_name: string, peer_host: string, peer_port: number, user: string,
 *   user_provided_name?: string }} channel_details
 */

/** A trend needs this long. */
const TREND_S = 20

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function queue({ names: [vhost, name] }) {
  const history = new History(`${path`queues/${vhost}/${name}`}/history`,
    ['publish', 'deliver_get', 'ack'], ['messages_ready', 'messages_unacknowledged'])
  const verdict = el('p', { class: 'verdict' })
  const unencrypted = el('p', { class: 'error', hidden: true },
    'This queue requests server-side encryption, but the broker stores messages unencrypted.')
  const labels = ['Unacknowledged', 'Delayed', 'Oldest message', 'Size of ready', 'Kind', 'Policy']
  const figures = labels.map(() => el('dd', {}, '–'))
  const totals = el('dl', { class: 'totals' },
    ...labels.map((label, i) => el('div', {}, el('dt', {}, label), figures[i])))
  const backlog = chart({ title: 'Messages in the queue', lines: ['ready', 'unacknowledged'], format: count,
    series: history.amounts })
  const rates = chart({ title: 'Messages a second', lines: ['published', 'delivered', 'acknowledged'],
    format: rate, series: history.rates })
  const neighbours = flow(vhost)
  const consumers = consumersTable()
  const settings = settingsTable()
  const bindings = bindingsTable(vhost, name)
  /** @type {Queue | null} */
  let latest = null
  let isGone = false
  const actions = el('div', { class: 'actions' },
    el('a', { class: 'button primary', href: link('queues', vhost, name, 'messages') }, 'Messages'),
    button('Publish', () => publish(vhost, { routingKey: name })),
    button('Bind', () => bindQueue(vhost, name)),
    button('Purge', () => { if (latest) purge(latest) }),
    button('Delete', () => { if (latest) remove(latest) }, { kind: 'danger' }))
  const details = el('div', {}, unencrypted, actions, neighbours.node, totals,
    el('div', { class: 'charts' }, backlog.node, rates.node), consumers.node, settings.node, bindings.node)

  async function refresh() {
    if (isGone) return
    /** @type {Queue} */
    let now
    try {
      now = await get(path`queues/${vhost}/${name}`)
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      setText(verdict, 'There is no such queue, or not any more.')
      details.hidden = isGone = true
      return
    }
    latest = now
    unencrypted.hidden = now.attributes?.SqsManagedSseEnabled !== 'true' && !now.attributes?.KmsMasterKeyId
    await history.refresh()
    setText(verdict, sentence(now, history.amounts.growth(0, TREND_S)))
    const words = [count(now.messages_unacknowledged), count(now.messages_delayed ?? 0),
      now.messages > 0 ? duration(now.oldest_message_age_seconds ?? 0) : '–',
      bytes(now.message_bytes_ready), kind(now), now.policy ?? 'none']
    words.forEach((text, i) => setText(figures[i], text))
    backlog.update()
    rates.update()
    consumers.update(now.consumer_details ?? [])
    consumers.node.hidden = !now.consumer_details?.length
    /** @type {Binding[]} */
    const bound = await get(path`queues/${vhost}/${name}/bindings`)
    bindings.update(bound)
    const all = await settingsOf(now)
    settings.update(all)
    const deadLetters = all.find((one) => one.name === 'dead-letter-exchange' && one.holds)
    neighbours.update(now, bound, deadLetters ? String(deadLetters.value) : null)
  }
  return { title: name, content: [el('p', { class: 'path' }, el('a', { href: link('queues') }, 'Queues'),
    ` in ${vhost}`), verdict, details], refresh }
}

/** @param {Queue} queue @param {number | null} growth of ready messages a second */
function sentence({ messages_ready: ready, messages_unacknowledged: unacked,
  messages_delayed: delayed = 0, consumers }, growth) {
  const taking = counted(consumers, 'consumer')
  if (ready === 0 && unacked === 0) {
    if (delayed > 0) return `${counted(delayed, 'message')} not to be delivered yet.`
    return consumers ? `Empty. ${taking} ready for messages.` : 'Empty. Nobody consumes.'
  }
  if (consumers === 0) return `${counted(ready, 'message')} ready, and nobody consumes.`
  if (growth !== null && growth >= 0.5) {
    return `Falls behind: ${rate(growth)} messages a second more come than ${taking} take.`
  }
  if (growth !== null && growth <= -0.5 && ready > 0) {
    return `Catches up: at this rate empty in ${duration(Math.ceil(ready / -growth))}.`
  }
  if (ready === 0) return `${taking} work on ${counted(unacked, 'message')}. None waits.`
  return `${counted(ready, 'message')} ready, ${taking}.`
}

function consumersTable() {
  return table({
    caption: 'Consumers',
    key: (/** @type {Consumer} */ c) => JSON.stringify([c.channel_details.connection_name, c.consumer_tag]),
    columns: [
      { label: 'Client', href: (c) => link('connections', c.channel_details.connection_name),
        text: ({ channel_details: at }) => at.user_provided_name || `${at.peer_host}:${at.peer_port}` },
      { label: 'User', text: (c) => c.channel_details.user },
      { label: 'Tag', text: (c) => c.consumer_tag, isWide: true },
      { label: 'Prefetch', text: (c) => c.prefetch_count ? count(c.prefetch_count) : 'unlimited',
        isNumber: true },
      { label: 'Acknowledges', text: (c) => c.ack_required ? 'yes' : 'no', isWide: true },
    ],
  })
}

function settingsTable() {
  return table({
    caption: 'Settings', empty: 'None: neither the declaration nor a policy sets anything.',
    key: (/** @type {Setting} */ setting) => `${setting.origin} ${setting.name}`,
    columns: [
      { label: 'Setting', text: (s) => s.name },
      { label: 'Value', text: (s) => plain(s.value) },
      { label: 'From', text: (s) => s.holds ? s.origin : `${s.origin} (overridden)` },
    ],
  })
}

/** @param {Queue} queue @returns {Promise<Setting[]>} */
async function settingsOf(queue) {
  const definition = async (/** @type {string} */ kind, /** @type {string | null} */ name) => {
    if (name === null) return {}
    const policy = await get(`${kind}/${path`${queue.vhost}/${name}`}`)
    return /** @type {Record<string, unknown>} */ (policy.definition)
  }
  /** @type {[string, Record<string, unknown>][]} in the order in which they hold */
  const sources = [
    ['attributes', queue.attributes ?? {}],
    ['declaration', queue.arguments],
    [`policy ${queue.policy}`, await definition('policies', queue.policy)],
    [`operator policy ${queue.operator_policy}`,
      await definition('operator-policies', queue.operator_policy)],
  ]
  const all = sources.flatMap(([origin, entries]) => Object.entries(entries).map(
    ([name, value]) => ({ name: name.replace(/^x-/, ''), value, origin, holds: true })))
  for (const setting of all) setting.holds = prevailing(all, setting.name) === setting
  return all.sort((a, b) => a.name.localeCompare(b.name))
}

/**
 * Of numbers the smallest holds, of anything else what comes first.
 * @param {Setting[]} all @param {string} name
 */
function prevailing(all, name) {
  const same = all.filter((setting) => setting.name === name)
  return same.reduce((best, next) => typeof best.value === 'number' &&
    typeof next.value === 'number' && next.value < best.value ? next : best)
}

/** @param {string} vhost @param {string} name */
function bindingsTable(vhost, name) {
  return table({
    caption: 'Bindings', key: (/** @type {Binding} */ b) => `${b.source} ${b.properties_key}`,
    columns: [
      { label: 'From exchange', text: (b) => b.source || 'default exchange',
        href: (b) => link('exchanges', vhost, b.source) },
      { label: 'Routing key', text: (b) => b.routing_key },
      { label: 'Arguments', text: (b) => argumentsOf(b), isWide: true },
      { label: '', control: (b) => b.source === '' ? el('span') : button('Unbind', () => unbind(b),
        { kind: 'quiet', name: `Unbind ${name} from ${b.source}, key ${b.routing_key}` }) },
    ],
  })
}

/** @param {Queue} queue */
function purge({ vhost, name, messages_ready: ready, messages_unacknowledged: unacked }) {
  ask({
    title: `Purge ${name}?`, action: 'Purge', isDangerous: true, typed: name,
    content: [el('p', {}, `${counted(ready, 'message')} that ${ready === 1 ? 'is' : 'are'} ready will `,
      `be deleted and cannot be brought back. ${count(unacked)} unacknowledged stay.`)],
    requests: () => [{ method: 'DELETE', path: path`queues/${vhost}/${name}/contents` }],
    done: 'Purged.',
  })
}

/** @param {Queue} queue */
function remove({ vhost, name, messages, consumers }) {
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `The queue, its bindings and ${counted(messages, 'message')} will be deleted `,
      `and cannot be brought back. ${counted(consumers, 'consumer')} will be cancelled.`)],
    requests: () => [{ method: 'DELETE', path: path`queues/${vhost}/${name}` }],
    done: 'Queue deleted.', then: () => { location.hash = link('queues') },
  })
}
