// Purging and deleting queues. Messages are lost, so the user types a confirmation first.

import { el } from '../../dom.js'
import { counted } from '../../format.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { pathOf } from './model.js'

/** @param {Api.Queue[]} all */
const nameOf = (all) => all.length === 1 ? all[0].name : counted(all.length, 'queue')

/** @param {Api.Queue[]} all @param {(queue: Api.Queue) => number} amount */
const sum = (all, amount) => all.reduce((total, queue) => total + amount(queue), 0)

/** @param {Api.Queue[]} all @param {(queue: Api.Queue) => number} lost */
const preview = (all, lost) => all.length > 1 && el('ul', { class: 'preview queue-preview', tabindex: '0',
  'aria-label': 'Queues' }, ...all.map((queue) => el('li', {}, queue.name, ' ',
  el('small', {}, `${queue.vhost === '/' ? '' : `in ${queue.vhost}, `}${counted(lost(queue), 'message')}`))))

/** @param {Api.Queue[]} all @param {() => void} [then] */
export function purgeQueues(all, then) {
  const ready = (/** @type {Api.Queue} */ queue) => queue.messages_ready
  const held = sum(all, (queue) => queue.messages_unacknowledged)
  ask({
    title: `Purge ${nameOf(all)}?`, action: 'Purge', isDangerous: true, typed: nameOf(all),
    content: [preview(all, ready),
      notice('warning', `${counted(sum(all, ready), 'ready message')} will be deleted permanently.`,
        held > 0 && ` ${counted(held, 'unacknowledged message')} will be kept.`)],
    requests: () => all.map((queue) => ({ method: 'DELETE', path: `${pathOf(queue)}/contents` })),
    done: all.length === 1 ? 'Queue purged.' : `${nameOf(all)} purged.`, then,
  })
}

/** @param {Api.Queue[]} all @param {() => void} then */
export function deleteQueues(all, then) {
  /** @param {Api.Queue & Pick<Api.QueueDetails, 'messages_delayed'>} queue */
  const lost = (queue) => queue.messages + (queue.messages_delayed ?? 0)
  const [messages, consumers] = [sum(all, lost), sum(all, (queue) => queue.consumers)]
  const isRestorable = all.every(({ durable, internal }) => durable && !internal)
  ask({
    title: `Delete ${nameOf(all)}?`, action: 'Delete', isDangerous: true, typed: nameOf(all),
    content: [preview(all, lost),
      messages + consumers > 0 && notice('warning',
        messages > 0 && `${counted(messages, 'message')} will be deleted permanently. `,
        consumers > 0 && `${counted(consumers, 'consumer')} will be cancelled.`),
      all.some((queue) => !('messages_delayed' in queue))
        && el('p', {}, 'Delayed messages are deleted too, and are not counted here.'),
      el('p', {}, isRestorable
        ? 'For one hour, an administrator can restore the definition and the bindings from the Audit log. '
        : 'The bindings are deleted too. ', 'Messages cannot be restored.')],
    requests: () => all.map((queue) => ({ method: 'DELETE', path: pathOf(queue) })),
    done: all.length === 1 ? 'Queue deleted.' : `${nameOf(all)} deleted.`, then,
  })
}
