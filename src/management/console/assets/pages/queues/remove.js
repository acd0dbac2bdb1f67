// Purging and deleting queues. Messages can be lost, so the user types a confirmation first.

import { el } from '../../dom.js'
import { counted } from '../../format.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { pathOf } from './model.js'
import { trashChoice } from './trash-choice.js'

/** @param {Api.Queue[]} all */
const nameOf = (all) => all.length === 1 ? all[0].name : counted(all.length, 'queue')

/** @param {Api.Queue[]} all @param {(queue: Api.Queue) => number} amount */
const sum = (all, amount) => all.reduce((total, queue) => total + amount(queue), 0)

/** @param {Api.Queue[]} all @param {(queue: Api.Queue) => number} lost */
const preview = (all, lost) => all.length > 1 && el('ul', { class: 'preview queue-preview', tabindex: '0',
  'aria-label': 'Queues' }, ...all.map((queue) => el('li', {}, queue.name, ' ',
  el('small', {}, `${queue.vhost === '/' ? '' : `in ${queue.vhost}, `}${counted(lost(queue), 'message')}`))))

/** @param {Api.Queue[]} all @param {Api.TrashOperation} operation */
const choose = (all, operation) => trashChoice(all.map((queue) => `${pathOf(queue)}/trash-preview?operation=${operation}`),
  operation === 'delete' ? 'the queue, its bindings and its messages' : 'the messages')

/** @param {Api.Queue[]} all @param {() => void} [then] */
export async function purgeQueues(all, then) {
  const ready = (/** @type {Api.Queue} */ queue) => queue.messages_ready
  const held = sum(all, (queue) => queue.messages - queue.messages_ready)
  const trash = await choose(all, 'purge')
  ask({
    title: `Purge ${nameOf(all)}?`, action: 'Purge', isDangerous: true, typed: nameOf(all),
    content: [preview(all, ready),
      notice('warning', `${counted(sum(all, ready), 'ready message')} will be deleted.`,
        held > 0 && ` ${counted(held, 'unacknowledged or delayed message')} will be kept.`), ...trash.content],
    requests: () => all.map((queue, at) => ({ method: 'DELETE', path: `${pathOf(queue)}/contents${trash.query(at)}`,
      loss: { messages: ready(queue) } })),
    done: all.length === 1 ? 'Queue purged.' : `${nameOf(all)} purged.`, then,
  })
}

/** The other queues that dead-letter to it, if its details are known. @param {Api.Queue & Partial<Api.QueueDetails>} queue */
const sourcesOf = (queue) => queue.dead_letter_sources?.filter((name) => name !== queue.name) ?? []

/** @param {Api.Queue[]} all @param {() => void} then */
export async function deleteQueues(all, then) {
  /** @param {Api.Queue & Pick<Api.QueueDetails, 'parked'>} queue */
  const lost = (queue) => queue.messages + (queue.parked?.messages ?? 0)
  const [messages, consumers] = [sum(all, lost), sum(all, (queue) => queue.consumers)]
  const trash = await choose(all, 'delete')
  ask({
    title: `Delete ${nameOf(all)}?`, action: 'Delete', isDangerous: true, typed: nameOf(all),
    content: [preview(all, lost),
      messages + consumers > 0 && notice('warning',
        messages > 0 && `${counted(messages, 'message')} will be deleted. `,
        consumers > 0 && `${counted(consumers, 'consumer')} will be cancelled.`),
      ...all.map((queue) => sourcesOf(queue).length > 0 && notice('warning',
        `The dead letters of ${sourcesOf(queue).join(', ')} will no longer reach ${queue.name}.`)),
      all.some((queue) => !('consumer_details' in queue))
        && el('p', {}, 'Parked messages are deleted too, and are not counted here.'),
      ...trash.content],
    requests: () => all.map((queue, at) => ({ method: 'DELETE', path: `${pathOf(queue)}${trash.query(at)}`,
      loss: { messages: lost(queue), targets: sourcesOf(queue).length } })),
    done: all.length === 1 ? 'Queue deleted.' : `${nameOf(all)} deleted.`, then,
  })
}
