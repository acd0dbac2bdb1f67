// Log levels and the support bundle.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { date } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may } from '../../user.js'
import { download } from '../queues/body.js'

const tag = 'administrator'

/** @returns {import('../../ui/tabs.js').View} */
export function diagnostics() {
  /** @type {Api.NodeLogLevel[]} */
  let nodes = []
  const levels = table({
    caption: 'Log levels', description: 'A restart restores the configured level.',
    actions: [button('Change log level', () => changeLevel(nodes), { tag, icon: 'edit' })],
    key: (/** @type {Api.NodeLogLevel} */ node) => JSON.stringify(node),
    columns: [
      { label: 'Node', text: (node) => node.name },
      { label: 'Level', text: ({ log }) => log?.level ?? 'Unknown',
        note: ({ log, error }) => error ?? (log?.expires_at ? `Until ${date(log.expires_at)}` : '') },
      { label: 'Configured', text: ({ log }) => log?.configured ?? '–', isWide: true },
      { label: '', control: ({ name, log }) => actions(log?.level !== log?.configured &&
        button('Reset', () => resetLevel(name), { tag, kind: 'quiet', name: `Reset the log level of ${name}` })) },
    ],
    empty: emptyState({ icon: 'server', title: 'Log levels are not available', text: may('monitoring')
      ? 'This node is not serving clients.' : 'They require the monitoring tag.' }),
  })
  const bundle = card({ title: 'Support bundle', description: 'Configuration, health and metrics in one file. It contains ' +
    'object names and addresses, but no secrets or messages.' },
  actions(button('Download support bundle', downloadBundle, { tag, icon: 'download' })))

  async function refresh() {
    if (may('monitoring')) nodes = await /** @type {Promise<Api.NodeLogLevel[]>} */ (get('log-level')).catch(() => [])
    levels.update(nodes)
  }
  return { content: [levels.node, bundle], refresh }
}

async function downloadBundle() {
  /** @type {Api.SupportBundle} */
  const bundle = await get('support-bundle')
  download(stringifyJson(bundle, null, 2), `isthmus-support-${Math.floor(bundle.created_at / 1000)}.json`)
}

/** @param {Api.NodeLogLevel[]} nodes */
function changeLevel(nodes) {
  const level = el('input', { value: 'debug', required: true, autocapitalize: 'none', spellcheck: 'false', class: 'code' })
  const node = select({}, [['', 'All nodes'], ...nodes.map(({ name }) => name)])
  const duration = select({}, [['600', '10 minutes'], ['3600', '1 hour'], ['86400', '1 day'], ['', 'Until a reset or restart']])
  ask({
    title: 'Change log level', action: 'Save', done: 'Log level changed.',
    content: [field('Level', level, 'off, error, warn, info, debug or trace, optionally with modules: info,isthmus_broker=debug'),
      field('Node', node), field('Duration', duration)],
    requests: () => [{ method: 'PUT', path: node.value ? path`log-level?node=${node.value}` : 'log-level',
      body: /** @satisfies {Api.SetLogLevel} */ ({ level: level.value, duration_seconds: Number(duration.value) || null }) }],
  })
}

/** @param {string} name */
function resetLevel(name) {
  ask({
    title: `Reset the log level of ${name}?`, action: 'Reset', done: 'Log level reset.',
    content: [el('p', {}, 'The node uses its configured level again.')],
    requests: () => [{ method: 'DELETE', path: path`log-level?node=${name}` }],
  })
}
