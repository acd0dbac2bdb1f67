// The record of losses, which an operator reviews and acknowledges.

import { get } from '../api.js'
import { el } from '../dom.js'
import { ago, count, counted } from '../format.js'
import { actions, button } from '../ui/button.js'
import { emptyState } from '../ui/card.js'
import { ask } from '../ui/dialog.js'
import { table } from '../ui/table.js'

/** @type {Record<string, string>} */
const KINDS = {
  queue: 'Queue', mqtt_client: 'MQTT client', subscription: 'SNS subscription', bridge: 'Bridge', query: 'Query',
  delivery_stream: 'Delivery stream', exchange: 'Exchange', vhost: 'Virtual host', others: 'Too many to name',
}

/** Rows that are drawn. The record can have thousands. */
const SHOWN_MAX = 200

/** @param {Api.RecordedLoss} loss */
const nameOf = (loss) => loss.kind === 'others' ? 'Other objects' : loss.name

/** @returns {import('../routes.js').Page} */
export function losses() {
  /** @type {Api.RecordedLoss[]} */
  let shown = []
  const key = (/** @type {Api.RecordedLoss} */ loss) => loss.id.split('-')[0]
  /** @type {import('../ui/table.js').Column<Api.RecordedLoss>[]} */
  const columns = [
    { label: 'Object', text: nameOf,
      note: (loss) => `${KINDS[loss.kind] ?? loss.kind}${['/', ''].includes(loss.vhost) ? '' : ` in ${loss.vhost}`}` },
    { label: 'Messages', text: (loss) => loss.messages === null ? 'Unknown' : count(loss.messages), isNumber: true },
    { label: 'Reason', text: (loss) => loss.description, note: (loss) => loss.detail ?? '' },
    { label: 'Last', text: (loss) => ago(loss.last_at), isWide: true },
  ]
  const lost = table({
    caption: 'Unacknowledged losses', key,
    columns: [...columns, { label: '', control: (loss, latest) => actions(
      button('Acknowledge', () => acknowledge([latest()]),
        { kind: 'quiet', tag: 'policymaker', name: `Acknowledge the loss of ${nameOf(loss)}` })) }],
    empty: emptyState({ icon: 'ok', title: 'No unacknowledged losses',
      text: 'Messages appear here if they are lost although nobody asked for that.' }),
  })
  const requested = table({ caption: 'Discarded on request in the last 24 hours', key, columns })
  const all = button('Acknowledge all shown', () => acknowledge(shown), { tag: 'policymaker' })
  const more = el('p', { class: 'muted' })
  all.hidden = more.hidden = requested.node.hidden = true
  return { title: 'Losses', actions: [all], content: [lost.node, more, requested.node],
    description: 'A loss that nobody asked for stays here until it is acknowledged.',
    refresh: async () => {
      const [unacknowledged, discarded] = /** @type {Api.RecordedLoss[][]} */ (
        await Promise.all([get('losses'), get('losses?requested=true')]))
      shown = unacknowledged.slice(0, SHOWN_MAX)
      lost.update(shown)
      requested.update(discarded.slice(0, SHOWN_MAX))
      more.textContent = `These are the newest ${count(shown.length)} of ${count(unacknowledged.length)}.`
      more.hidden = shown.length === unacknowledged.length
      all.hidden = shown.length < 2
      requested.node.hidden = discarded.length === 0
    } }
}

/** @param {Api.RecordedLoss[]} seen as they were shown, because later losses must stay */
function acknowledge(seen) {
  const messages = seen.reduce((sum, loss) => sum + (loss.messages ?? 0), 0)
  const extent = [messages > 0 && counted(messages, 'message'),
    seen.some((loss) => loss.messages === null) && 'an unknown number of messages'].filter(Boolean).join(' and ')
  ask({
    title: seen.length === 1 ? `Acknowledge the loss of ${nameOf(seen[0])}?` : `Acknowledge ${count(seen.length)} losses?`,
    action: 'Acknowledge', done: 'Acknowledged.',
    content: [el('p', {}, `This covers ${extent}, and nothing that is lost later. It does not restore them.`)],
    requests: () => [{ method: 'POST', path: 'losses',
      body: /** @satisfies {Api.AcknowledgeLosses} */ ({ ids: seen.map((loss) => loss.id) }) }],
  })
}
