// The tabs for a stream's consumers and its stored offsets.

import { path } from '../../api.js'
import { el } from '../../dom.js'
import { count, counted } from '../../format.js'
import { need } from '../../permissions.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { row } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'
import { CLIENT_COLUMNS, consumerKey, statusOf } from '../queues/consumers.js'
import { streamPath } from './model.js'
import { positionFields } from './position.js'

/** @typedef {import('./model.js').Context} Context */
/** @typedef {import('../../api.js').With<Api.Consumer, 'next_offset' | 'lag'>} Consumer */

/** @param {Context} context */
export function consumersTab({ vhost, name }) {
  return serverList({
    path: () => path`consumers/${vhost}?queue=${name}`, what: 'consumers', sort: 'consumer_tag',
    placeholder: 'Filter by name or tag', key: (/** @type {Consumer} */ c) => consumerKey(c),
    columns: [
      ...CLIENT_COLUMNS,
      { label: 'Consumer name', text: (c) => c.consumer_name ?? '–', note: (c) => c.selector ?? '', isWide: true },
      { label: 'Status', content: statusOf, isWide: true },
      { label: 'Next offset', text: (c) => c.active ? count(c.next_offset) : '–', isNumber: true, isWide: true, sort: 'next_offset' },
      { label: 'Lag', text: (c) => c.active ? count(c.lag) : '–', isNumber: true, sort: 'lag' },
    ],
    empty: emptyState({ icon: 'connection', title: 'No consumers',
      text: 'Clients that read this stream appear here, with their position and lag.' }),
  })
}

/** @param {Context} context */
export function offsetsTab(context) {
  return serverList({
    path: () => `${streamPath(context)}/offsets`, what: 'stored offsets', sort: 'name',
    key: (/** @type {Api.StoredOffset} */ { name }) => name,
    columns: [
      { label: 'Name', sort: 'name', content: ({ name, missed }) => badges(el('span', { class: 'cell' }, name),
        missed > 0 && badge(`${count(missed)} missed`, 'warning')) },
      { label: 'Next offset', text: (o) => count(o.next_offset), isNumber: true, isWide: true, sort: 'next_offset' },
      { label: 'Lag', text: (o) => count(o.lag), isNumber: true, sort: 'lag' },
      { label: '', control: ({ name }, latest) => actions(
        button('Reset', () => resetOffset(context, latest()), { kind: 'quiet', name: `Reset ${name}`,
          needs: needsToChange(context, name) }),
        button('Delete', () => deleteOffset(context, latest()), { kind: 'quiet danger', name: `Delete ${name}`,
          needs: needsToChange(context, name) })) },
    ],
    empty: emptyState({ icon: 'tag', title: 'No stored offsets',
      text: 'A consumer with a name stores its progress here, and resumes from it after a restart.' }),
  })
}

/** @param {Context} context @param {string} name */
const offsetPath = (context, name) => `${streamPath(context)}/offsets/${path`${name}`}`

/** @param {Context} context @param {Api.StoredOffset} stored */
function resetOffset(context, { name, next_offset: next, lag }) {
  const position = positionFields('Continue at', [['first', 'The oldest message'], ['next', 'The end of the stream']], 'first')
  ask({
    title: `Reset the offset of ${name}?`, action: 'Reset offset', isDangerous: true, done: 'Offset reset.',
    content: [
      el('p', {}, `It is at offset ${count(next)}, with ${counted(lag, 'message')} to read. `,
        'An earlier position delivers messages again; a later one skips them.'),
      row(...position.nodes),
      notice('info', 'Consumers whose offset the broker tracks move at once. Stream protocol clients store their own: ',
        'stop them first.')],
    requests: () => [{ method: 'PUT', path: offsetPath(context, name),
      body: /** @satisfies {Api.ResetOffset} */ ({ to: position.value() }) }],
  })
}

/** @param {Context} context @param {Api.StoredOffset} stored */
function deleteOffset(context, { name }) {
  ask({
    title: `Delete the offset of ${name}?`, action: 'Delete', isDangerous: true, done: 'Offset deleted.',
    content: [el('p', {}, 'The next consumer with this name will start as if it were new. No messages are deleted.')],
    requests: () => [{ method: 'DELETE', path: offsetPath(context, name) }],
  })
}

/** Readers must not make a delivery stream skip records. @param {import('./model.js').Context} stream @param {string} offset its name */
function needsToChange(stream, offset) {
  return [need('read_queue', stream), /^(firehose|query):/.test(offset) && need('configure_queue', stream)]
}
