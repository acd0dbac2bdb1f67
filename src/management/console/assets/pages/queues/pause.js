// Pausing and resuming a queue's deliveries.

import { el } from '../../dom.js'
import { counted } from '../../format.js'
import { ask } from '../../ui/dialog.js'
import { pathOf } from './model.js'

/** @param {Api.Queue} queue */
export const pauseQueue = (queue) => ask({
  title: `Pause ${queue.name}?`, action: 'Pause', done: 'Queue paused.',
  content: [el('p', {}, 'Consumers stay connected and can finish their messages, but get no new ones. ',
    'The queue still accepts messages, and its TTL and length limits still apply.')],
  requests: () => [{ method: 'PUT', path: `${pathOf(queue)}/pause` }],
})

/** @param {Api.Queue} queue */
export const resumeQueue = (queue) => ask({
  title: `Resume ${queue.name}?`, action: 'Resume', done: 'Queue resumed.',
  content: [el('p', {}, `Deliveries continue with ${counted(queue.messages_ready, 'ready message')}.`)],
  requests: () => [{ method: 'PUT', path: `${pathOf(queue)}/resume` }],
})
