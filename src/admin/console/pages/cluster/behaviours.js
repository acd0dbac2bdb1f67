// Behaviour flags: new defaults that are disabled after an upgrade.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'

/** @typedef {{ name: string, enabled: boolean, description: string }} Flag */

export function behaviours() {
  const flags = table({
    // The state is part of the key, so that the row gets a new button.
    caption: 'Behaviour flags', key: (/** @type {Flag} */ flag) => `${flag.name} ${flag.enabled}`,
    columns: [
      { label: 'Flag', text: (flag) => flag.name },
      { label: 'State', text: (flag) => flag.enabled ? 'enabled' : 'disabled' },
      { label: 'When enabled', text: (flag) => flag.description, isWide: true },
      { label: '', isFor: 'Actions', control: toggle },
    ],
  })
  flags.node.hidden = true
  return {
    node: flags.node,
    async refresh() {
      // The page must also work while the cluster has no leader.
      const all = await get('behaviours').catch(() => null)
      if (all) flags.update(all)
      flags.node.hidden = all === null
    },
  }
}

/** @param {Flag} flag */
function toggle({ name, enabled, description }) {
  const action = enabled ? 'Disable' : 'Enable'
  const confirm = () => {
    ask({
      title: `${action} ${name}?`, action,
      content: [el('p', {}, `When enabled: ${description}.`)],
      requests: () => [{ method: 'PUT', path: `behaviours/${name}`, body: { enabled: !enabled } }],
      done: `${action}d ${name}.`,
    })
  }
  return button(action, confirm, { tag: 'administrator', kind: 'quiet', name: `${action} ${name}` })
}
