// The list of data streams, which is also the list of super streams.

import { path } from '../../api.js'
import { bytes, count, rate } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { createDataStream } from './dialogs.js'
import { dataStreamLink, retentionOf } from './model.js'

/** @returns {import('../../routes.js').Page} */
export function dataStreams() {
  const create = () => button('Create data stream', createDataStream, { kind: 'primary', icon: 'plus',
    needs: [need('configure_exchange')] })
  const empty = emptyState({ icon: 'shards', title: 'No data streams yet', actions: [create()],
    text: 'Create one here, with an AWS SDK, or as a super stream with a RabbitMQ client.' })
  return { title: 'Kinesis data streams', actions: [create()], ...explained(dataStreamList('Shards', empty)),
    description: 'A data stream is a super stream: clients of every protocol share its shards.' }
}

/** @param {'Shards' | 'Partitions'} parts @param {HTMLElement} empty */
export function dataStreamList(parts, empty) {
  return serverList({
    path: (vhost) => vhost ? path`data-streams/${vhost}` : 'data-streams', hasVhosts: true, sort: 'name', empty,
    what: parts === 'Shards' ? 'data streams' : 'super streams',
    key: (/** @type {Api.DataStreamSummary} */ { vhost, name }) => JSON.stringify([vhost, name]),
    columns: [
      { label: 'Name', text: (s) => s.name, href: (s) => dataStreamLink(s.vhost, s.name), sort: 'name',
        note: ({ vhost }) => vhost === '/' ? '' : `in ${vhost}` },
      { label: 'Retention', text: retentionOf, isWide: true, sort: 'retention_seconds' },
      { label: parts, text: (s) => count(s.open_shards), isNumber: true, sort: 'open_shards' },
      { label: 'Records', text: (s) => count(s.messages), isNumber: true, isWide: true, sort: 'messages' },
      { label: 'Size', text: (s) => bytes(s.bytes), isNumber: true, isWide: true, sort: 'bytes' },
      { label: 'In/s', text: (s) => rate(s.publish_rate), isNumber: true, isWide: true, sort: 'publish_rate' },
      { label: 'Out/s', text: (s) => rate(s.deliver_rate), isNumber: true, isWide: true, sort: 'deliver_rate' },
      { label: 'Consumers', text: (s) => count(s.consumers), isNumber: true, isWide: true, sort: 'consumers' },
      { label: 'Max lag', text: (s) => typeof s.max_lag === 'number' ? count(s.max_lag) : '–', isNumber: true, sort: 'max_lag' },
    ],
  })
}
