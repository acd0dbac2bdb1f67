// The Upstreams tab.

import { path } from '../../api.js'
import { el } from '../../dom.js'
import { rate } from '../../format.js'
import { need } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { localList } from '../../ui/list.js'
import { getWithoutSecrets } from '../../ui/secrets.js'
import { inVhost, linksOf, upstreamState } from './model.js'
import { stateCell } from './state-cell.js'
import { editUpstream, upstreamPath } from './upstream-form.js'

const tag = 'policymaker'

/** @param {'primary'} [kind] */
export const createUpstreamButton = (kind) => button('Create upstream', () => editUpstream(), { tag, kind, icon: 'plus',
  needs: [need('manage_vhost')] })

/** @param {() => Api.MeshOverview} latest @returns {import('../../ui/tabs.js').View} */
export function upstreamsTab(latest) {
  return localList({
    what: 'upstreams', sort: 'name', hasVhosts: true, placeholder: 'Filter by name or URI', load: () => latest().upstreams,
    key: (/** @type {Api.FederationUpstream} */ one) => JSON.stringify([one.vhost, one.name]),
    columns: [
      { label: 'Name', sort: 'name', text: (one) => one.name, href: (one) => linksOf(one.name, one.vhost),
        note: (one) => inVhost(one.vhost) },
      { label: 'URI', isWide: true, text: (one) => one.uris.join(', ') || '–' },
      { label: 'State', sort: 'incoming.state', content: (one) => stateCell(upstreamState(one)) },
      { label: 'Runs as', sort: 'owner', isWide: true, text: (one) => one.owner ?? '–' },
      { label: 'Rate', sort: 'incoming.rate', isNumber: true, isWide: true, text: (one) => `${rate(one.incoming.rate)}/s` },
      { label: '', content: controls },
    ],
    empty: emptyState({ icon: 'server', title: 'No upstreams yet', actions: [createUpstreamButton()],
      text: 'An upstream is another broker that this one receives messages from. Members of a mesh need none.' }),
  })
}

/** @param {Api.FederationUpstream} upstream */
function controls({ vhost, name, paused }) {
  return actions(
    paused && button('Resume', () => resume(vhost, name), { tag, kind: 'quiet', name: `Resume ${name}`,
      needs: [need('change_upstream', { vhost, name })] }),
    button('Edit', async () => editUpstream(await getWithoutSecrets(upstreamPath(vhost, name)), paused),
      { tag, kind: 'quiet', name: `Edit ${name}`, needs: [need('change_upstream', { vhost, name })] }),
    button('Delete', () => remove(vhost, name), { tag, kind: 'quiet danger', name: `Delete ${name}`,
      needs: [need('change_upstream', { vhost, name })] }))
}

/** @param {string} vhost @param {string} name */
function resume(vhost, name) {
  ask({
    title: `Resume upstream ${name}?`, action: 'Resume', done: 'Upstream resumed.',
    content: [el('p', {}, 'Its links will run with your permissions. Resume it only if no other broker with this ',
      'cluster name uses it: the two would compete for the same messages.')],
    requests: () => [{ method: 'POST', path: path`federation-upstreams/${vhost}/${name}/resume` }],
  })
}

/** @param {string} vhost @param {string} name */
function remove(vhost, name) {
  ask({
    title: `Delete upstream ${name}?`, action: 'Delete', isDangerous: true, done: 'Upstream deleted.',
    content: [el('p', {}, 'Its links stop. Messages that the upstream has buffered for federated exchanges are deleted, ',
      'unless resource-cleanup-mode is “never”. Federated queues keep their messages on both brokers.')],
    requests: () => [{ method: 'DELETE', path: upstreamPath(vhost, name) }],
  })
}
