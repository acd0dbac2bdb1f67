// Export and import of definitions.

import { change, get, path, vhostNames } from '../api.js'
import { el, field, fill, select } from '../dom.js'
import { count, counted, plain } from '../format.js'
import { stringifyJson } from '../json.js'
import { refreshNow } from '../poll.js'
import { actions, button } from '../ui/button.js'
import { card, grid, notice, properties } from '../ui/card.js'
import { lossIn, lossOf } from '../ui/conditions.js'
import { ask, inform } from '../ui/dialog.js'
import { checkbox, optional } from '../ui/form.js'
import { localList } from '../ui/list.js'
import { isTeam } from '../user.js'
import { describeChange, effectsNotice } from './policies/effects.js'

/** @type {Record<string, string>} those whose name in the document is not the label */
const SECTIONS = { vhosts: 'Virtual hosts', topics: 'SNS topics', subscriptions: 'SNS subscriptions',
  sms: 'SMS settings' }

/** The parameters that an import leaves paused. */
const PAUSED = [
  { component: 'shovel', what: 'bridge', advice: 'Resume each on the Bridges page once no other broker runs it.' },
  { component: 'federation-upstream', what: 'upstream',
    advice: 'Resume each on the Federation page once no other broker with this cluster name uses it.' },
]

const LISTED_MAX = 50

/** The API also lists what it has imported and paused. @param {Api.LeftOut} entry */
const isPaused = ({ object, code, field }) =>
  PAUSED.some(({ component }) => component === object.component) && code === 'unsupported' && field === 'value'

/** @param {string} text */
const capitalised = (text) => text.charAt(0).toUpperCase() + text.slice(1)

/** @param {string} section */
const labelOf = (section) => Object.hasOwn(SECTIONS, section) ? SECTIONS[section]
  : capitalised(section.replaceAll('_', ' '))

/** @returns {import('../routes.js').Page} */
export function definitions() {
  const result = outcome()
  const [from, to] = [scope('Export from'), scope('Import into')]
  vhostNames().then((all) => [from, to].forEach((one) => one.offer(all)), () => {})
  const file = el('input', { type: 'file', accept: '.json,application/json' })
  const error = el('p', { class: 'error', role: 'alert' })

  async function preview() {
    fill(error)
    const chosen = file.files?.[0]
    if (!chosen) return fill(error, 'Choose a file first.')
    try {
      await confirm(await read(chosen), chosen.name, { path: to.path(), prunes: prune.value() }, result.show)
    } catch (failure) {
      fill(error, `Cannot import ${chosen.name}: ${failure instanceof Error ? failure.message : failure}`)
    }
  }

  const secrets = checkbox('Include the passwords and keys of bridges and upstreams',
    { hint: 'Another broker needs them. An import into this broker keeps those that it has.' })
  const prune = checkbox('Delete what the file omits', { hint: 'Only in its sections and virtual hosts, and nothing ' +
    'that a client has created. Messages go to the trash.' })
  const exporting = card({ title: 'Export', description: 'Download a JSON file in RabbitMQ’s format.' }, from.node,
    !isTeam() && secrets.node,
    notice('info', !isTeam() && 'The file contains password hashes. ', 'Messages, access keys and the credentials of push ',
      'providers are not included.'),
    actions(button('Export definitions', async () => download(await get(from.path() + (secrets.value() ? '?secrets=true' : ''))),
      { tag: 'policymaker', icon: 'download' })))
  const importing = card({ title: 'Import', description: 'Upload a file from Isthmus, or from RabbitMQ 3 or 4.' },
    to.node, field('Definitions file', file), prune.node, error,
    actions(button('Preview import', preview, { tag: 'policymaker', icon: 'upload', kind: 'primary' })))
  return {
    title: 'Definitions', content: [grid(exporting, importing), result.node], refresh: result.refresh,
    description: 'Virtual hosts, users, permissions, policies, exchanges, queues, bindings, bridges, upstreams and SNS topics.',
  }
}

/** The whole broker, or one virtual host. @param {string} label */
function scope(label) {
  const input = select({}, isTeam() ? [] : [['', 'The whole broker']])
  return {
    node: field(label, input),
    path: () => input.value ? path`definitions/${input.value}` : 'definitions',
    /** @param {{ name: string }[]} all */
    offer: (all) => all.forEach(({ name }) => input.append(el('option', { value: name }, `Virtual host ${name}`))),
  }
}

/** @param {unknown} document */
function download(document) {
  const url = URL.createObjectURL(new Blob([stringifyJson(document, null, 2)], { type: 'application/json' }))
  el('a', { href: url, download: `isthmus-definitions-${new Date().toISOString().slice(0, 10)}.json` }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/** PowerShell writes redirected output as UTF-16. @param {File} file */
async function read(file) {
  const bytes = new Uint8Array(await file.arrayBuffer())
  const encoding = { 0xff: 'utf-16le', 0xfe: 'utf-16be' }[bytes[0]] ?? 'utf-8'
  const text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
  const document = JSON.parse(text)
  if (typeof document !== 'object' || document === null || Array.isArray(document)) {
    throw new Error('it must contain a JSON object, with sections such as “queues”.')
  }
  return { text, document }
}

/**
 * @param {{ text: string, document: Record<string, unknown> }} content
 * @param {string} name
 * @param {{ path: string, prunes: boolean }} how
 * @param {(leftOut: Api.LeftOut[], deleted?: number) => void} show
 */
async function confirm({ text, document }, name, { path: plainPath, prunes }, show) {
  const asked = plainPath + (prunes ? '?prune=true' : '')
  /** @type {Api.ImportPreview} */
  const preview = await change('POST', asked.replace('definitions', 'definitions-preview'), text)
  const { pruning } = preview
  if (prunes && !pruning) throw new Error('deleting needs release 0.6 on every node.')
  if (pruning?.obstacles.length) {
    return inform({ title: `Cannot import ${name}`, isWide: true, content: [
      notice('warning', 'The broker cannot be made to match the file, so nothing was changed.'),
      el('ul', {}, ...pruning.obstacles.map((why) => el('li', {}, why)))] })
  }
  const [target, deleted] = pruning ? [`${asked}&preview-id=${pruning.id}`, pruning.deleted.length] : [asked, undefined]
  /** @type {[string, string][]} */
  const found = Object.entries(document).flatMap(([section, entries]) =>
    Array.isArray(entries) && entries.length > 0 ? [[labelOf(section), count(entries.length)]] : [])
  ask({
    title: `Import ${name}`, action: deleted ? `Import and delete ${counted(deleted, 'object')}` : 'Import', done: '', isWide: true,
    isDangerous: Boolean(deleted || lossOf(preview.effects) ||
      preview.removed_passwords.length || preview.removes_last_administrator),
    content: [
      found.length > 0 ? properties(found, { isNarrow: true }).node
        : notice('warning', 'The file contains no definitions.'),
      ...consequences(preview),
      notice('info', 'Existing users, permissions, policies, limits, topics and subscriptions are replaced. ',
        'Existing queues and exchanges keep their type and arguments.')],
    // The text as it is: JavaScript would round large integers.
    requests: () => [{ method: 'POST', path: target, body: text, file: name, loss: lossIn(preview.effects) }],
    then: (/** @type {(Api.ImportReport | null)[]} */ [answer]) => show(answer?.left_out ?? [], deleted),
  })
}

/** @param {string} section @param {Record<string, unknown>} object @param {string} text */
const item = (section, object, text) =>
  el('li', {}, el('b', {}, [labelOf(section), ...Object.values(object).map(plain)].join(' · ')), text && `: ${text}`)

/** @param {string} title @param {HTMLElement[]} items @param {boolean} [isOpen] */
const group = (title, items, isOpen = true) => items.length > 0 && optional(`${title} (${count(items.length)})`, isOpen,
  el('ul', {}, ...items.slice(0, LISTED_MAX),
    items.length > LISTED_MAX && el('li', { class: 'muted' }, `and ${count(items.length - LISTED_MAX)} more`)))

/** A leader with release 0.5 sends no `conversions`, `kept` or `unchecked_passwords`. @param {Api.ImportPreview} preview */
function consequences({ effects, conversions = [], differences, kept = [], pruning, left_out: leftOut, unknown_fields: unknown,
  removed_passwords: lockedOut, removes_last_administrator: removesLast, unchecked_passwords: unchecked = [] }) {
  /** @param {Api.Difference['kind']} wanted */
  const of = (wanted) => differences.filter(({ kind }) => kind === wanted)
    .map(({ section, object, values }) => item(section, object, values.map(describeChange).join('; ')))
  /** @param {Api.LeftOut} entry */
  const problem = ({ section, object, field, reason }) => item(section, object, field ? `${field}: ${reason}` : reason)
  /** @param {Api.ImportConversion['action']} wanted */
  const converted = (wanted) => conversions.filter(({ action }) => action === wanted)
    .map(({ object, detail }) => el('li', {}, el('b', {}, object), `: ${detail}`))
  return [
    effectsNotice(effects),
    removesLast && notice('danger', 'This removes the last administrator. Only the CLI on a node can create another.'),
    lockedOut.length > 0 && notice('danger', `This removes the password of ${lockedOut.slice(0, LISTED_MAX).join(', ')}`,
      lockedOut.length > LISTED_MAX ? ` and ${count(lockedOut.length - LISTED_MAX)} more.` : '.'),
    unchecked.length > 0 && notice('warning', `This sets the password of ${unchecked.slice(0, LISTED_MAX).join(', ')}`,
      unchecked.length > LISTED_MAX ? ` and ${count(unchecked.length - LISTED_MAX)} more.` : '.',
      ' It cannot be compared, because the broker has replaced the imported hash.'),
    differences.length + unchecked.length + leftOut.length === 0 && notice('ok', 'The broker matches the file.'),
    group('To be deleted', (pruning?.deleted ?? []).map(({ section, object, messages }) =>
      item(section, object, messages > 0 ? `${counted(messages, 'message')} to the trash` : ''))),
    group('Created empty, with earlier messages in the trash', (pruning?.in_trash ?? []).map(({ vhost, queue, messages }) =>
      item('queues', { queue, vhost }, counted(messages, 'message')))),
    group('Converted from an earlier release, and paused', converted('pause')),
    group('Converted from an earlier release', converted('convert')),
    group('To review, because their effect has changed', converted('review')),
    group('Changed', of('changed')),
    group('Different, and cannot be changed', of('conflict')),
    group('Skipped', leftOut.filter((entry) => !isPaused(entry)).map(problem)),
    group('Ignored fields', unknown.map(problem)),
    group('New', of('missing'), false),
    !pruning && group('Only in the broker', of('extra'), false),
    group('Not in the file, and always kept', kept.map(({ section, object, reason }) => item(section, object, reason)), false),
  ]
}

/** The result of the last import. */
function outcome() {
  const node = el('section', { class: 'slot stack', tabindex: '-1' })
  /** @type {Api.LeftOut[]} */
  let entries = []
  const list = localList({
    what: 'skipped definitions', title: 'Skipped definitions', load: () => entries, sort: 'section',
    placeholder: 'Filter', key: (/** @type {Api.LeftOut} */ entry) => JSON.stringify(entry), empty: el('div'),
    columns: [
      { label: 'Definition', text: (e) => [...Object.values(e.object), e.field].filter(Boolean).join(' · '),
        note: (e) => labelOf(e.section), sort: 'section' },
      { label: 'Reason', text: (e) => capitalised(e.reason), note: (e) => capitalised(e.action), sort: 'reason' },
    ],
  })

  /** @param {Api.LeftOut[]} leftOut @param {number} [deleted] only after an import that deletes */
  function show(leftOut, deleted) {
    entries = leftOut.filter((entry) => !isPaused(entry))
    const paused = PAUSED.map(({ component, what, advice }) => {
      const n = leftOut.filter((entry) => isPaused(entry) && entry.object.component === component).length
      return n > 0 && notice('info', `${counted(n, what)} imported and paused. `, advice)
    })
    const [done, rest] = deleted === undefined ? ['All definitions were imported.', 'The rest was imported.']
      : [`The broker matches the file. ${counted(deleted, 'object')} deleted.`, 'The broker still differs from the file.']
    if (entries.length === 0) fill(node, notice('ok', done), ...paused)
    else {
      fill(node, notice('warning', `${counted(entries.length, 'definition')} skipped. ${rest}`),
        ...paused, list.node)
    }
    node.focus()
    refreshNow()
  }
  return { node, show, refresh: list.refresh }
}
