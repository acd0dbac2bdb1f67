// The fields that name a source or a target.

import { path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { picker, row } from '../../ui/form.js'
import { CONNECTORS } from './model.js'

/** @type {Record<string, string>} where names are suggested from */
const LISTS = { stream: 'streams', exchange: 'exchanges', queue: 'queues', firehose: 'delivery-streams' }

/** @param {string} vhost @param {'Source' | 'Target'} role */
export function endpointField(vhost, role) {
  const isSource = role === 'Source'
  const offered = Object.entries(CONNECTORS).filter(([name]) => !isSource || name !== 'queue')
  const kind = select({ onchange: update }, offered)
  const name = picker('Name', () => path`${LISTS[kind.value]}/${vhost}`)
  const text = { autocapitalize: 'none', spellcheck: 'false' }
  const topic = el('input', { ...text, placeholder: isSource ? 'devices/+/temperature' : 'alerts/temperature' })
  const key = el('input', { ...text, value: isSource ? '#' : '' })
  const topicField = field(isSource ? 'Topic filter' : 'Topic', topic)
  const keyField = field(isSource ? 'Binding key' : 'Routing key', key)

  function update() {
    name.node.hidden = kind.value === 'topic'
    topicField.hidden = kind.value !== 'topic'
    keyField.hidden = kind.value !== 'exchange'
    name.input.required = !name.node.hidden
    topic.required = !topicField.hidden
  }

  /** @returns {Api.QueryEndpoint} */
  const value = () => ({ connector: /** @type {Api.QueryConnector} */ (kind.value),
    name: kind.value === 'topic' ? topic.value : name.value(), ...kind.value === 'exchange' && { routing_key: key.value } })

  update()
  return { node: row(field(role, kind), name.node, topicField, keyField), value }
}
