// Scheduled messages of JMS, STOMP and AMQP 1.0 clients.

import { get, path } from '../api.js'
import { el, field, fill, setText } from '../dom.js'
import { bytes, count, counted, date, duration } from '../format.js'
import { refreshNow } from '../poll.js'
import { button } from '../ui/button.js'
import { ask } from '../ui/dialog.js'
import { table } from '../ui/table.js'
import { vhostSelect } from './queues/queues.js'

/**
 * @typedef {object} Job
 * @property {string} id
 * @property {string} destination
 * @property {number} next_at
 * @property {number} period
 * @property {number} repeat
 * @property {string | null} cron
 * @property {number} fired
 * @property {number} payload_bytes
 */

const ROWS_MAX = 100

/** @returns {import('../routes.js').Page} */
export function scheduled() {
  /** @type {HTMLSelectElement | undefined} */
  let vhost
  /** Where each page up to the current one begins. */
  let starts = [0]
  /** @type {number | null} */
  let next = null
  const [filters, verdict] = [el('div', { class: 'bar' }), el('p', { class: 'verdict' })]
  const destination = el('input', { type: 'search', spellcheck: 'false', placeholder: 'orders, topic://news' })
  const all = () => path`scheduled/${vhost?.value ?? '/'}`
  const only = () => destination.value.trim()
  const query = () => only() && path`destination=${only()}`
  /** @param {number[]} to */
  const turn = (to) => {
    starts = to
    refreshNow()
  }
  const previousPage = button('Previous', () => turn(starts.length > 1 ? starts.slice(0, -1) : starts))
  const nextPage = button('Next', () => turn(next === null ? starts : [...starts, next]))
  previousPage.hidden = nextPage.hidden = true

  const removeAll = button('Remove all', () => ask({
    title: 'Remove scheduled messages?', action: 'Remove all', isDangerous: true, done: 'Scheduled messages removed.',
    content: [el('p', {}, `All scheduled messages ${only() ? `for ${only()} ` : ''}in virtual host ${vhost?.value} `
      + 'are removed, if you may send to their destination. This cannot be undone.')],
    requests: () => [{ method: 'DELETE', path: `${all()}?${query()}` }],
  }), { kind: 'danger' })
  /** @param {Job} job */
  const remove = (job) => button('Remove', () => ask({
    title: 'Remove this scheduled message?', action: 'Remove', isDangerous: true, done: 'Scheduled message removed.',
    content: [el('p', {}, `It will no longer be delivered to ${job.destination}.`)],
    requests: () => [{ method: 'DELETE', path: all() + path`/${job.id}` }],
  }), { kind: 'quiet', name: `Remove ${job.id}` })
  const rows = table({
    caption: 'Scheduled messages',
    key: (/** @type {Job} */ job) => job.id,
    columns: [
      { label: 'Destination', text: (job) => job.destination },
      { label: 'Next delivery', text: (job) => date(job.next_at) },
      { label: 'Schedule', text: schedule, isWide: true },
      { label: 'Delivered', text: (job) => count(job.fired), isNumber: true, isWide: true },
      { label: 'Size', text: (job) => bytes(job.payload_bytes), isNumber: true, isWide: true },
      { label: 'Job id', text: (job) => job.id, isWide: true },
      { label: '', control: remove },
    ],
  })

  async function refresh() {
    if (!vhost) {
      vhost = await vhostSelect()
      for (const control of [vhost, destination]) control.addEventListener('change', () => turn([0]))
      fill(filters, field('Virtual host', vhost), field('Destination', destination), removeAll)
    }
    if (!vhost.value) return setText(verdict, 'You have no access to any virtual host.')
    /** @type {{ jobs: Job[], next: number | null }} */
    const page = await get(`${all()}?count=${ROWS_MAX}&from=${starts.at(-1)}&${query()}`)
    next = page.next
    previousPage.hidden = starts.length === 1
    nextPage.hidden = next === null
    const where = previousPage.hidden && nextPage.hidden ? '' : ' on this page'
    verdict.hidden = page.jobs.length === 0
    setText(verdict, `${counted(page.jobs.length, 'scheduled message')}${where}, oldest first.`)
    rows.update(page.jobs)
  }
  const pager = el('div', { class: 'pager' }, previousPage, nextPage)
  return { title: 'Scheduled messages', content: [filters, verdict, rows.node, pager], refresh }
}

/** @param {Job} job */
function schedule({ cron, period, repeat }) {
  const every = `every ${period < 1000 ? `${period} ms` : duration(period / 1000)}`
  const repeats = repeat === 0 ? null : repeat < 0 ? every : `${count(repeat + 1)} times, ${every}`
  return [cron && `cron ${cron}`, repeats].filter(Boolean).join(': ') || 'once'
}
