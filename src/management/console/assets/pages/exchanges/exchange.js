// The page of one exchange.

import { get, path } from '../../api.js'
import { el, link } from '../../dom.js'
import { count, counted, plain, rate } from '../../format.js'
import { History } from '../../history.js'
import { need } from '../../permissions.js'
import { button, linkButton } from '../../ui/button.js'
import { card, notice, properties, slot, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { ask } from '../../ui/dialog.js'
import { objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { linksCard } from '../federation/links.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { publish } from '../queues/publish.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { argumentBadges, bindTo, bindingsFrom, bindingsTo } from './binding.js'
import { TYPES, features, typeBadge } from './exchanges.js'
import { routeTest } from './route-test.js'

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function exchange({ names: [vhost, asked] }) {
  const name = asked === 'amq.default' ? '' : asked
  const own = path`exchanges/${vhost}/${name || 'amq.default'}`
  /** How many bindings lead from it, and to it. */
  let bound = [0, 0]

  /** @param {'source' | 'destination'} end @returns {Promise<number>} */
  const countBindings = async (end) =>
    /** @type {Api.Page<Api.Binding>} */ (await get(`${own}/bindings/${end}?page=1&page_size=1`)).total_count

  /** @param {() => Api.Exchange} current */
  function build(current) {
    const about = { kind: 'exchange', vhost, name }
    const history = new History(`${own}/history`, ['publish_in', 'publish_out'], [])
    const [notices, totals] = [slot(), stats()]
    const sections = tabs([
      { name: 'overview', label: 'Overview', open: () => overview(current, history) },
      name !== '' && { name: 'bindings', label: 'Bindings', open: () => bindingsFrom(vhost, name) },
      name !== '' && { name: 'incoming', label: 'Incoming bindings', open: () => bindingsTo(vhost, name) },
      { name: 'test', label: 'Routing test', open: () => ({ content: [routeTest(vhost, name)] }) },
    ])

    async function refresh() {
      const [findings] = await Promise.all([getFindings(about), history.refresh()])
      if (name) bound = await Promise.all([countBindings('source'), countBindings('destination')])
      const found = findingNotices(findings, about)
      notices.update(...found, current().arguments['x-super-stream'] === true && notice('info', 'This exchange belongs to the ',
        el('a', { href: link('data-streams', vhost, name) }, `super stream ${name}`), ', which is also a Kinesis data stream.'),
      found.length === 0 && name !== '' && bound[0] === 0 && unbound(current()))
      totals.update(headlines(current(), history, name ? bound[0] : null))
      sections.setCount('bindings', bound[0])
      sections.setCount('incoming', bound[1])
      await sections.refresh()
    }
    return { content: [notices.node, totals.node, sections.node], refresh }
  }

  const focus = new URLSearchParams({ vhost, focus: `exchange:${name}` })
  return { title: name || 'Default exchange', description: `Exchange in virtual host ${vhost}`, ...objectPage({
    what: 'Exchange', path: own, back: ['View exchanges', link('exchanges')], build,
    badges: (/** @type {Api.Exchange} */ now) => [typeBadge(now), ...features(now)],
    actions: () => [
      // Only the broker creates and deletes the others.
      name !== '' && !name.startsWith('amq.') &&
        button('Delete', () => deleteExchange(vhost, name, bound[0] + bound[1]), { kind: 'danger', icon: 'trash',
          needs: [need('configure_exchange', { vhost, name })] }),
      linkButton('Flow map', `${link('flow')}?${focus}`, { icon: 'flow' }),
      name !== '' && button('Add binding', () => bindTo(vhost, name), { icon: 'link',
        needs: [need('read_exchange', { vhost, name }), need('write_queue', { vhost })] }),
      button('Publish message', () => publish(vhost, { exchange: name }), { kind: 'primary', icon: 'send',
        needs: [need('write_exchange', { vhost, name })] }),
    ].filter((one) => one !== false),
  }) }
}

/** @param {Api.Exchange} exchange */
function unbound({ arguments: { 'alternate-exchange': alternate } }) {
  return notice('info', 'This exchange has no bindings. ', alternate
    ? `Its messages go to the alternate exchange ${plain(alternate)}.` : 'Add one to route its messages to a queue.')
}

/**
 * @param {Api.Exchange} exchange
 * @param {History} history
 * @param {number | null} bindings
 * @returns {(import('../../ui/card.js').Stat | false)[]}
 */
function headlines({ message_stats: counts }, history, bindings) {
  const rates = history.rates.points.at(-1)?.values ??
    [counts?.publish_in_details.rate ?? 0, counts?.publish_out_details.rate ?? 0]
  const lost = counts?.drop_unroutable ?? 0
  return [
    { label: 'Messages in', value: rate(rates[0]), unit: '/s', note: `${count(counts?.publish_in ?? 0)} in total` },
    { label: 'Messages out', value: rate(rates[1]), unit: '/s', note: `${count(counts?.publish_out ?? 0)} in total` },
    { label: 'Unroutable', value: count(lost), tone: lost > 0 && 'warning', note: 'Reached no queue' },
    bindings !== null && { label: 'Bindings', value: count(bindings) },
  ]
}

/** @param {() => Api.Exchange} current @param {History} history */
function overview(current, history) {
  const rates = chart({ title: 'Message rates', lines: ['In', 'Out'], format: rate, unit: '/s', series: history.rates })
  const details = properties()
  const { vhost, name, type } = current()
  const links = linksCard('exchange', vhost, name)
  const routing = name ? TYPES[type] : 'Routes each message to the queue that its routing key names. It takes no bindings.'

  async function refresh() {
    const { durable, auto_delete: autoDelete, internal, policy, arguments: all } = current()
    const { 'alternate-exchange': alternate, ...others } = all
    rates.update()
    details.update([
      ['Type', type],
      ['Durable', durable ? 'Yes' : 'No'],
      ['Auto-delete', autoDelete ? 'Yes' : 'No'],
      ['Internal', internal ? 'Yes' : 'No'],
      ['Alternate exchange', typeof alternate === 'string' &&
        el('a', { href: link('exchanges', vhost, alternate || 'amq.default') }, alternate || 'Default exchange')],
      ['Policy', policy && el('a', { href: `${link('policies')}?${new URLSearchParams({ name: policy })}` }, policy)],
      ['Arguments', Object.keys(others).length > 0 && argumentBadges(others)],
    ])
    await links.refresh()
  }
  return { content: [links.node, rates.node, card({ title: 'Details', description: routing }, details.node)], refresh }
}

/** @param {string} vhost @param {string} name @param {number} bindings */
async function deleteExchange(vhost, name, bindings) {
  const trash = await trashChoiceOf('exchange', { vhost, name })
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `The exchange and ${counted(bindings, 'binding')} will be deleted, and publishing to it `,
      'will fail. Queues keep their messages.'),
    trash.messages > 0 && notice('warning', `${counted(trash.messages, 'delayed message')} will be deleted.`), ...trash.content],
    requests: () => [{ method: 'DELETE', path: path`exchanges/${vhost}/${name}` + trash.query(),
      loss: { messages: trash.messages, targets: 0 } }],
    done: 'Exchange deleted.', then: () => { location.hash = link('exchanges') },
  })
}
