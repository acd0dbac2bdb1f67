// The trash: what was purged, deleted or cut off, and can be restored.

import { get, path } from '../../api.js'
import { el, field } from '../../dom.js'
import { ago, count, counted, duration } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { follow } from '../../ui/jobs.js'
import { localList } from '../../ui/list.js'
import { announce } from '../../ui/toast.js'
import { may } from '../../user.js'

/** @type {Record<Api.TrashKind, string>} */
const NOUNS = { queue: 'queue', stream: 'stream', super_stream: 'super stream', data_stream: 'data stream', exchange: 'exchange',
  bridge: 'bridge', session: 'session', topic: 'topic', subscription: 'subscription', delivery_stream: 'delivery stream',
  vhost: 'virtual host' }

/** @type {Record<Api.TrashOperation, string>} */
const OPERATIONS = { purge: 'purged', delete: 'deleted', limit: 'cut off by a limit' }

/** @returns {import('../../routes.js').Page} */
export function trash() {
  const items = localList({
    what: 'items', sort: 'timestamp', isReverse: true,
    load: () => may('policymaker') ? /** @type {Promise<Api.TrashItem[]>} */ (get('trash')) : [],
    key: (/** @type {Api.TrashItem} */ item) => `${item.id} ${item.messages}`,
    columns: [
      { label: 'Name', text: (item) => item.queue,
        note: (item) => `${NOUNS[item.kind]}, ${OPERATIONS[item.operation]}${
          item.vhost === '/' || item.kind === 'vhost' ? '' : ` in ${item.vhost}`}` },
      { label: 'Messages', text: (item) => count(item.messages), isNumber: true },
      { label: 'User', text: (item) => item.user, isWide: true },
      { label: 'When', text: (item) => ago(item.timestamp), isWide: true },
      { label: 'Expires in', isWide: true,
        text: (item) => item.expires_at === null ? 'never' : duration((item.expires_at - Date.now()) / 1_000) },
      { label: '', control: (item) => actions(
        button('Restore', () => restore(item), { kind: 'quiet', name: `Restore ${item.queue}` }),
        button('Delete', () => remove(item), { kind: 'quiet', name: `Delete ${item.queue} permanently` })) },
    ],
    empty: may('policymaker')
      ? emptyState({ icon: 'trash', title: 'The trash is empty',
        text: 'Messages appear here when they are purged, deleted or cut off through the console, the CLI or the management API.' })
      : emptyState({ icon: 'lock', title: 'The trash requires the policymaker tag' }),
  })
  return { title: 'Trash', content: [items.node],
    description: 'The messages of what was purged, deleted or cut off by a limit. They are deleted early if disk space is low.',
    refresh: items.refresh }
}

/** @param {Api.TrashItem} item */
function restore(item) {
  const [isStream, isDeleted] = [item.kind === 'stream', item.operation === 'delete']
  const needsName = isStream && !isDeleted
  const to = el('input', { placeholder: needsName ? '' : item.queue, required: needsName, spellcheck: 'false', autocomplete: 'off' })
  const messages = counted(item.messages, 'message')
  ask({
    title: `Restore ${item.queue}?`, action: 'Restore', done: '',
    content: item.kind === 'queue' ? [
      el('p', {}, isDeleted && 'The queue and its bindings are created again if they are missing. ',
        `${messages} will be added behind those that are in the queue now.`,
        isDeleted && ' Consumers may have processed some of them before.',
        item.operation === 'limit' && ' Raise its limit first.'),
      field('Another queue', to, 'Optional. An existing queue that gets only the messages.'),
    ] : [
      el('p', {}, needsName ? `A new stream gets the ${messages} that the stream had before the change.`
        : `The ${NOUNS[item.kind]} is created again with ${messages}.`),
      isStream && field('New name', to, needsName ? undefined : 'Optional. It is needed if the name is in use again.'),
    ],
    requests: () => [{ method: 'POST', path: path`trash/${String(item.id)}/restore`,
      body: /** @satisfies {Api.RestoreFromTrash} */ (to.value ? { to: to.value } : {}) }],
    then: (/** @type {Api.TrashRestore[]} */ [{ job, messages: restored, left_out: skipped }]) => {
      if (job) {
        follow(job, refreshNow, { title: 'Restore messages', done: 'Restored' })
      } else {
        announce(`Restored ${counted(restored, 'message')}.`)
        refreshNow()
      }
      if (skipped.length > 0) {
        inform({ title: 'Some of it was not restored', content: [el('ul', {}, ...skipped.map((one) =>
          el('li', {}, `${one.section} ${Object.values(one.object).join(', ')}: ${one.reason}; ${one.action}`)))] })
      }
    },
  })
}

/** @param {Api.TrashItem} item */
const remove = (item) => ask({
  title: `Delete ${item.queue} permanently?`, action: 'Delete', isDangerous: true, done: 'Deleted from the trash.',
  content: [el('p', {}, `${counted(item.messages, 'message')} cannot be restored afterwards.`)],
  requests: () => [{ method: 'DELETE', path: path`trash/${String(item.id)}` }],
})
