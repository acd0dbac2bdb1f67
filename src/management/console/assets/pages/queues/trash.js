// The trash: purged and deleted queues that an administrator can restore.

import { get, path } from '../../api.js'
import { el, field } from '../../dom.js'
import { ago, count, counted, duration } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { follow } from '../../ui/jobs.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'

/** @returns {import('../../routes.js').Page} */
export function trash() {
  const items = table({
    caption: 'Trash', hasHeading: false,
    key: (/** @type {Api.TrashItem} */ item) => `${item.id} ${item.messages}`,
    columns: [
      { label: 'Queue', text: (item) => item.queue,
        note: (item) => `${item.operation === 'purge' ? 'purged' : 'deleted'}${item.vhost === '/' ? '' : ` in ${item.vhost}`}` },
      { label: 'Messages', text: (item) => count(item.messages), isNumber: true },
      { label: 'User', text: (item) => item.user, isWide: true },
      { label: 'When', text: (item) => ago(item.timestamp), isWide: true },
      { label: 'Expires in', text: (item) => duration((item.expires_at - Date.now()) / 1_000), isWide: true },
      { label: '', control: (item) => actions(
        button('Restore', () => restore(item), { kind: 'quiet', name: `Restore ${item.queue}` }),
        button('Delete', () => remove(item), { kind: 'quiet', name: `Delete ${item.queue} permanently` })) },
    ],
    empty: may('administrator')
      ? emptyState({ icon: 'trash', title: 'The trash is empty',
        text: 'Durable queues appear here when they are purged or deleted through the console, the CLI or the management API.' })
      : emptyState({ icon: 'lock', title: 'The trash requires the administrator tag' }),
  })
  return { title: 'Trash', content: [items.node],
    description: 'Purged and deleted queues with their stored messages. They are deleted early if disk space is low.',
    refresh: async () => items.update(may('administrator') ? await get('trash') : []) }
}

/** @param {Api.TrashItem} item */
function restore(item) {
  const to = el('input', { placeholder: item.queue, spellcheck: 'false', autocomplete: 'off' })
  ask({
    title: `Restore ${item.queue}?`, action: 'Restore', done: '',
    content: [
      el('p', {}, item.operation === 'delete' && 'The queue and its bindings are created again if they are missing. ',
        `${counted(item.messages, 'message')} will be added behind those that are in the queue now.`,
        item.operation === 'delete' && ' Consumers may have processed some of them before.'),
      field('Another queue', to, 'Optional. An existing queue that gets only the messages.')],
    requests: () => [{ method: 'POST', path: path`trash/${String(item.id)}/restore`,
      body: /** @satisfies {Api.RestoreFromTrash} */ (to.value ? { to: to.value } : {}) }],
    then: (/** @type {Api.TrashRestore[]} */ [{ job, left_out: skipped }]) => {
      follow(job, refreshNow, { title: 'Restore messages', done: 'Restored' })
      if (skipped.length > 0) {
        inform({ title: 'Some definitions were not restored', content: [el('ul', {}, ...skipped.map((one) =>
          el('li', {}, `${one.section} ${Object.values(one.object).join(', ')}: ${one.reason}`)))] })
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
