// Behaviour flags: new defaults that are disabled after an upgrade.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'

/**
 * Shows the parts between backticks as code.
 * @param {string} text
 */
const formatted = (text) => el('span', {}, ...text.split('`').map((part, at) => at % 2 ? el('code', {}, part) : part))

/** @param {Api.BehaviourFlag} flag */
const effect = ({ description }) => formatted(description)

/** @returns {import('../../ui/tabs.js').View} */
export function behaviours() {
  const flags = table({
    caption: 'Behaviour flags',
    description: 'New defaults that could affect existing clients. They stay disabled after an upgrade.',
    // The state is part of the key, so that the row gets a new button.
    key: (/** @type {Api.BehaviourFlag} */ flag) => `${flag.name} ${flag.enabled}`,
    columns: [
      { label: 'Flag', content: (flag) => el('b', { class: 'flag-name' }, flag.name) },
      { label: 'State', content: (flag) => flag.enabled ? status('Enabled', 'ok') : status('Disabled', 'neutral') },
      { label: 'When enabled', content: effect, isWide: true },
      { label: '', control: toggle },
    ],
    empty: emptyState({ icon: 'server', title: 'Behaviour flags are not available',
      text: 'The cluster has no leader, or its leader runs an older release.' }),
  })
  return { content: [flags.node],
    refresh: async () => flags.update(await /** @type {Promise<Api.BehaviourFlag[]>} */ (get('behaviours')).catch(() => [])) }
}

/** @param {Api.BehaviourFlag} flag */
function toggle(flag) {
  const { name, enabled, preparation } = flag
  const action = enabled ? 'Disable' : 'Enable'
  const confirm = () => ask({
    title: `${action} ${name}?`, action,
    content: [el('p', {}, el('b', {}, 'When enabled: '), effect(flag)),
      ...preparation && !enabled ? [el('p', {}, el('b', {}, 'First '), formatted(preparation))] : []],
    requests: () => [{ method: 'PUT', path: `behaviours/${name}`,
      body: /** @satisfies {Api.SetBehaviourFlag} */ ({ enabled: !enabled }) }],
    done: `${action}d ${name}.`,
  })
  return button(action, confirm, { tag: 'administrator', kind: 'quiet', name: `${action} ${name}` })
}
