// Jobs that continue after their request: their progress, their result, and stopping them.

import { change, get, path } from '../api.js'
import { el, fill, setText } from '../dom.js'
import { count, counted } from '../format.js'
import { button } from './button.js'
import { inform } from './dialog.js'
import { announce } from './toast.js'

const INTERVAL_MS = 500

const TITLES = { delete: 'Delete messages', move: 'Move messages', copy: 'Copy messages', return: 'Redrive messages' }
const DONE = { delete: 'Deleted', move: 'Moved', copy: 'Copied', return: 'Redrove' }

/** @param {Api.JobStatus} job */
const isOver = ({ state }) => state !== 'running' && state !== 'stopping'

/** @param {Api.JobStatus} job @param {string} done */
function result(job, done) {
  const targets = Object.entries(job.done_to ?? {})
  const where = targets.length > 1 ? `: ${targets.map(([queue, n]) => `${count(n)} to ${queue}`).join(', ')}`
    : targets.length > 0 ? ` to ${targets[0][0]}` : ''
  const end = job.state === 'stopped' ? ' The job was stopped.'
    : job.state === 'failed' ? ` The job failed: ${job.reason}.` : ''
  // Only a restore continues, and counts again. Other jobs have the count that was last stored.
  const atLeast = job.interrupted && job.state !== 'done' ? 'at least ' : ''
  return `${done} ${atLeast}${counted(job.done, 'message')}${where}.${end}`
}

/** The messages that a job leaves where they are, and why. @param {Api.SkippedMessages[]} left */
export const skipped = (left) => left.length === 0 ? null : el('ul', {}, ...left.map(
  ({ messages, to, reason }) => el('li', {}, `${counted(messages, 'message')}${to ? ` for ${to}` : ''} skipped: ${reason}.`)))

/**
 * Shows a job until it is over. One that has succeeded at once is only announced.
 * @param {Api.JobStatus} job
 * @param {() => void} onChange called now, and again when a running job ends or its dialog is closed
 * @param {{ title?: string, done?: string }} [words] replace those of the job's action
 */
export function follow(job, onChange, { title = TITLES[job.do], done = DONE[job.do] } = {}) {
  onChange()
  if (job.state === 'done' && !job.left?.length) return announce(result(job, done))
  const bar = el('progress', { 'aria-label': 'Progress' })
  const [words, left] = [el('p', { role: 'status' }), el('div')]
  const stop = button('Stop', async () => {
    stop.disabled = true
    await change('DELETE', path`jobs/${job.id}`)
  })
  const dialog = inform({ title, content: [bar, words, left] })
  dialog.querySelector('.buttons')?.prepend(stop)

  /** @param {Api.JobStatus} now */
  function show(now) {
    bar.hidden = stop.hidden = isOver(now)
    bar.max = Math.max(1, now.messages)
    bar.value = Math.min(now.messages, now.looked_at ?? 0)
    setText(words, isOver(now) ? result(now, done) : `${count(now.done)} done so far. The job continues if you close this dialog.`)
    left.hidden = !isOver(now) || !now.left?.length
    fill(left, skipped(now.left ?? []))
  }

  async function watch() {
    let now = job
    while (!isOver(now) && dialog.isConnected) {
      await new Promise((resolve) => setTimeout(resolve, INTERVAL_MS))
      // Requests fail during a restart or a change of leader, and the next leader knows the job.
      now = await /** @type {Promise<Api.JobStatus>} */ (get(path`jobs/${job.id}`))
        .catch((error) => error.status !== 404 ? now : { ...now,
          state: /** @type {const} */ ('failed'), reason: 'the broker no longer knows it; check the queue' })
      show(now)
    }
    onChange()
  }
  show(job)
  if (!isOver(job)) void watch()
}
