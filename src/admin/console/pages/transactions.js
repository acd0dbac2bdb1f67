// Prepared two-phase (XA) transactions, which an administrator can complete.

import { get, path } from '../api.js'
import { el, setText } from '../dom.js'
import { counted, date } from '../format.js'
import { button } from '../ui/button.js'
import { ask } from '../ui/dialog.js'
import { table } from '../ui/table.js'

/**
 * @typedef {object} Transaction
 * @property {string} vhost
 * @property {string} user
 * @property {string} xid
 * @property {'prepared' | 'committed' | 'rolled back'} state
 * @property {number} prepared_at
 * @property {number} messages_published
 * @property {number} messages_consumed
 * @property {{ routing_key: string, messages: number }[]} published
 * @property {{ queue: string, messages: number }[]} consumed
 */

/** The oldest are shown: those are the abandoned ones. */
const ROWS_MAX = 200

/** @returns {import('../routes.js').Page} */
export function transactions() {
  const verdict = el('p', { class: 'verdict' })
  const rows = table({
    caption: 'Two-phase transactions',
    key: (/** @type {Transaction} */ t) => JSON.stringify([t.vhost, t.user, t.xid, t.state]),
    columns: [
      { label: 'Xid', text: (t) => t.xid },
      { label: 'Virtual host', text: (t) => t.vhost, isWide: true },
      { label: 'User', text: (t) => t.user, isWide: true },
      { label: 'Transaction is', text: (t) => t.state },
      { label: 'Prepared', text: (t) => date(t.prepared_at), isWide: true },
      { label: 'Messages', isWide: true, text: (t) => [
        ...t.consumed.map((from) => `${from.messages} from ${from.queue}`),
        ...t.published.map((to) => `${to.messages} to ${to.routing_key}`)].join(', ') },
      { label: '', control: actions },
    ],
  })

  async function refresh() {
    /** @type {Transaction[]} */
    const all = await get('transactions')
    const prepared = all.filter((t) => t.state === 'prepared').length
    setText(verdict, prepared === 0 ? 'No XA transaction waits for its coordinator.'
      : `${counted(prepared, 'prepared XA transaction')}. Complete one here only if its coordinator will not return.`)
    rows.update(all.toSorted((a, b) => a.prepared_at - b.prepared_at).slice(0, ROWS_MAX))
  }
  return { title: 'Transactions', content: [verdict, rows.node], refresh }
}

/** @param {Transaction} t */
function actions(t) {
  const own = path`transactions/${t.vhost}/${t.user}/${t.xid}`
  /** @param {string} action @param {string} effect @param {string} done @param {string} [step] */
  const offer = (action, effect, done, step) => button(action, () => ask({
    title: `${action} this transaction?`, action, isDangerous: true, done,
    content: [el('p', {}, effect)],
    requests: () => [step ? { method: 'POST', path: `${own}/${step}` } : { method: 'DELETE', path: own }],
  }), { kind: 'quiet', name: `${action} transaction ${t.xid}`, tag: 'administrator' })
  if (t.state !== 'prepared') {
    return offer('Forget', `Its coordinator will not learn that it was ${t.state}.`, 'Transaction forgotten.')
  }
  const published = counted(t.messages_published, 'published message')
  const consumed = counted(t.messages_consumed, 'consumed message')
  const advice = 'Choose the outcome that its other participants had.'
  return el('span', {},
    offer('Commit', `${published} will be delivered, and ${consumed} deleted. ${advice}`,
      'Transaction committed.', 'commit'),
    offer('Roll back', `${published} will be deleted, and ${consumed} delivered again. ${advice}`,
      'Transaction rolled back.', 'rollback'))
}
