// Everything that reads a data stream, with its lag over all shards.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { ago, count, duration } from '../../format.js'
import { need } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { serverList } from '../../ui/list.js'
import { dataStreamPath } from './model.js'

/** @type {Record<string, string>} */
const TYPES = {
  fan_out: 'Enhanced fan-out', polling: 'User polling with GetRecords', delivery_stream: 'Delivery stream',
  stored_offset: 'Stored offset', connected: 'Connected consumer',
}

/** @param {() => Api.DataStreamDetails} latest */
export function consumersTab(latest) {
  const { vhost } = latest()
  return serverList({
    path: () => `${dataStreamPath(latest())}/consumers`, what: 'consumers', sort: 'name',
    key: (/** @type {Api.DataStreamConsumer} */ { type, name }) => `${type} ${name}`,
    columns: [
      { label: 'Name', text: (c) => c.name || 'Unnamed', note: (c) => TYPES[c.type] ?? c.type, sort: 'name',
        href: (c) => c.type === 'delivery_stream' ? link('delivery-streams', vhost, c.name) : null },
      { label: 'Last read', text: (c) => c.last_read_at === null ? '–' : ago(c.last_read_at), isWide: true, sort: 'last_read_at' },
      { label: 'Shards', text: (c) => count(c.shards), isNumber: true, isWide: true, sort: 'shards' },
      { label: 'Time behind', text: (c) => c.behind_ms === null ? '–' : duration(c.behind_ms / 1_000), isNumber: true,
        isWide: true, sort: 'behind_ms' },
      { label: 'Lag', text: (c) => c.lag === null ? '–' : count(c.lag), isNumber: true, sort: 'lag' },
      { label: '', control: ({ type, name }) => actions(type === 'fan_out' &&
        button('Deregister', () => deregister(latest(), name), { kind: 'quiet danger', name: `Deregister ${name}`,
          needs: [{ any: [need('configure_exchange', latest()), need('read_queue', { vhost: latest().vhost })] }] })) },
    ],
    empty: emptyState({ icon: 'connection', title: 'No consumers',
      text: 'Kinesis clients, delivery streams and the consumers of other protocols appear here, with their lag.' }),
  })
}

/** @param {Api.DataStreamDetails} stream @param {string} name */
function deregister(stream, name) {
  ask({
    title: `Deregister ${name}?`, action: 'Deregister', isDangerous: true, done: 'Consumer deregistered.',
    content: [el('p', {}, 'Its subscriptions end, and its ARN becomes invalid. No records are deleted.')],
    requests: () => [{ method: 'DELETE', path: `${dataStreamPath(stream)}/consumers/${path`${name}`}` }],
  })
}
