// The Upstream sets tab, and the dialog that creates or edits a set.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { need } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { row, rowsField, section, vhostField } from '../../ui/form.js'
import { localList } from '../../ui/list.js'
import { may } from '../../user.js'
import { inVhost } from './model.js'

/** @typedef {{ upstream?: string, exchange?: string, queue?: string }} Entry other keys override the upstream's too */

/** @param {string} vhost @param {string} name */
const setPath = (vhost, name) => path`parameters/federation-upstream-set/${vhost}/${name}`

/** Earlier releases stored any JSON. @param {Api.Parameter} set @returns {Entry[]} */
const entriesOf = ({ value }) => Array.isArray(value) ? value.filter((entry) => entry?.upstream) : []

/** @param {() => Api.FederationUpstream[]} upstreams @param {'primary'} [kind] */
export const createSetButton = (upstreams, kind) =>
  button('Create upstream set', () => editSet(upstreams()), { tag: 'policymaker', kind, icon: 'plus',
    needs: [need('define_upstream_set')] })

/** @param {() => Api.FederationUpstream[]} upstreams @returns {import('../../ui/tabs.js').View} */
export function setsTab(upstreams) {
  if (!may('policymaker')) return { content: [card({}, emptyState({ icon: 'lock', title: 'Requires the policymaker tag' }))] }

  /** @param {Api.Parameter} set */
  const members = (set) => entriesOf(set).map(({ upstream, exchange, queue }) => {
    const exists = upstreams().some(({ vhost, name }) => vhost === set.vhost && name === upstream)
    const notes = [exchange && `exchange ${exchange}`, queue && `queue ${queue}`, !exists && 'does not exist'].filter(Boolean)
    return notes.length > 0 ? `${upstream} (${notes.join(', ')})` : upstream
  }).join(', ')

  return localList({
    what: 'upstream sets', sort: 'name', hasVhosts: true, placeholder: 'Filter by name or upstream',
    load: () => /** @type {Promise<Api.Parameter[]>} */ (get('parameters/federation-upstream-set')),
    key: (/** @type {Api.Parameter} */ set) => JSON.stringify([set.vhost, set.name]),
    columns: [
      { label: 'Name', sort: 'name', text: (set) => set.name, note: (set) => inVhost(set.vhost) },
      { label: 'Upstreams', text: (set) => members(set) || 'None' },
      { label: '', control: ({ name }, latest) => actions(
        button('Edit', () => editSet(upstreams(), latest()), { kind: 'quiet', name: `Edit ${name}`,
          needs: [need('change_upstream_set', latest()), need('define_upstream_set', latest())] }),
        button('Delete', () => deleteSet(latest()), { kind: 'quiet danger', name: `Delete ${name}`,
          needs: [need('change_upstream_set', latest())] })) },
    ],
    empty: emptyState({ icon: 'mesh', title: 'No upstream sets yet', actions: [createSetButton(upstreams)],
      text: 'A set lets one policy select several upstreams. The set “all” is built in, and has every upstream of its virtual host.' }),
  })
}

/** @param {Entry[]} initial @param {() => string[]} names of the upstreams to offer */
function entriesField(initial, names) {
  const rows = rowsField('upstream', initial, (/** @type {Entry} */ entry) => {
    const offered = new Set([...names(), ...entry.upstream ? [entry.upstream] : []])
    const upstream = select({ 'aria-label': 'Upstream', required: true }, [...offered], entry.upstream)
    const [exchange, queue] = /** @type {const} */ (['exchange', 'queue']).map((key) => el('input', { value: entry[key],
      'aria-label': `Upstream ${key}`, placeholder: `Upstream ${key} (optional)`, autocapitalize: 'none', spellcheck: 'false' }))
    /** @returns {Entry} */
    const read = () => ({ ...entry, upstream: upstream.value, exchange: exchange.value || undefined, queue: queue.value || undefined })
    return { inputs: [upstream, exchange, queue], read }
  })
  rows.node.classList.add('set-entries')
  return rows
}

/** @param {Api.FederationUpstream[]} upstreams @param {Api.Parameter} [stored] the set to edit */
async function editSet(upstreams, stored) {
  if (!stored && upstreams.length === 0) throw new Error('Create an upstream first.')
  const place = stored ? null : await vhostField(upstreams[0].vhost)
  const vhost = () => stored?.vhost ?? place?.value() ?? '/'
  const name = el('input', { required: true, value: stored?.name, autocapitalize: 'none', spellcheck: 'false' })
  const entries = entriesField(stored ? entriesOf(stored) : [{}],
    () => upstreams.filter((one) => one.vhost === vhost()).map((one) => one.name))
  place?.input.addEventListener('change', () => entries.reset([{}]))
  ask({
    title: stored ? `Edit upstream set ${stored.name}` : 'Create upstream set', action: stored ? 'Save' : 'Create upstream set',
    done: 'Upstream set saved.', isWide: true,
    content: [place && row(field('Name', name), place.node),
      section('Upstreams', entries.node)],
    requests: () => [{ method: 'PUT', path: setPath(vhost(), name.value), ...createOrEdit(stored),
      body: /** @satisfies {Api.SetParameter} */ ({ value: entries.value() }) }],
  })
}

/** @param {Api.Parameter} set */
function deleteSet({ vhost, name }) {
  ask({
    title: `Delete upstream set ${name}?`, action: 'Delete', isDangerous: true, done: 'Upstream set deleted.',
    content: [el('p', {}, 'The links of policies that select this set are deleted, with the messages that are buffered ',
      'for federated exchanges. The upstreams stay.')],
    requests: () => [{ method: 'DELETE', path: setPath(vhost, name) }],
  })
}
