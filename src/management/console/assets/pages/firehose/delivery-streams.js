// The lists of delivery streams and of table schemas.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { count, rate } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { dataStreamLink } from '../kinesis/model.js'
import { createDeliveryStream } from './form.js'
import { deliveryState, destinationName, oldestOf } from './model.js'
import { schemaList } from './schemas.js'

const create = () => button('Create delivery stream', createDeliveryStream, { kind: 'primary', icon: 'plus',
  needs: [need('configure_queue')] })

/** @returns {import('../../routes.js').Page} */
export function deliveryStreams() {
  const view = tabs([
    { name: 'streams', label: 'Delivery streams', open: () => explained(streamList()) },
    { name: 'schemas', label: 'Table schemas', open: () => explained(schemaList()) },
  ])
  return { title: 'Firehose', actions: [create()], content: [view.node], refresh: view.refresh,
    description: 'Delivery streams load records into S3, HTTP endpoints, search engines and databases.' }
}

function streamList() {
  return serverList({
    path: (vhost) => vhost ? path`delivery-streams/${vhost}` : 'delivery-streams', hasVhosts: true,
    what: 'delivery streams', sort: 'name', kinds: [{ name: 'failing', label: 'Failing', query: 'having=failing_since' }],
    key: (/** @type {Api.DeliveryStreamStatus} */ { vhost, name }) => JSON.stringify([vhost, name]),
    columns: [
      { label: 'Name', text: (s) => s.name, href: (s) => link('delivery-streams', s.vhost, s.name), sort: 'name',
        note: ({ vhost }) => vhost === '/' ? '' : `in ${vhost}` },
      { label: 'State', content: (s) => deliveryState(s.state).badge, sort: 'state' },
      { label: 'Source', text: (s) => s.source ?? 'Direct PUT', href: (s) => s.source && dataStreamLink(s.vhost, s.source),
        isWide: true, sort: 'source' },
      { label: 'Destination', text: (s) => destinationName(s.destination), note: (s) => s.target, isWide: true,
        sort: 'destination' },
      { label: 'In/s', text: (s) => rate(s.receive_rate), isNumber: true, isWide: true, sort: 'receive_rate' },
      { label: 'Lag', text: (s) => count(s.lag), isNumber: true, sort: 'lag' },
      { label: 'Oldest', text: oldestOf, isNumber: true, isWide: true, sort: 'oldest_seconds' },
      { label: 'Errors', text: (s) => count(s.counts.error_records), isNumber: true, isWide: true, sort: 'counts.error_records' },
    ],
    empty: emptyState({ icon: 'cloud', title: 'No delivery streams yet', actions: [create()],
      text: 'A delivery stream buffers records by size and time, and continues after a failover.' }),
  })
}
