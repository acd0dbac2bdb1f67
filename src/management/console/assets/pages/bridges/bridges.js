// The list of bridges.

import { path } from '../../api.js'
import { link } from '../../dom.js'
import { rate } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { editBridge } from './form.js'
import { backlog, endCell, oldest, stateOf } from './status.js'

/** @returns {import('../../routes.js').Page} */
export function bridges() {
  const create = () => button('Create bridge', () => editBridge(), { tag: 'policymaker', kind: 'primary', icon: 'plus',
    needs: [need('manage_vhost')] })
  const list = serverList({
    what: 'bridges', sort: 'name', hasVhosts: true, placeholder: 'Filter by name or endpoint',
    path: (vhost) => vhost ? path`bridges/${vhost}` : 'bridges',
    key: (/** @type {Api.BridgeStatus} */ bridge) => JSON.stringify([bridge.vhost, bridge.name]),
    kinds: [
      { name: 'running', label: 'Running', query: 'without=failing,paused' },
      { name: 'failing', label: 'Failing', query: 'having=failing' },
      { name: 'paused', label: 'Paused', query: 'having=paused' },
    ],
    columns: [
      { label: 'Name', sort: 'name', text: (b) => b.name, href: (b) => link('bridges', b.vhost, b.name),
        note: (b) => b.vhost === '/' ? '' : b.vhost },
      { label: 'State', sort: 'state', content: (b) => stateOf(b).badge },
      { label: 'Source', sort: 'from', content: (b) => endCell(b, 'src'), isWide: true },
      { label: 'Destination', sort: 'to', content: (b) => endCell(b, 'dest'), isWide: true },
      { label: 'Backlog', sort: 'backlog', text: backlog, isNumber: true },
      { label: 'Oldest', sort: 'oldest_seconds', text: oldest, isNumber: true, isWide: true },
      { label: 'Rate', sort: 'rate', text: (b) => `${rate(b.rate)}/s`, isNumber: true, isWide: true },
    ],
    empty: emptyState({
      icon: 'bridge', title: 'No bridges yet', actions: [create()],
      text: 'A bridge removes a message from its source only after the destination has confirmed it, ' +
        'and continues after a failover.',
    }),
  })
  return {
    title: 'Bridges', description: 'Forward messages between this broker, other brokers, SQS, SNS, Kinesis, Lambda and HTTP APIs.',
    actions: [create()], content: list.content, refresh: list.refresh,
  }
}
