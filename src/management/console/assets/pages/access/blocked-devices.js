// Devices whose certificates are refused. Each block is a global parameter.

import { get, path } from '../../api.js'
import { el, field } from '../../dom.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { localList } from '../../ui/list.js'

const PREFIX = 'blocked-device:'

/** The version that all releases before 0.4.0 report. They store a block, but ignore it. */
const VERSION_WITHOUT_BLOCKS = '0.1.0'

/** @returns {import('../../ui/tabs.js').View} */
export function blockedDevices() {
  return localList({
    what: 'blocked devices', sort: 'name', load, key: (/** @type {{ name: string }} */ { name }) => name,
    actions: [button('Block device', block, { icon: 'shield' })],
    empty: emptyState({ icon: 'shield', title: 'No blocked devices',
      text: 'Block a lost device by the name in its client certificate.' }),
    columns: [
      { label: 'Name', sort: 'name', text: ({ name }) => name },
      { label: '', control: ({ name }) => actions(
        button('Unblock', () => unblock(name), { kind: 'quiet', name: `Unblock ${name}` })) },
    ],
  })
}

async function load() {
  /** @type {Api.GlobalParameter[]} */
  const all = await get('global-parameters')
  return all.filter(({ name }) => name.startsWith(PREFIX)).map(({ name }) => ({ name: name.slice(PREFIX.length) }))
}

async function block() {
  const overview = await /** @type {Promise<Api.Overview>} */ (get('overview')).catch(() => null)
  if (overview?.product_version === VERSION_WITHOUT_BLOCKS) {
    inform({ title: 'Devices cannot be blocked yet',
      content: [el('p', {}, 'The leader runs an earlier release. Upgrade all nodes first.')] })
    return
  }
  const name = el('input', { required: true, pattern: '.*\\S.*', autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })
  ask({
    title: 'Block device', action: 'Block', done: 'Device blocked.',
    content: [field('Name', name, 'The name in its certificate. Its connections are closed, and its session is kept.')],
    requests: () => [{ method: 'PUT', path: path`global-parameters/${PREFIX + name.value.trim()}`, body: { value: true } }],
  })
}

/** @param {string} name */
function unblock(name) {
  ask({
    title: `Unblock ${name}?`, action: 'Unblock', done: 'Device unblocked.',
    content: [el('p', {}, 'The device can log in again, and gets its queued messages.')],
    requests: () => [{ method: 'DELETE', path: path`global-parameters/${PREFIX + name}` }],
  })
}
