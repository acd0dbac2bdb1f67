// What changes when a message is published again, which goes through JSON and AMQP 0-9-1.

import { el } from '../../dom.js'
import { notice } from '../../ui/card.js'
import { BROKER_HEADERS, TEXTS } from './publish.js'

/** @type {Record<Api.LossyKind, string>} */
const CHANGES = {
  binary: 'Binary values become text, and lose bytes that are not UTF-8',
  timestamp: 'Timestamps become integers, in milliseconds',
  decimal: 'Decimals become doubles',
  float: 'Floats become doubles',
  double: 'The last digit is rounded',
  not_finite: 'NaN and infinity become null',
  integer: 'Integers of any width are sent as signed 64-bit integers',
  unsigned: 'Integers of 2^63 or more become text',
  duplicate: 'Only the first value of a repeated name is sent',
  id: 'IDs become text',
  milliseconds: 'Milliseconds are dropped',
}

/** A warning that names the values, if any change. @param {Api.BrowsedMessage} message */
export function republishWarning({ lossy_values: lossy = [], properties, protocol, group_id, deaths }) {
  const sent = lossy.filter(({ name }) => !BROKER_HEADERS.test(name.replace(/^headers\./, '')))
  const headers = Object.entries(properties.headers ?? {})
  const inputs = [...Object.keys(TEXTS).map((name) => [name, properties[/** @type {keyof typeof TEXTS} */ (name)]]),
    ...headers.map(([name, value]) => [`headers.${name}`, value])]
  const dropped = { user_id: properties.user_id, expiration: properties.expiration, group_id,
    // A dead letter's history is not its publisher's.
    ...Object.fromEntries(headers.filter(([name]) => BROKER_HEADERS.test(name) && !(deaths.length > 0 && name.includes('death')))
      .map(([name, value]) => [`headers.${name}`, value])) }
  /** @param {string} change @param {unknown[]} names */
  const line = (change, names) => names.length > 0 && `${change}: ${names.join(', ')}`
  const lines = [
    protocol !== 'AMQP 0-9-1' && `It is sent as AMQP 0-9-1, without properties and types specific to ${protocol}`,
    ...Object.entries(CHANGES).map(([kind, change]) => line(change, sent.filter((v) => v.kind === kind).map((v) => v.name))),
    line('Line breaks are removed', inputs.filter(([, v]) => typeof v === 'string' && /[\r\n]/.test(v)).map(([name]) => name)),
    line('Names are trimmed', headers.filter(([name]) => name !== name.trim()).map(([name]) => `headers.${name}`)),
    line('Not copied', Object.entries(dropped).filter(([, value]) => value !== undefined).map(([name]) => name)),
  ].filter(Boolean)
  return lines.length > 0 && notice('warning', el('b', {}, 'The new message can differ from the original.'),
    el('ul', {}, ...lines.map((text) => el('li', {}, text))))
}
