// The audit log: who changed definitions and deleted messages. Deleted definitions can be restored.

import { get } from '../api.js'
import { el, setText } from '../dom.js'
import { ago, bytes, count, counted, date, duration } from '../format.js'
import { badge } from '../ui/badge.js'
import { actions, button } from '../ui/button.js'
import { card, emptyState, notice, slot } from '../ui/card.js'
import { ask, inform } from '../ui/dialog.js'
import { serverList } from '../ui/list.js'
import { rowsOf } from '../ui/table.js'
import { may } from '../user.js'
import { describeChange } from './policies/effects.js'

const TITLE = 'Audit log'

/** @type {Record<Api.AuditChange['action'], [string, import('../ui/badge.js').Tone]>} */
const ACTIONS = { created: ['Created', 'ok'], changed: ['Changed', 'info'], deleted: ['Deleted', 'danger'],
  restarted: ['Restarted', 'info'], requested: ['Requested', 'info'] }

/** @type {Record<string, string>} those whose name in the API is not the label */
const KINDS = {
  vhost: 'Virtual host', vhost_limits: 'Virtual host limits', vhost_properties: 'Virtual host settings',
  topic: 'SNS topic', subscription: 'SNS subscription', identity_policy: 'IAM policy', role: 'IAM role',
  behaviour: 'Behaviour flag', sms_setting: 'SMS setting', sms_opt_out: 'SMS opt-out',
  data_stream: 'Kinesis data stream', kinesis_setting: 'Kinesis account settings', delivery_stream: 'Firehose delivery stream',
}

/** Parameters are named after their component. Bridges are stored as RabbitMQ's shovels. */
const COMPONENTS = [{ prefix: 'shovel: ', label: 'Bridge' }, { prefix: 'federation-upstream: ', label: 'Upstream' },
  { prefix: 'federation-upstream-set: ', label: 'Upstream set' }]

/** @param {Api.AuditChange} change */
const componentOf = ({ kind, name }) => COMPONENTS.find(({ prefix }) => kind === 'parameter' && name.startsWith(prefix))

/** @param {Api.AuditChange} change */
function kindOf(change) {
  const { kind } = change
  return componentOf(change)?.label ?? KINDS[kind] ?? kind[0].toUpperCase() + kind.slice(1).replaceAll('_', ' ')
}

/** @param {Api.AuditChange} change */
function nameOf(change) {
  const component = componentOf(change)
  if (component) return change.name.slice(component.prefix.length)
  if (change.kind === 'binding') return change.name.replace(' -> ', ' → ')
  return change.name || change.vhost || kindOf(change)
}

/** @param {Api.AuditChange} change */
function placeOf(change) {
  const messages = change.messages ? counted(change.messages, 'message') : ''
  const place = change.vhost && change.name && change.kind !== 'vhost' ? ` in ${change.vhost}` : ''
  if (change.kind === 'messages') return `${messages || 'Messages'} of a queue${place}`
  return `${kindOf(change)}${place}${messages && `, with ${messages}`}`
}

/** @param {Api.AuditChange} change */
const actionOf = ({ action, operation }) =>
  badge(operation ? operation[0].toUpperCase() + operation.slice(1) : ACTIONS[action][0], ACTIONS[action][1])

/** @param {Api.AuditChange} change */
const valuesOf = ({ values = [] }) => el('div', {}, ...values.map((value) => el('p', {}, describeChange(value))))

/** @returns {import('../routes.js').Page} */
export function auditLog() {
  if (!may('administrator')) {
    return { title: TITLE, content: [card({}, emptyState({ icon: 'lock', title: 'Administrators only',
      text: 'The audit log requires the administrator tag.' }))] }
  }
  const list = serverList({
    what: 'changes', path: () => 'activity', sort: 'id', isReverse: true,
    placeholder: 'Filter by name, user or address',
    kinds: [{ name: 'restorable', label: 'Restorable', query: 'having=can_undo' }],
    key: (/** @type {Api.AuditEntry} */ entry) => `${entry.id} ${entry.changes_count} ${entry.can_undo}`,
    columns: [
      { label: 'Time', text: (e) => date(e.timestamp), note: (e) => ago(e.timestamp), sort: 'id', isWide: true },
      { label: 'Action', content: (e) => actionOf(e.changes[0]) },
      { label: 'Resource', text: (e) => nameOf(e.changes[0]), note: (e) => placeOf(e.changes[0]) +
        (e.changes_count > 1 ? `, and ${counted(e.changes_count - 1, 'more change')}` : '') },
      { label: 'User', text: (e) => e.user || 'Broker', sort: 'user', isWide: true },
      { label: 'Source', text: (e) => e.address, note: (e) => e.protocol, sort: 'address', isWide: true },
      { label: '', control: (e) => actions(
        e.can_undo && button('Restore', () => restore(e),
          { kind: 'quiet', name: `Restore ${kindOf(e.changes[0]).toLowerCase()} ${nameOf(e.changes[0])}` }),
        button('Details', () => details(e), { kind: 'quiet', name: `Details of change ${e.id}` })) },
    ],
    empty: emptyState({ icon: 'audit', title: 'No changes yet',
      text: 'Changes of queues, exchanges, users, policies and other definitions appear here.' }),
  })
  const [description, notices] = [el('span', {}, 'Who changed definitions and deleted messages.'), slot()]

  async function refresh() {
    await list.refresh()
    /** @type {Api.AuditLogStatus} */
    const status = await get('activity/status')
    setText(description, `Who changed definitions and deleted messages. Entries are kept for ${duration(status.retention_seconds)}, ` +
      `up to ${bytes(status.bytes_max)}; ${bytes(status.bytes)} is in use.`)
    notices.update(
      status.dropped > 0 && notice('warning',
        `${counted(status.dropped, 'entry', 'entries')} could not be stored. See the broker’s log.`),
      status.evicted > 0 && notice('info',
        `The size limit has removed ${counted(status.evicted, 'entry', 'entries')}. To keep more, raise audit_log.bytes_max.`))
  }
  return { title: TITLE, description, content: [notices.node, ...list.content], refresh }
}

/** @param {Api.AuditEntry} entry */
function changesOf({ changes, changes_count: all }) {
  const rows = rowsOf({
    caption: 'Changes', key: (/** @type {Api.AuditChange} */ change) => JSON.stringify(change),
    columns: [{ label: 'Action', content: actionOf }, { label: 'Resource', text: nameOf, note: placeOf },
      ...changes.some(({ values }) => values) ? [{ label: 'Values', content: valuesOf }] : []],
  })
  rows.update(changes)
  return [rows.node, all > changes.length &&
    el('p', { class: 'muted' }, `The first ${count(changes.length)} of ${count(all)} changes.`)]
}

/** @param {Api.AuditEntry} entry */
function details(entry) {
  const { timestamp, user, address, protocol } = entry
  inform({ title: 'Change details', isWide: true, content: [
    el('p', {}, `${date(timestamp)}, by `, el('b', {}, user || 'the broker'), ` from ${address} (${protocol}).`),
    ...changesOf(entry)] })
}

/** @param {Api.AuditEntry} entry */
function restore(entry) {
  ask({
    title: 'Restore deleted definitions', action: 'Restore', done: 'Restored.',
    content: [...changesOf(entry),
      notice('info', 'Definitions and bindings are restored as they were. Messages are not restored.')],
    requests: () => [{ method: 'POST', path: `activity/${entry.id}/undo` }],
    check: (/** @type {(Api.ImportReport | null)[]} */ [answer]) => answer?.left_out?.length
      ? `${counted(answer.left_out.length, 'definition')} could not be restored: ${answer.left_out[0].reason}`
      : null,
  })
}
