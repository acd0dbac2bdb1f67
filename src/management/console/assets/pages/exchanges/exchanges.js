// The list of exchanges, and the dialog that creates one.

import { path } from '../../api.js'
import { el, field, link, select, setText } from '../../dom.js'
import { rate } from '../../format.js'
import { need } from '../../permissions.js'
import { badge, badges } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { argumentsField, checkbox, optional, picker, vhostField } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

const DELAYED = 'x-delayed-message'

/** @type {Record<string, string>} how each type routes */
export const TYPES = {
  direct: 'Routes to the bindings whose key equals the message’s routing key.',
  fanout: 'Routes every message to all bindings.',
  topic: 'Routes to the bindings whose pattern matches the message’s routing key.',
  headers: 'Routes to the bindings whose arguments match the message’s headers.',
  'x-consistent-hash': 'Routes each message to one binding by a hash. Binding keys are weights.',
  'x-modulus-hash': 'Routes each message to one binding by a hash of its routing key.',
  'x-random': 'Routes each message to one binding at random.',
  'x-local-random': 'Routes each message to one bound queue at random.',
  'x-jms-topic': 'Routes to the bindings whose JMS selector matches the message’s headers.',
  [DELAYED]: 'Holds each message for the time in its x-delay header, and then routes it.',
}

/** @param {Api.Exchange} exchange */
export const typeBadge = ({ type }) => badge(type, 'info')

/** @param {Api.Exchange} exchange */
export const features = (exchange) => [badge(exchange.durable ? 'Durable' : 'Transient'),
  exchange.auto_delete && badge('Auto-delete'), exchange.internal && badge('Internal'),
  'alternate-exchange' in exchange.arguments && badge('Alternate exchange')]

/** @returns {import('../../routes.js').Page} */
export function exchanges() {
  /** @param {string} label @param {'publish_in_details' | 'publish_out_details'} field */
  const speed = (label, field) => ({ label, sort: /** @type {const} */ (`message_stats.${field}.rate`), isNumber: true,
    text: (/** @type {Api.Exchange} */ e) => `${rate(e.message_stats?.[field].rate ?? 0)}/s` })
  const { content, refresh } = serverList({
    what: 'exchanges', sort: 'name', hasVhosts: true, path: (vhost) => vhost ? path`exchanges/${vhost}` : 'exchanges',
    key: (/** @type {Api.Exchange} */ e) => JSON.stringify([e.vhost, e.name]),
    kinds: [{ name: 'user', label: 'User-defined', query: 'without=built_in' }],
    toggle: { label: 'Show internal', off: 'without=internal' },
    columns: [
      { label: 'Name', sort: 'name', text: (e) => e.name || '(default exchange)',
        href: (e) => link('exchanges', e.vhost, e.name || 'amq.default'),
        note: (e) => e.vhost === '/' ? '' : `in ${e.vhost}` },
      { label: 'Type', sort: 'type', content: typeBadge },
      { label: 'Features', isWide: true, content: (e) => badges(...features(e)) },
      { label: 'Policy', isWide: true, text: (e) => e.policy ?? '–' },
      speed('In', 'publish_in_details'),
      { ...speed('Out', 'publish_out_details'), isWide: true },
    ],
    empty: emptyState({ icon: 'exchange', title: 'No exchanges',
      text: 'You have no permissions in any virtual host.' }),
  })
  return { title: 'Exchanges', description: 'An exchange routes published messages to queues by its bindings.',
    actions: [button('Create exchange', createExchange, { kind: 'primary', icon: 'plus',
      needs: [need('configure_exchange')] })], content, refresh }
}

async function createExchange() {
  const vhost = await vhostField()
  const name = el('input', { required: true, maxlength: 255, autocapitalize: 'none', spellcheck: 'false' })
  const type = select({ onchange: showType }, Object.keys(TYPES))
  const typeField = field('Type', type, TYPES.direct)
  const delayedType = select({}, Object.keys(TYPES).filter((one) => one !== DELAYED))
  const delayedField = field('Routing after the delay', delayedType)
  const durable = checkbox('Durable', { value: true, hint: 'The exchange survives a restart of the broker.' })
  const autoDelete = checkbox('Auto-delete', { hint: 'The exchange is deleted when its last binding is removed.' })
  const internal = checkbox('Internal', { hint: 'Only other exchanges can route to it; clients cannot publish to it.' })
  const alternate = picker('Alternate exchange', () => path`exchanges/${vhost.value()}`,
    { hint: 'Optional. It receives the messages that match no binding.' })
  const more = argumentsField('argument')

  function showType() {
    setText(typeField.querySelector('small') ?? el('small'), TYPES[type.value])
    delayedField.hidden = type.value !== DELAYED
  }
  showType()
  ask({
    title: 'Create exchange', action: 'Create exchange', done: 'Exchange created.',
    content: [field('Name', name), vhost.node, typeField, delayedField, durable.node, alternate.node,
      optional('Advanced settings', false, autoDelete.node, internal.node), optional('Arguments', false, more.node)],
    requests: () => [{ method: 'PUT', path: path`exchanges/${vhost.value()}/${name.value}`, only: 'create',
      body: /** @satisfies {Api.DeclareExchange} */ ({
        type: type.value, durable: durable.value(), auto_delete: autoDelete.value(), internal: internal.value(),
        arguments: { ...alternate.value() && { 'alternate-exchange': alternate.value() },
          ...type.value === DELAYED && { 'x-delayed-type': delayedType.value }, ...more.value() } }) }],
    then: () => { location.hash = link('exchanges', vhost.value(), name.value) },
  })
}
