// Lists of bindings, and the dialogs that add and remove one.

import { path } from '../../api.js'
import { el, field, fill, link } from '../../dom.js'
import { plain } from '../../format.js'
import { need } from '../../permissions.js'
import { badge, badges } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { argumentsField, choice, optional, picker } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

/** The argument with the id of the SNS subscription that owns a binding. */
const SUBSCRIPTION = 'x-sns-subscription'
const BADGE_LENGTH_MAX = 48

/** A binding's arguments in one line. @param {Api.Binding} binding */
export const argumentsOf = ({ arguments: all }) => SUBSCRIPTION in all ? 'SNS subscription'
  : Object.entries(all).map(([key, value]) => `${key}=${plain(value)}`).join(', ')

/** A badge that is cut short if it is long. @param {string} text */
export function shortBadge(text) {
  const node = badge(text.length > BADGE_LENGTH_MAX ? `${text.slice(0, BADGE_LENGTH_MAX)}…` : text)
  if (text.length > BADGE_LENGTH_MAX) node.title = text
  return node
}

/** @param {Record<string, unknown>} all */
export const argumentBadges = (all) =>
  badges(...Object.entries(all).map(([key, value]) => shortBadge(`${key}: ${plain(value)}`)))

/** @type {import('../../ui/table.js').Column<Api.Binding>[]} */
const COLUMNS = [
  { label: 'Routing key', sort: 'routing_key', text: (b) => b.routing_key || '–' },
  { label: 'Arguments', isWide: true, content: ({ vhost, routing_key: topic, arguments: all }) => SUBSCRIPTION in all
    ? el('a', { href: link('topics', vhost, topic, String(all[SUBSCRIPTION])) }, 'SNS subscription')
    : argumentBadges(all) },
  // SNS would restore the binding of a subscription, and the default exchange's are implicit.
  { label: '', control: (b) => SUBSCRIPTION in b.arguments || !b.source ? el('span') : button('Unbind', () => unbind(b),
    { kind: 'quiet danger', name: `Unbind ${b.destination} from ${b.source}, key ${b.routing_key}`,
      needs: [need('read_exchange', { vhost: b.vhost, name: b.source }, b.routing_key),
        need(b.destination_type === 'queue' ? 'write_queue' : 'write_exchange', { vhost: b.vhost, name: b.destination })] }) },
]

/** @param {Api.Binding} binding */
const keyOf = ({ source, destination_type: type, destination, properties_key: key }) =>
  JSON.stringify([source, type, destination, key])

/** The bindings along which an exchange routes. @param {string} vhost @param {string} exchange */
export function bindingsFrom(vhost, exchange) {
  return serverList({
    what: 'bindings', sort: 'destination', key: keyOf, placeholder: 'Filter by destination or key',
    path: () => path`exchanges/${vhost}/${exchange}/bindings/source`,
    columns: [
      { label: 'Destination', sort: 'destination', text: (b) => b.destination,
        href: (b) => link(`${b.destination_type}s`, vhost, b.destination) },
      { label: 'Type', sort: 'destination_type', isWide: true,
        content: (b) => badge(b.destination_type === 'queue' ? 'Queue' : 'Exchange') },
      ...COLUMNS],
    empty: emptyState({ icon: 'link', title: 'No bindings',
      text: 'A binding routes messages to a queue or an exchange.',
      actions: [button('Add binding', () => bindTo(vhost, exchange), { icon: 'plus',
        needs: [need('read_exchange', { vhost, name: exchange }), need('write_queue', { vhost })] })] }),
  })
}

/** The bindings by which other exchanges route to an exchange. @param {string} vhost @param {string} exchange */
export function bindingsTo(vhost, exchange) {
  return serverList({
    what: 'incoming bindings', sort: 'source', key: keyOf, placeholder: 'Filter by source or key',
    path: () => path`exchanges/${vhost}/${exchange}/bindings/destination`,
    columns: [{ label: 'Source exchange', sort: 'source', text: (b) => b.source,
      href: (b) => link('exchanges', vhost, b.source) }, ...COLUMNS],
    empty: emptyState({ icon: 'link', title: 'No incoming bindings', text: 'No other exchange routes messages here.' }),
  })
}

/** The bindings by which exchanges route to a queue. @param {string} vhost @param {string} queue */
export function bindingsOfQueue(vhost, queue) {
  return serverList({
    what: 'bindings', sort: 'source', key: keyOf, placeholder: 'Filter by exchange or key',
    path: () => path`queues/${vhost}/${queue}/bindings`,
    actions: [button('Add binding', () => bindQueue(vhost, queue), { icon: 'plus',
      needs: [need('write_queue', { vhost, name: queue }), need('read_exchange', { vhost })] })],
    columns: [{ label: 'Exchange', sort: 'source', text: (b) => b.source || 'Default exchange',
      href: (b) => link('exchanges', vhost, b.source) }, ...COLUMNS],
    empty: emptyState({ icon: 'link', title: 'No bindings' }),
  })
}

/** @param {Api.Binding} binding */
export function unbind({ vhost, source, destination_type: type, destination, routing_key: key, properties_key: id }) {
  ask({
    title: `Unbind ${destination} from ${source}?`, action: 'Unbind', isDangerous: true, done: 'Binding removed.',
    content: [el('p', {}, `The binding${key && ` with the key “${key}”`} will be removed. `,
      'Messages that it has already routed stay where they are.')],
    requests: () => [{ method: 'DELETE', path: path`bindings/${vhost}/e/${source}/${type[0]}/${destination}/${id}`,
      loss: { targets: 0 } }],
  })
}

/**
 * @param {string} title
 * @param {HTMLElement[]} ends the fields that choose the other end
 * @param {() => string} target the path of the request
 */
function addBinding(title, ends, target) {
  const key = el('input', { autocapitalize: 'none', spellcheck: 'false' })
  const more = argumentsField('argument')
  ask({
    title, action: 'Add binding', done: 'Binding added.',
    content: [...ends, field('Routing key', key, 'In a topic exchange, * matches one word and # matches zero or more.'),
      optional('Arguments', false, more.node,
        el('small', {}, 'A headers exchange matches them with a message’s headers; set x-match to all or any.'))],
    requests: () => [{ method: 'POST', path: target(),
      body: /** @satisfies {Api.CreateBinding} */ ({ routing_key: key.value, arguments: more.value() }) }],
  })
}

/** @param {string} vhost @param {string} queue */
export function bindQueue(vhost, queue) {
  const source = picker('Exchange', () => path`exchanges/${vhost}`, { isRequired: true })
  addBinding(`Bind ${queue} to an exchange`, [source.node],
    () => path`bindings/${vhost}/e/${source.value()}/q/${queue}`)
}

/** @param {string} vhost @param {string} source */
export function bindTo(vhost, source) {
  const pickers = {
    q: picker('Queue name', () => path`queues/${vhost}?without=internal`, { isRequired: true }),
    e: picker('Exchange name', () => path`exchanges/${vhost}`, { isRequired: true }),
  }
  const destination = el('div', {}, pickers.q.node)
  const kind = choice('Destination', [{ name: 'q', label: 'Queue' }, { name: 'e', label: 'Exchange' }], 'q',
    (name) => fill(destination, pickers[name].node))
  addBinding(`Add a binding to ${source}`, [kind.node, destination],
    () => path`bindings/${vhost}/e/${source}/${kind.value()}/${pickers[kind.value()].value()}`)
}
