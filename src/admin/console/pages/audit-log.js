// Who changed what; deleted definitions can be brought back. And who failed to log in.

import { get, path } from '../api.js'
import { el, setText } from '../dom.js'
import { count, counted, date } from '../format.js'
import { button } from '../ui/button.js'
import { ask } from '../ui/dialog.js'
import { table } from '../ui/table.js'
import { may } from '../user.js'

/** @typedef {{ action: 'created' | 'changed' | 'deleted', kind: string, vhost: string, name: string }} Change */

/**
 * @typedef {object} Activity
 * @property {number} id
 * @property {number} timestamp
 * @property {string} user
 * @property {string} address
 * @property {string} protocol
 * @property {Change[]} changes the first of them
 * @property {number} changes_count
 * @property {boolean} can_undo
 */

const NAMED_MAX = 3

/** @param {Change} change */
const named = ({ action, kind, name }) => `${action} ${kind.replaceAll('_', ' ')} ${name}`

/** @param {Activity} activity */
function summary({ changes, changes_count: all }) {
  const shown = changes.slice(0, NAMED_MAX)
  const more = all - shown.length
  return `${shown.map(named).join(', ')}${more ? `, and ${counted(more, 'more change')}` : ''}`
}

/** @returns {import('../routes.js').Page} */
export function activity() {
  if (!may('administrator')) {
    return { title: 'Activity', content: [el('p', { class: 'muted' },
      'Who changed what is shown to administrators.')] }
  }
  const verdict = el('p', { class: 'verdict' })
  const rows = table({
    caption: 'Changes', hasHeading: false,
    key: (/** @type {Activity} */ one) => `${one.id} ${one.changes_count} ${one.can_undo}`,
    columns: [
      { label: 'When', text: (a) => date(a.timestamp) },
      { label: 'What', text: summary },
      { label: 'Who', text: (a) => a.user || 'the broker' },
      { label: 'From', text: (a) => `${a.address}, ${a.protocol}`, isWide: true },
      { label: '', control: (a) => a.can_undo
        ? button('Bring back', () => undo(a), { kind: 'quiet', name: `Bring back: ${summary(a)}` })
        : el('span') },
    ],
  })
  const failed = table({
    caption: 'Failed logins by address', empty: 'No login has failed.',
    key: (/** @type {Attempts} */ a) => `${a.remote_address} ${a.username} ${a.protocol}`,
    columns: [
      { label: 'Address', text: (a) => a.remote_address },
      { label: 'User', text: (a) => a.username },
      { label: 'Protocol', text: (a) => a.protocol, isWide: true },
      { label: 'Succeeded', text: (a) => count(a.auth_attempts_succeeded), isNumber: true, isWide: true },
      { label: 'Failed', text: (a) => count(a.auth_attempts_failed), isNumber: true },
    ],
  })

  async function refresh() {
    /** @type {Activity[]} */
    const all = await get('activity')
    setText(verdict, all.length ? `The last ${counted(all.length, 'change')}. Older ones are in the log.`
      : 'No changes since the broker started. Older ones are in the log.')
    rows.update(all)
    rows.node.hidden = all.length === 0
    const node = await nodeName()
    /** @type {Attempts[]} */
    const attempts = node === null ? [] : await get(`${path`auth/attempts/${node}`}/source`)
    failed.update(attempts.sort((a, b) => b.auth_attempts_failed - a.auth_attempts_failed).slice(0, 100))
  }
  return { title: 'Activity', refresh, content: [verdict, rows.node, failed.node] }
}

/**
 * @typedef {object} Attempts
 * @property {string} remote_address
 * @property {string} username
 * @property {string} protocol
 * @property {number} auth_attempts_succeeded
 * @property {number} auth_attempts_failed
 */

/** @type {string | null} */
let node = null

/** The name under which the API knows the node that leads. */
async function nodeName() {
  node ??= (await get('overview')).node ?? null
  return node
}

/** @param {Activity} activity */
function undo(activity) {
  ask({
    title: 'Bring back what was deleted?', action: 'Bring back', done: 'It is there again.',
    content: [el('ul', {}, ...activity.changes.map(({ kind, name, vhost }) => el('li', {},
      `${kind.replaceAll('_', ' ')} ${name}`, vhost && el('small', {}, ` in ${vhost}`)))),
    el('p', {}, 'Definitions and bindings come back as they were. Messages do not.')],
    requests: () => [{ method: 'POST', path: `activity/${activity.id}/undo` }],
    check: ([answer]) => answer?.left_out?.length
      ? `${counted(answer.left_out.length, 'entry', 'entries')} could not be brought back: ${
        answer.left_out[0].reason}` : null,
  })
}

