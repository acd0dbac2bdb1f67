// The dialogs that create a delivery stream and edit its destination. They write the input of AWS's API.

import { get, path } from '../../api.js'
import { el, field, fill, link, select } from '../../dom.js'
import { parseJson, stringifyJson } from '../../json.js'
import { ask } from '../../ui/dialog.js'
import { choice, jsonField, optional, picker, row, section, vhostField } from '../../ui/form.js'
import { streamNameField } from '../kinesis/dialogs.js'
import { destinationFields } from './destination.js'
import { DESTINATIONS, deliveryPath, destinationName } from './model.js'

/** A request whose command shows no secrets. @param {string} path @param {unknown} body @returns {import('../../ui/dialog.js').Request} */
const put = (path, body) => ({ method: 'PUT', path, body,
  redacted: parseJson(stringifyJson(body, (name, value) => value && ['Password', 'HECToken', 'AccessKey'].includes(name) ? 'SECRET' : value)) })

/** @param {string} placeholder */
function moreSettings(placeholder) {
  const json = jsonField('Other destination fields', { rows: 6, placeholder,
    hint: 'JSON as in AWS’s API, such as ProcessingConfiguration. It overrides the fields above.' })

  function value() {
    const given = json.value() ?? {}
    if (given.constructor !== Object) throw new Error('Other destination fields must be a JSON object.')
    return given
  }
  return { node: json.node, value }
}

export async function createDeliveryStream() {
  const [vhost, name] = [await vhostField(), streamNameField(64)]
  const stream = picker('Data stream', () => path`data-streams/${vhost.value()}`, { hint: 'Only records that arrive from now on are delivered.' })
  const source = choice('Source', [
    { name: 'DirectPut', label: 'Direct PUT', hint: 'Firehose clients and SNS put records.' },
    { name: 'KinesisStreamAsSource', label: 'Data stream', hint: 'It reads a data stream or super stream.' },
  ], 'DirectPut', (chosen) => { stream.node.hidden = chosen === 'DirectPut' })
  const kind = select({ oninput: showDestination }, Object.entries(DESTINATIONS).map(([value, { label }]) =>
    /** @type {[string, string]} */ ([value, label])))
  const [place, more] = [el('div', { class: 'stack' }), moreSettings('{"FileExtension": ".json"}')]
  /** @type {ReturnType<typeof destinationFields>} */
  let destination

  function showDestination() {
    destination = destinationFields(kind.value, vhost.value)
    fill(place, ...destination.nodes)
  }

  function body() {
    const isDirect = source.value() === 'DirectPut'
    return { DeliveryStreamType: source.value(), ...!isDirect && { source: stream.value().trim() },
      [`${DESTINATIONS[kind.value].member}DestinationConfiguration`]: { ...destination.value(), ...more.value() } }
  }

  stream.node.hidden = true
  showDestination()
  ask({
    title: 'Create delivery stream', action: 'Create delivery stream', isWide: true, done: 'Delivery stream created.',
    content: [row(name.node, vhost.node), source.node, stream.node,
      section('Destination', field('Destination type', kind), place), optional('Advanced settings', false, more.node)],
    requests: () => [put(deliveryPath({ vhost: vhost.value(), name: name.value() }), body())],
    then: () => { location.hash = link('delivery-streams', vhost.value(), name.value()) },
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
export async function editDeliveryStream(stream) {
  const kind = stream.destination
  /** @type {import('./model.js').Description} */
  const { VersionId: version, Destinations: [described] } = await get(`${deliveryPath(stream)}/configuration`)
  const { member } = DESTINATIONS[kind]
  const destination = destinationFields(kind, () => stream.vhost, described[`${member}DestinationDescription`])
  const more = moreSettings(kind === 's3' ? '{"FileExtension": ".json"}' : '{"ProcessingConfiguration": {"Enabled": false}}')
  const before = destination.value()
  // Only changes are sent, so that secrets and settings without a field are kept.
  const changes = () => Object.fromEntries(Object.entries(destination.value())
    .filter(([name, value]) => JSON.stringify(value) !== JSON.stringify(before[name])))
  ask({
    title: `Edit ${stream.name}`, action: 'Save', isWide: true, done: 'Delivery stream saved.',
    content: [section(`${destinationName(kind)} destination`, ...destination.nodes), optional('Advanced settings', false, more.node)],
    requests: () => [put(`${deliveryPath(stream)}/destination`,
      { CurrentDeliveryStreamVersionId: version, [`${member}DestinationUpdate`]: { ...changes(), ...more.value() } })],
  })
}
