// Scheduled messages of JMS, STOMP and AMQP 1.0 clients.
//
// They are stored like the messages of a queue, so the API pages by a cursor and does not count or sort them.

import { get, path, vhostNames } from '../api.js'
import { el, fill, select, setText } from '../dom.js'
import { bytes, count, counted, date, duration } from '../format.js'
import { need, needOnTopic, needToPublish } from '../permissions.js'
import { refreshNow } from '../poll.js'
import { actions, button } from '../ui/button.js'
import { card, emptyState } from '../ui/card.js'
import { ask } from '../ui/dialog.js'
import { icon } from '../ui/icons.js'
import { rowsOf } from '../ui/table.js'

const PAGE_SIZE = 100

/** @param {Api.ScheduledMessage} job */
function schedule({ cron, period, repeat }) {
  const every = period < 1000 ? `${period} ms` : duration(period / 1000)
  const repeats = repeat === 0 ? null : repeat < 0 ? `Every ${every}` : `${count(repeat + 1)} times, every ${every}`
  return [cron && `Cron ${cron}`, repeats].filter(Boolean).join(' · ') || 'Once'
}

/** Deleting a job needs the permission to send to its destination. @param {string} vhost @param {string} destination */
function needToSend(vhost, destination) {
  const [, kind, name] = /^(queue|topic):\/\/([^/].*)$/.exec(destination) ?? []
  if (!kind) return need('write_exchange', { vhost })
  return kind === 'queue' ? needToPublish({ vhost, name }) : needOnTopic('write', { vhost, name })
}

/** @param {() => string} vhost */
function jobRows(vhost) {
  /** @param {Api.ScheduledMessage} job */
  const remove = (job) => ask({
    title: 'Delete this scheduled message?', action: 'Delete', isDangerous: true, done: 'Scheduled message deleted.',
    content: [el('p', {}, `It will no longer be delivered to ${job.destination}.`)],
    requests: () => [{ method: 'DELETE', path: path`scheduled/${vhost()}/${job.id}` }],
  })
  return rowsOf({
    caption: 'Scheduled messages', key: (/** @type {Api.ScheduledMessage} */ job) => job.id,
    empty: emptyState({ icon: 'clock', title: 'No scheduled messages',
      text: 'JMS, STOMP and AMQP 1.0 clients schedule messages with a delay, a period or a cron expression.' }),
    columns: [
      { label: 'Destination', text: (job) => job.destination },
      { label: 'Next delivery', text: (job) => date(job.next_at) },
      { label: 'Schedule', text: schedule, isWide: true },
      { label: 'Job ID', content: (job) => el('code', { class: 'excerpt', title: job.id }, job.id), isWide: true },
      { label: 'Delivered', text: (job) => count(job.fired), isNumber: true, isWide: true },
      { label: 'Size', text: (job) => bytes(job.payload_bytes), isNumber: true, isWide: true },
      { label: '', control: (job) => button('Delete', () => remove(job),
        { kind: 'quiet danger', name: `Delete ${job.id}`, needs: () => [needToSend(vhost(), job.destination)] }) },
    ],
  })
}

/** @param {string} vhost @param {string} destination empty for all */
function removeAll(vhost, destination) {
  if (!vhost) return
  ask({
    title: 'Delete scheduled messages?', action: 'Delete all', isDangerous: true, done: 'Scheduled messages deleted.',
    content: [el('p', {}, `This deletes all scheduled messages ${destination && `for ${destination} `}in the virtual `,
      `host ${vhost}, where you may publish to their destination. This cannot be undone.`)],
    requests: () => [{ method: 'DELETE', path: path`scheduled/${vhost}?permanent=true` + (destination && path`&destination=${destination}`) }],
  })
}

/** @returns {import('../routes.js').Page} */
export function scheduled() {
  /** The cursor of each page up to the current one. */
  let starts = [0]
  /** @type {number | null} */
  let next = null
  /** @param {number[]} to */
  const turn = (to) => {
    starts = to
    // A second click must not use the same cursor.
    next = null
    refreshNow()
  }
  /** The destination that the list is filtered by; what is being typed does not count yet. */
  let destination = ''
  const filter = el('input', { type: 'search', 'aria-label': 'Destination', placeholder: 'Queue name or topic://name',
    autocapitalize: 'none', spellcheck: 'false', onchange: applyFilter, oninput: () => filter.value || applyFilter() })
  const vhost = select({ 'aria-label': 'Virtual host', hidden: true, onchange: () => turn([0]) }, [])
  const rows = jobRows(() => vhost.value)
  const summary = el('span', { class: 'muted' })
  const back = el('button', { type: 'button', 'aria-label': 'Previous page',
    onclick: () => starts.length > 1 && turn(starts.slice(0, -1)) }, icon('left'))
  const on = el('button', { type: 'button', 'aria-label': 'Next page',
    onclick: () => next !== null && turn([...starts, next]) }, icon('right'))
  const steps = actions(back, on)
  const pager = el('div', { class: 'pager', hidden: true }, summary, steps)
  const noMatch = emptyState({ icon: 'search', title: 'No scheduled messages for this destination',
    text: 'Enter the full name of a queue, or topic://name.' })

  function applyFilter() {
    destination = filter.value.trim()
    turn([0])
  }

  async function refresh() {
    if (vhost.options.length === 0) {
      const all = await vhostNames()
      fill(vhost, ...all.map(({ name }) => el('option', { value: name, selected: name === '/' }, name)))
      vhost.hidden = all.length < 2
      if (all.length === 0) return rows.update([], emptyState({ icon: 'lock', title: 'You have no virtual hosts' }))
    }
    const asked = starts
    const words = new URLSearchParams({ count: String(PAGE_SIZE), from: String(asked.at(-1)),
      ...destination && { destination } })
    /** @type {Api.ScheduledPage} */
    const page = await get(`${path`scheduled/${vhost.value}`}?${words}`)
    if (asked !== starts) return
    if (page.jobs.length === 0 && starts.length > 1) return turn([0])
    next = page.next
    back.disabled = starts.length === 1
    on.disabled = next === null
    steps.hidden = back.disabled && on.disabled
    pager.hidden = page.jobs.length === 0
    setText(summary, `${counted(page.jobs.length, 'scheduled message')}${steps.hidden ? '' : ' on this page'}`)
    rows.update(page.jobs, destination ? noMatch : undefined)
  }
  const toolbar = el('div', { class: 'toolbar' }, el('div', { class: 'filter' }, icon('search'), filter), vhost)
  return { title: 'Scheduled messages', description: 'Delayed and repeating messages, oldest first.', refresh,
    actions: [button('Delete all', () => removeAll(vhost.value, destination), { kind: 'danger', icon: 'trash',
      needs: () => [need('write_exchange', { vhost: vhost.value || undefined })] })],
    content: [card({ isFlush: true }, toolbar, rows.node, pager)] }
}
