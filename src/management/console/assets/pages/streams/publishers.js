// The Publishers tab of a stream: those that are connected, and the ids that deduplication remembers.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { count } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { serverList } from '../../ui/list.js'
import { streamPath } from './model.js'

/** @typedef {import('./model.js').Context} Context */

/** @param {Context} context @returns {import('../../ui/tabs.js').View} */
export function publishersTab(context) {
  const connected = serverList({
    path: () => path`stream/publishers/${context.vhost}/${context.name}`, what: 'connected publishers', sort: 'reference',
    title: 'Connected publishers', description: 'Clients of the stream protocol. Others are in the flow map.',
    key: (/** @type {Api.StreamPublisher} */ p) => JSON.stringify([p.connection_details.name, p.publisher_id]),
    columns: [
      { label: 'Client', text: ({ connection_details: of }) => `${of.peer_host}:${of.peer_port}`,
        note: (p) => p.connection_details.user ?? '', href: (p) => link('connections', p.connection_details.name) },
      { label: 'Name', text: (p) => p.reference || '–', sort: 'reference' },
      { label: 'Published', text: (p) => count(p.published), isNumber: true, sort: 'published' },
      { label: 'Confirmed', text: (p) => count(p.confirmed), isNumber: true, isWide: true, sort: 'confirmed' },
      { label: 'Errors', text: (p) => count(p.errored), isNumber: true, isWide: true, sort: 'errored' },
    ],
    empty: emptyState({ title: 'No connected publishers' }),
  })
  const named = serverList({
    path: () => `${streamPath(context)}/publishers`, what: 'named publishers', sort: 'name', prefix: 'named-',
    title: 'Deduplication', description: 'A named publisher’s message is dropped unless its ID is above the highest so far.',
    key: (/** @type {Api.NamedPublisher} */ { name }) => name,
    columns: [
      { label: 'Publisher', text: (p) => p.name, sort: 'name' },
      { label: 'Highest ID', text: (p) => count(p.publishing_id), isNumber: true, sort: 'publishing_id' },
      { label: '', control: ({ name }) => button('Forget', () => forget(context, name),
        { kind: 'quiet danger', name: `Forget ${name}`, needs: [need('configure_queue', context)] }) },
    ],
    empty: emptyState({ title: 'No named publishers' }),
  })
  return { content: [connected.node, named.node], refresh: async () => { await Promise.all([connected.refresh(), named.refresh()]) } }
}

/** @param {Context} context @param {string} name */
function forget(context, name) {
  ask({
    title: `Forget the publisher ${name}?`, action: 'Forget', isDangerous: true, done: 'Publisher forgotten.',
    content: [el('p', {}, 'It can then start again at any publishing ID. Messages that it sends again will be stored twice.')],
    requests: () => [{ method: 'DELETE', path: `${streamPath(context)}/publishers/${path`${name}`}` }],
  })
}
