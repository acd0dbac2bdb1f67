// The connection test of a bridge: it reaches both ends, and moves nothing.

import { el, fill } from '../../dom.js'
import { stringifyJson } from '../../json.js'
import { notice } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'

export function connectionTest() {
  const node = el('div', { class: 'slot stack', role: 'status' })

  /** @param {() => Promise<Api.BridgeTestResult>} request */
  async function run(request) {
    fill(node, el('p', { class: 'muted' }, 'Connecting to both ends…'))
    try {
      const { ok, source, destination, message } = await request()
      const ends = Object.entries({ Source: source, Destination: destination }).map(
        ([label, end]) => notice(end.ok ? 'ok' : 'danger', el('b', {}, `${label}: `), end.error ?? 'connected',
          end.unchecked ? `. Not checked: ${end.unchecked}.` : ''))
      const isRejected = !ok && source.ok && destination.ok
      fill(node, ...ends, isRejected && notice('danger', 'The first message would be dead-lettered.'),
        Boolean(message) && el('h3', {}, 'First message, as it would be sent'),
        Boolean(message) && codeBlock(stringifyJson(message, null, 2), 'first message'))
    } catch (error) {
      fill(node, notice('danger', error instanceof Error ? error.message : String(error)))
    }
    node.firstElementChild?.scrollIntoView({ block: 'center' })
  }
  return { node, run }
}
