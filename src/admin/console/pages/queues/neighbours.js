// How messages come to a queue and leave it: one line of boxes.

import { el, fill, link } from '../../dom.js'
import { count, rate } from '../../format.js'

/** More neighbours than these are counted, not named. */
const NAMED_MAX = 5

/**
 * @typedef {object} Neighbour
 * @property {string} name
 * @property {string} [href]
 * @property {string} [about]
 */

/** @param {string} title @param {Neighbour[]} all @param {string} none */
function side(title, all, none) {
  const shown = all.slice(0, NAMED_MAX)
  return el('div', { class: 'side' }, el('h3', {}, title), el('ul', {},
    ...shown.map(({ name, href, about }) => el('li', {}, href ? el('a', { href }, name) : name,
      about && el('small', {}, ` ${about}`))),
    all.length > shown.length && el('li', { class: 'muted' }, `and ${count(all.length - shown.length)} more`),
    all.length === 0 && el('li', { class: 'muted' }, none)))
}

/** @param {number | undefined} perSecond */
const arrow = (perSecond) => el('div', { class: 'arrow' },
  el('span', {}, perSecond === undefined ? '' : `${rate(perSecond)}/s`))

/** Consumers that an application attached together count as one. @param {import('./queue.js').Consumer[]} all */
function applications(all) {
  /** @type {Map<string, Neighbour & { consumers: number }>} */
  const byName = new Map()
  for (const { channel_details: channel, prefetch_count: prefetch } of all) {
    const connection = channel.connection_name
    const name = channel.user_provided_name || `${channel.peer_host}:${channel.peer_port}`
    const known = byName.get(name)
    const consumers = (known?.consumers ?? 0) + 1
    const about = consumers > 1 ? `${consumers} consumers` : prefetch ? `prefetch ${prefetch}` : ''
    byName.set(name, { name, consumers, about, href: link('connections', connection) })
  }
  return [...byName.values()]
}

/** The boxes of one queue. @param {string} vhost */
export function flow(vhost) {
  const node = el('div', { class: 'flow' })
  let before = ''

  /**
   * @param {import('./queues.js').Queue} queue
   * @param {import('../exchanges/binding.js').Binding[]} bindings
   * @param {string | null} deadLetters the exchange that gets them
   */
  function update(queue, bindings, deadLetters) {
    const { message_stats: stats, consumer_details: consumers = [] } = queue
    const [come, go] = [stats?.publish_details?.rate, stats?.deliver_get_details?.rate]
    const from = bindings.map(({ source, routing_key: key }) => ({ name: source || 'default exchange',
      href: link('exchanges', vhost, source), about: source ? key : '' }))
    const to = applications(consumers)
    // Links are made anew only if something has changed: one of them may have the focus.
    const now = JSON.stringify([from, to, deadLetters, come && rate(come), go && rate(go),
      queue.messages_ready, queue.consumers])
    if (now === before) return
    before = now
    fill(node, side('Comes from', from, 'nothing'), arrow(come),
      el('div', { class: 'here' }, el('b', {}, count(queue.messages_ready)), ' ready',
        deadLetters !== null && el('small', {}, 'dead letters go to ',
          el('a', { href: link('exchanges', vhost, deadLetters) }, deadLetters || 'the default exchange'))),
      arrow(go), side('Goes to', to, queue.consumers ? `${count(queue.consumers)} consumers` : 'no consumer'))
  }
  return { node, update }
}
