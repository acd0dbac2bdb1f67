// Prepared two-phase (XA) transactions, which an administrator can complete.

import { path } from '../api.js'
import { el } from '../dom.js'
import { ago, count, counted } from '../format.js'
import { status } from '../ui/badge.js'
import { actions, button } from '../ui/button.js'
import { emptyState } from '../ui/card.js'
import { ask } from '../ui/dialog.js'
import { serverList } from '../ui/list.js'

/** @param {Api.XaTransaction} transaction */
const statusOf = ({ state }) => state === 'prepared' ? status('Prepared', 'warning')
  : status(state === 'committed' ? 'Committed' : 'Rolled back', 'neutral')

/** @returns {import('../routes.js').Page} */
export function transactions() {
  const { content, refresh } = serverList({
    // The oldest come first: those are the abandoned ones.
    path: () => 'transactions', what: 'transactions', sort: 'prepared_at', placeholder: 'Filter by XID or user',
    key: (/** @type {Api.XaTransaction} */ t) => JSON.stringify([t.vhost, t.user, t.xid, t.state]),
    columns: [
      { label: 'XID', content: (t) => el('code', { class: 'condition' }, t.xid), sort: 'xid' },
      { label: 'Status', content: statusOf },
      { label: 'User', text: (t) => t.user, sort: 'user', isWide: true },
      { label: 'Virtual host', text: (t) => t.vhost, isWide: true },
      { label: 'Prepared', text: (t) => ago(t.prepared_at), sort: 'prepared_at', isWide: true },
      { label: 'Messages', isWide: true, text: (t) => [
        ...t.consumed.map((from) => `${count(from.messages)} from ${from.queue}`),
        ...t.published.map((to) => `${count(to.messages)} to ${to.routing_key}`)].join(', ') || '–' },
      { label: '', control: outcomes },
    ],
    empty: emptyState({ icon: 'transaction', title: 'No prepared transactions',
      text: 'An XA transaction appears here while it waits for its coordinator to commit it or roll it back.' }),
  })
  return { title: 'Transactions', content, refresh,
    description: 'Prepared XA transactions. Complete one here only if its coordinator will not return.' }
}

/** @param {Api.XaTransaction} t */
function outcomes(t) {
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
  const advice = 'Choose the same outcome as its other participants.'
  return actions(
    offer('Commit', `${published} will be delivered, and ${consumed} deleted. ${advice}`,
      'Transaction committed.', 'commit'),
    offer('Roll back', `${published} will be deleted, and ${consumed} redelivered. ${advice}`,
      'Transaction rolled back.', 'rollback'))
}
