// Export and import of everything that was declared.

import { get, path } from '../api.js'
import { el, field, fill, select } from '../dom.js'
import { counted } from '../format.js'
import { button } from '../ui/button.js'
import { ask } from '../ui/dialog.js'
import { table } from '../ui/table.js'

/**
 * What the broker left out of an import.
 * @typedef {object} LeftOut
 * @property {string} section
 * @property {Record<string, unknown>} object
 * @property {string | null} field
 * @property {string} reason
 * @property {string} action
 */

/** @type {[string, string, string][]} the sections of a document, and what is in them */
const SECTIONS = [['vhosts', 'virtual host', 'virtual hosts'], ['users', 'user', 'users'],
  ['permissions', 'permission', 'permissions'], ['policies', 'policy', 'policies'],
  ['exchanges', 'exchange', 'exchanges'], ['queues', 'queue', 'queues'],
  ['bindings', 'binding', 'bindings'], ['topics', 'SNS topic', 'SNS topics'],
  ['subscriptions', 'SNS subscription', 'SNS subscriptions'],
  ['platform_applications', 'platform application', 'platform applications'],
  ['platform_endpoints', 'platform endpoint', 'platform endpoints'],
  ['sms', 'set of SMS settings', 'sets of SMS settings']]

/** @returns {import('../routes.js').Page} */
export function definitions() {
  const scope = select({}, [['', 'The whole broker']])
  const error = el('p', { class: 'error', role: 'alert' })
  const file = el('input', { type: 'file', accept: '.json,application/json' })
  const result = el('section', { tabindex: '-1' })
  void get('vhosts').then((/** @type {{ name: string }[]} */ all) => scope.append(
    ...all.map(({ name }) => el('option', { value: name }, `Only the virtual host ${name}`))),
  () => {})
  const target = () => scope.value ? path`definitions/${scope.value}` : 'definitions'

  async function exportAll() {
    fill(error)
    try {
      save(await get(target()), `isthmus-definitions-${new Date().toISOString().slice(0, 10)}.json`)
    } catch (failure) {
      fill(error, failure instanceof Error ? failure.message : String(failure))
    }
  }

  async function importFile() {
    fill(error)
    fill(result)
    const chosen = file.files?.[0]
    if (!chosen) return fill(error, 'Choose a file first.')
    try {
      confirm(JSON.parse(await chosen.text()), chosen.name, target(), result)
    } catch (failure) {
      fill(error, `${chosen.name} is not JSON: ${failure instanceof Error ? failure.message : failure}`)
    }
  }
  return { title: 'Definitions', content: [
    el('p', {}, 'Virtual hosts, users with the hashes of their passwords, permissions, policies, ',
      'exchanges, queues, bindings, SNS topics and subscriptions, in RabbitMQ’s format. ',
      'Messages, access keys and the credentials of push providers are not included.'),
    field('What', scope),
    el('h2', {}, 'Export'),
    el('div', { class: 'actions' }, button('Download', exportAll, { tag: 'administrator' })),
    el('h2', {}, 'Import'), field('File', file, 'Exported here or by RabbitMQ 3 or 4.'),
    el('div', { class: 'actions' }, button('Look at it and import', importFile, { tag: 'administrator' })),
    error, result] }
}

/** @param {unknown} document @param {string} name */
function save(document, name) {
  const url = URL.createObjectURL(new Blob([JSON.stringify(document, null, 2)],
    { type: 'application/json' }))
  el('a', { href: url, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/**
 * @param {Record<string, unknown>} document
 * @param {string} name
 * @param {string} target
 * @param {HTMLElement} result
 */
function confirm(document, name, target, result) {
  const found = SECTIONS.flatMap(([section, one, many]) => {
    const entries = document?.[section]
    return Array.isArray(entries) && entries.length ? [counted(entries.length, one, many)] : []
  })
  ask({
    title: `Import ${name}?`, action: 'Import',
    content: [
      found.length ? el('ul', {}, ...found.map((words) => el('li', {}, words)))
        : el('p', {}, 'It contains nothing that can be imported.'),
      el('p', {}, 'Users, permissions, policies, limits, topics and subscriptions that exist are replaced. ',
        'Queues and exchanges that exist stay as they are.')],
    requests: () => [{ method: 'POST', path: target, body: document, file: name }],
    done: 'Definitions imported.',
    then: ([answer]) => showLeftOut(answer?.left_out ?? [], result),
  })
}

/** @param {LeftOut[]} entries @param {HTMLElement} result */
function showLeftOut(entries, result) {
  if (entries.length === 0) return fill(result, el('p', { class: 'verdict' }, 'Imported.'))
  const rows = table({
    caption: 'Left out', key: (/** @type {LeftOut} */ entry) => JSON.stringify(entry),
    columns: [
      { label: 'Section', text: (e) => e.section.replaceAll('_', ' ') },
      { label: 'What', text: (e) => [...Object.values(e.object), e.field].filter(Boolean).join(' ') },
      { label: 'Why', text: (e) => e.reason },
      { label: 'What to do', text: (e) => e.action, isWide: true },
    ],
  })
  rows.update(entries)
  fill(result, el('p', { class: 'verdict' },
    `Imported, except for ${counted(entries.length, 'entry', 'entries')}.`), rows.node)
  result.focus()
}
