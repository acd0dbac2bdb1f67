// Exchanges and their bindings.

import { get, path } from '../../api.js'
import { el, field, link, select, setText } from '../../dom.js'
import { counted, plain } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { table } from '../../ui/table.js'
import { publish } from '../queues/publish.js'
import { vhostSelect } from '../queues/queues.js'
import { argumentsOf, bindTo, unbind } from './binding.js'
import { routeTest } from './route-test.js'

/**
 * @typedef {object} Exchange
 * @property {string} name
 * @property {string} vhost
 * @property {string} type
 * @property {boolean} durable
 * @property {boolean} auto_delete
 * @property {boolean} internal
 * @property {Record<string, unknown>} arguments
 * @property {string | null} policy
 */

/** @typedef {import('./binding.js').Binding} Binding */

/** @type {Record<string, string>} */
const ROUTES = {
  direct: 'Messages go to what is bound with exactly their routing key.',
  fanout: 'Messages go to everything that is bound.',
  topic: 'Messages go to what is bound with a pattern that matches their routing key.',
  headers: 'Messages go to what is bound with arguments that match their headers.',
  'x-consistent-hash': 'Each message goes to one binding, by a hash. A binding key is a weight.',
  'x-modulus-hash': 'Each message goes to one binding, by a hash of its routing key.',
  'x-random': 'Each message goes to one binding, picked at random.',
  'x-local-random': 'Each message goes to one bound queue, picked at random.',
  'x-jms-topic': 'Messages go to what is bound with a JMS selector that matches their headers.',
}

/** @param {Exchange} exchange */
const properties = (exchange) => [!exchange.durable && 'not durable', exchange.internal && 'internal',
  exchange.auto_delete && 'deletes itself'].filter(Boolean).join(', ')

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function exchanges(route) {
  const list = serverList({
    path: (vhost) => vhost ? path`exchanges/${vhost}` : 'exchanges', hasVhosts: true,
    what: 'exchanges', sort: 'name', actions: [button('New exchange', newExchange)],
    key: (/** @type {Exchange} */ exchange) => JSON.stringify([exchange.vhost, exchange.name]),
    columns: [
      { label: 'Name', text: (e) => e.name || 'default exchange',
        href: (e) => link('exchanges', e.vhost, e.name), sort: 'name' },
      { label: 'Virtual host', text: (e) => e.vhost, isWide: true, sort: 'vhost' },
      { label: 'Type', text: (e) => e.type, sort: 'type' },
      { label: 'Properties', text: properties, isWide: true },
      { label: 'Policy', text: (e) => e.policy ?? '', isWide: true },
    ],
    empty: emptyState({ title: 'No exchanges' }),
  })
  return {
    title: 'Exchanges',
    content: list.content, refresh: list.refresh,
  }
}

async function newExchange() {
  const vhost = await vhostSelect()
  const name = el('input', { required: true, maxlength: 255, spellcheck: 'false' })
  const type = select({}, Object.keys(ROUTES))
  const durable = el('input', { type: 'checkbox', checked: true })
  const alternate = el('input', { placeholder: 'None', spellcheck: 'false' })
  ask({
    title: 'New exchange', action: 'Make exchange',
    content: [field('Name', name), field('Virtual host', vhost), field('Type', type),
      el('label', { class: 'check' }, durable, 'Survives a restart (durable)'),
      field('Alternate exchange', alternate, 'Gets the messages that no binding matches.')],
    requests: () => [{ method: 'PUT', path: path`exchanges/${vhost.value}/${name.value}`,
      body: { type: type.value, durable: durable.checked,
        arguments: alternate.value ? { 'alternate-exchange': alternate.value } : {} } }],
    done: 'Exchange made.',
    then: () => { location.hash = link('exchanges', vhost.value, name.value) },
  })
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function exchange({ names: [vhost, name] }) {
  const above = el('p', { class: 'path' }, el('a', { href: link('exchanges') }, 'Exchanges'),
    ` in ${vhost}`)
  if (name === '') {
    return { title: 'Default exchange', content: [above, el('p', { class: 'verdict' },
      'A message goes to the queue that has its routing key as its name. Nothing else can be bound.'),
    el('div', { class: 'actions' }, button('Publish', () => publish(vhost))), routeTest(vhost, name)] }
  }
  const verdict = el('p', { class: 'verdict' })
  const about = el('p')
  const from = bindingsTable('Where its messages go', 'To', (b) => b.destination, (b) =>
    link(b.destination_type === 'queue' ? 'queues' : 'exchanges', vhost, b.destination))
  const to = bindingsTable('What other exchanges send here', 'From', (b) => b.source,
    (b) => link('exchanges', vhost, b.source))
  let bound = 0
  let incoming = 0

  async function refresh() {
    /** @type {Exchange} */
    const now = await get(path`exchanges/${vhost}/${name}`)
    /** @type {Binding[]} */
    const leaving = await get(path`exchanges/${vhost}/${name}/bindings/source`)
    const coming = await get(path`exchanges/${vhost}/${name}/bindings/destination`)
    bound = leaving.length
    incoming = coming.filter((/** @type {Binding} */ binding) => binding.source !== name).length
    const next = now.arguments['alternate-exchange']
    setText(verdict, bound ? ROUTES[now.type] ?? `An exchange of the type ${now.type}.`
      : next ? `Nothing is bound: messages go on to the alternate exchange ${plain(next)}.`
        : 'Nothing is bound: messages that are published here reach no queue.')
    const words = [`Type ${now.type}`, properties(now), now.policy && `policy ${now.policy}`,
      ...Object.entries(now.arguments).map(([key, value]) => `${key} = ${plain(value)}`)]
    setText(about, words.filter(Boolean).join(' · '))
    from.update(leaving)
    to.update(coming)
    to.node.hidden = coming.length === 0
  }
  const actions = el('div', { class: 'actions' },
    button('Publish', () => publish(vhost, { exchange: name })),
    button('Bind', () => bindTo(vhost, name)))
  // Only the broker makes and deletes those.
  if (!name.startsWith('amq.')) {
    actions.append(button('Delete', () => remove(vhost, name, bound + incoming), { kind: 'danger' }))
  }
  return { title: name, refresh,
    content: [above, verdict, about, actions, routeTest(vhost, name), from.node, to.node] }
}

/**
 * @param {string} caption
 * @param {string} label
 * @param {(binding: Binding) => string} end
 * @param {(binding: Binding) => string} href
 */
function bindingsTable(caption, label, end, href) {
  return table({
    caption, empty: 'No bindings.',
    key: (/** @type {Binding} */ b) => JSON.stringify([b.destination_type, end(b), b.properties_key]),
    columns: [
      { label, text: end, href },
      { label: 'Kind', text: (b) => label === 'To' ? b.destination_type : 'exchange', isWide: true },
      { label: 'Routing key', text: (b) => b.routing_key },
      { label: 'Arguments', text: argumentsOf, isWide: true },
      { label: '', control: (b) => button('Unbind', () => unbind(b),
        { kind: 'quiet', name: `Unbind ${b.destination} from ${b.source}, key ${b.routing_key}` }) },
    ],
  })
}

/** @param {string} vhost @param {string} name @param {number} bound */
function remove(vhost, name, bound) {
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, `The exchange and ${counted(bound, 'binding')} will be deleted. Publishing to `,
      'it will be an error. Queues keep their messages.')],
    requests: () => [{ method: 'DELETE', path: path`exchanges/${vhost}/${name}` }],
    done: 'Exchange deleted.', then: () => { location.hash = link('exchanges') },
  })
}
