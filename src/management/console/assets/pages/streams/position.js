// The controls that choose a position in a stream.

import { el, field, select } from '../../dom.js'
import { exactNumber } from '../../json.js'

/** A time as a `datetime-local` input has it. @param {number} ms */
export const localTime = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19)

/**
 * Its value is in the API's form: the name of an end, an offset, or a time.
 * @param {string} label
 * @param {[string, string][]} ends their names and labels
 * @param {string} initial
 * @param {() => void} [onEnd] called when an end is selected
 */
export function positionFields(label, ends, initial, onEnd) {
  const kind = select({ onchange: () => {
    show()
    if (!['offset', 'time'].includes(kind.value)) onEnd?.()
  } }, [...ends, ['offset', 'An offset'], ['time', 'A time']])
  const offset = el('input', { type: 'number', min: 0, step: 1, required: true })
  const time = el('input', { type: 'datetime-local', step: 1, required: true, value: localTime(Date.now() - 3_600_000) })
  const fields = { offset: field('Offset', offset), time: field('Local time', time) }

  function show() {
    // A disabled input is not validated.
    fields.offset.hidden = offset.disabled = kind.value !== 'offset'
    fields.time.hidden = time.disabled = kind.value !== 'time'
  }

  /** @param {string} position */
  function set(position) {
    const ms = Date.parse(position)
    kind.value = /^\d+$/.test(position) ? 'offset' : ms ? 'time' : ends.some(([name]) => name === position) ? position : ends[0][0]
    if (kind.value === 'offset') offset.value = position
    if (kind.value === 'time') time.value = localTime(ms)
    show()
  }

  const value = () => kind.value === 'offset' ? String(exactNumber(offset.value))
    : kind.value === 'time' ? new Date(time.value).toISOString() : kind.value
  set(initial)
  return { nodes: [field(label, kind), fields.offset, fields.time], value, set }
}
