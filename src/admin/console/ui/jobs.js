// Work that goes on after its request: how far it is, what came of it, and stopping it.

import { change, get, path } from '../api.js'
import { el, fill, setText } from '../dom.js'
import { count, counted } from '../format.js'
import { refreshNow } from '../poll.js'
import { announce } from './toast.js'

const INTERVAL_MS = 500

/**
 * @typedef {object} Job
 * @property {string} id
 * @property {'running' | 'stopping' | 'stopped' | 'done' | 'failed'} state
 * @property {'delete' | 'move' | 'copy' | 'return'} do
 * @property {number} messages in the queue when it began
 * @property {number} done
 * @property {Record<string, number>} [done_to]
 * @property {number} [looked_at]
 * @property {Left[]} [left]
 * @property {string} [reason]
 *
 * @typedef {{ messages: number, to: string | null, reason: string }} Left
 */

const DONE = { delete: 'Deleted', move: 'Moved', copy: 'Copied', return: 'Sent back' }
const DOING = { delete: 'Deleting', move: 'Moving', copy: 'Copying', return: 'Sending back' }

/** @param {Job} job */
const isOver = ({ state }) => state !== 'running' && state !== 'stopping'

/** What has been done, in a sentence. @param {Job} job */
function sentence(job) {
  const to = Object.entries(job.done_to ?? {}).map(([queue, n]) => `${count(n)} to ${queue}`)
  const where = to.length > 1 ? `: ${to.join(', ')}` : to.length ? ` to ${Object.keys(job.done_to ?? {})[0]}` : ''
  const early = job.state === 'stopped' ? ' It was stopped.'
    : job.state === 'failed' ? ` Then it failed: ${job.reason}.` : ''
  return `${DONE[job.do]} ${counted(job.done, 'message')}${where}.${early}`
}

/** What was left where it is, and why. @param {Left[]} left */
export const leftOver = (left) => left.length === 0 ? null : el('ul', {}, ...left.map(
  ({ messages, to, reason }) => el('li', {},
    `${counted(messages, 'message')}${to ? ` for ${to}` : ''} ${messages === 1 ? 'stays' : 'stay'}: ${reason}.`)))

/**
 * Shows a job until it is over. What ended at once and whole is only announced.
 * @param {Job} job
 */
export function follow(job) {
  refreshNow()
  if (isOver(job) && job.state === 'done' && !job.left?.length) return announce(sentence(job))
  const title = el('h2', { id: 'job-title' })
  const bar = el('progress', { 'aria-label': 'Progress' })
  const words = el('p', { role: 'status' })
  const left = el('div')
  const stop = el('button', { type: 'button', onclick: async () => {
    stop.disabled = true
    await change('DELETE', path`jobs/${job.id}`).catch(() => {})
  } }, 'Stop')
  const close = el('button', { type: 'button', class: 'primary', onclick: () => dialog.close() }, 'Close')
  const dialog = el('dialog', { 'aria-labelledby': 'job-title', onclose: () => dialog.remove() },
    title, bar, words, left, el('div', { class: 'buttons' }, stop, close))

  /** @param {Job} now */
  function show(now) {
    const over = isOver(now)
    setText(title, over ? DONE[now.do] : `${DOING[now.do]} …`)
    bar.hidden = stop.hidden = over
    bar.max = Math.max(1, now.messages)
    bar.value = Math.min(now.messages, now.looked_at ?? 0)
    setText(words, over ? sentence(now) : `${count(now.done)} so far. It goes on if you close this.`)
    fill(left, over && leftOver(now.left ?? []))
  }

  async function watch() {
    let now = job
    while (!isOver(now) && dialog.isConnected) {
      await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS))
      // Without an answer it goes on all the same; but it ends with the node that has begun it.
      now = await get(path`jobs/${job.id}`).catch((error) => error.status !== 404 ? now : { ...now,
        state: /** @type {const} */ ('failed'), reason: 'the node has stopped or no longer leads' })
      show(now)
    }
    refreshNow()
  }
  show(job)
  document.body.append(dialog)
  dialog.showModal()
  void watch()
}
