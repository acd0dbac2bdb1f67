// Scheduled backups.

import { get } from '../../api.js'
import { el, field } from '../../dom.js'
import { ago, bytes, counted, date, duration } from '../../format.js'
import { button } from '../../ui/button.js'
import { card, properties } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { numberField, row, secondsField } from '../../ui/form.js'

const PATH = 'backup-schedule'

/** @returns {import('../../ui/tabs.js').View} */
export function backups() {
  /** @type {Api.BackupScheduleStatus | null} */
  let status = null
  const facts = properties()
  const stop = button('Disable', disable, { name: 'Disable scheduled backups' })
  const node = card({ title: 'Scheduled backups', description: 'The leader writes and verifies each backup, and deletes the oldest.',
    actions: [stop, button('Set schedule', () => edit(status?.schedule), { icon: 'edit' })] }, facts.node)

  async function refresh() {
    status = await /** @type {Promise<Api.BackupScheduleStatus>} */ (get(PATH)).catch(() => null)
    stop.hidden = !status?.schedule
    if (!status?.schedule) return facts.update([['Schedule', status ? 'No backups are scheduled' : 'Not available']])
    const { schedule, last, next_at: next, running, error } = status
    facts.update([
      ['Destination', schedule.destination],
      ['Schedule', `Every ${duration(schedule.interval_seconds)}, keeping ${counted(schedule.keep, 'backup')}`],
      ['Last backup', last ? `${ago(last.timestamp)}, ${bytes(last.bytes)}, by ${last.node}` : 'None'],
      last && ['Location', last.location],
      ['Next backup', running ? 'Running now' : next ? date(next) : 'Paused after a restore'],
      !!error && ['Last error', el('span', { class: 'last-error' }, error)],
    ])
  }
  return { content: [node], refresh }
}

/** @param {Api.BackupSchedule | null | undefined} current */
function edit(current) {
  const destination = el('input', { value: current?.destination, required: true, spellcheck: 'false', autocomplete: 'off',
    placeholder: '/var/backups/isthmus' })
  const interval = secondsField('Interval', { value: current?.interval_seconds ?? 86_400, min: 1, hint: 'Counted from midnight UTC.' })
  const keep = numberField('Backups to keep', { value: current?.keep ?? 7, min: 1, max: 10_000, hint: 'Older ones are deleted.' })
  ask({
    title: 'Schedule backups', action: 'Save', done: 'Backups scheduled.',
    content: [field('Destination', destination, 'A directory that exists on every node, or s3://BUCKET/PREFIX.'), row(interval.node, keep.node)],
    requests: () => [{ method: 'PUT', path: PATH, stored: current, unwrap: (status) => status.schedule, body: /** @satisfies {Api.BackupSchedule} */ ({
      destination: destination.value.trim(), interval_seconds: interval.value() ?? 86_400, keep: keep.value() ?? 7 }) }],
  })
}

const disable = () => ask({
  title: 'Disable scheduled backups?', action: 'Disable', isDangerous: true, done: 'Scheduled backups disabled.',
  content: [el('p', {}, 'Existing backups are kept.')],
  requests: () => [{ method: 'DELETE', path: PATH }],
})
