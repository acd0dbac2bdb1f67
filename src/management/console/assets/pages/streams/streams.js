// The lists of streams and super streams.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { bytes, count, rate } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { dataStreamList } from '../kinesis/data-streams.js'
import { createStream } from './dialogs.js'
import { retentionOf } from './model.js'

/** @param {{ vhost: string, name: string }} stream */
const keyOf = ({ vhost, name }) => JSON.stringify([vhost, name])

/** @param {{ vhost: string }} stream */
const placeOf = ({ vhost }) => vhost === '/' ? '' : `in ${vhost}`

/** @returns {import('../../routes.js').Page} */
export function streams() {
  const view = tabs([
    { name: 'streams', label: 'Streams', open: () => explained(streamList()) },
    { name: 'super', label: 'Super streams', open: () => explained(superStreamList()) },
  ])
  return { title: 'Streams', description: 'A stream keeps its messages when they are read, so consumers can replay them.',
    actions: [button('Create stream', createStream, { kind: 'primary', icon: 'plus', needs: [need('configure_queue')] })],
    content: [view.node], refresh: view.refresh }
}

function streamList() {
  return serverList({
    path: (vhost) => vhost ? path`streams/${vhost}` : 'streams', hasVhosts: true, what: 'streams', sort: 'name',
    key: (/** @type {Api.Stream} */ stream) => keyOf(stream),
    columns: [
      { label: 'Name', text: (s) => s.name, href: (s) => link('streams', s.vhost, s.name), sort: 'name',
        note: (s) => [placeOf(s), s.super_stream && `${s.closed ? 'closed shard' : 'partition'} of ${s.super_stream}`,
          s.policy && `policy ${s.policy}`].filter(Boolean).join(' · ') },
      { label: 'Retention', text: retentionOf, isWide: true },
      { label: 'Messages', text: (s) => count(s.messages), isNumber: true, sort: 'messages' },
      { label: 'Size', text: (s) => bytes(s.bytes), isNumber: true, isWide: true, sort: 'bytes' },
      { label: 'In/s', text: (s) => rate(s.publish_rate), isNumber: true, isWide: true, sort: 'publish_rate' },
      { label: 'Out/s', text: (s) => rate(s.deliver_rate), isNumber: true, isWide: true, sort: 'deliver_rate' },
      { label: 'Consumers', text: (s) => count(s.consumers), isNumber: true, isWide: true, sort: 'consumers' },
      { label: 'Max lag', text: (s) => typeof s.max_lag === 'number' ? count(s.max_lag) : '–', isNumber: true, sort: 'max_lag' },
    ],
    empty: emptyState({ icon: 'stream', title: 'No streams yet',
      text: 'Create one here, or declare a queue with x-queue-type set to stream.' }),
  })
}

function superStreamList() {
  return dataStreamList('Partitions', emptyState({ icon: 'shards', title: 'No super streams',
    text: 'A super stream spreads its messages over several streams, so that consumers can work in parallel.' }))
}
