// Encryption at rest: each node's state and data keys, and key rotation.

import { get } from '../api.js'
import { el, field, patch, select } from '../dom.js'
import { bytes, count, counted, date } from '../format.js'
import { badges, status } from '../ui/badge.js'
import { button } from '../ui/button.js'
import { card, emptyState, notice, slot, stack, stats } from '../ui/card.js'
import { codeBlock } from '../ui/copy.js'
import { ask } from '../ui/dialog.js'
import { rowsOf } from '../ui/table.js'
import { may } from '../user.js'
import { ENCRYPTION_FINDINGS, findingNotices, getFindings } from './overview/findings.js'

/** @typedef {{ key: Api.DataKeyUsage | null, files: number, bytes: number }} Row without a key, the files that are not encrypted */

const TITLE = 'Encryption'
const ABOUT = { kind: 'node' }

const STATES = /** @type {const} */ ({
  plain: ['Not encrypted', 'neutral'],
  encrypting: ['Encrypting', 'info'],
  encrypted: ['Encrypted', 'ok'],
  're-encrypting': ['Re-encrypting', 'info'],
  decrypting: ['Decrypting', 'info'],
  unreachable: ['Unreachable', 'danger'],
})

/** @param {Api.NodeEncryption} node */
const isConverting = ({ state }) => state.endsWith('crypting')

/** @param {Api.NodeEncryption} node */
const hasActiveKey = ({ keys = [] }) => keys.some((key) => key.active)

/** @param {Api.NodeEncryption['state']} state */
const stateBadge = (state) => status(STATES[state][0], STATES[state][1])

/** @returns {import('../routes.js').Page} */
export function encryption() {
  if (!may('monitoring')) {
    return { title: TITLE, content: [card({}, emptyState({ icon: 'lock', title: 'Monitoring users only',
      text: 'The encryption status requires the monitoring tag.' }))] }
  }
  const [notices, body, numbers, cards, setup] = [slot(), slot(), stats(), stack(), setupCard()]
  /** @type {Map<string, ReturnType<typeof nodeCard>>} */
  const shown = new Map()
  /** @type {Api.NodeEncryption[]} */
  let nodes = []
  const rotations = [
    button('Rotate master key', () => rotateMasterKey(nodes), { tag: 'administrator', icon: 'key' }),
    button('Rotate data key', () => rotateDataKey(nodes), { tag: 'administrator', icon: 'refresh' }),
  ]
  for (const one of rotations) one.hidden = true

  async function refresh() {
    const [response, findings] = await Promise.all([/** @type {Promise<Api.EncryptionReport>} */ (get('encryption')),
      getFindings(ABOUT).catch(() => [])])
    nodes = response.nodes
    // The cards show a conversion and its error.
    const own = findings.filter(({ kind }) => ENCRYPTION_FINDINGS.includes(kind) &&
      !['encryption_in_progress', 'encryption_failing'].includes(kind))
    notices.update(...findingNotices(own, ABOUT))
    for (const one of rotations) one.hidden = !nodes.some(hasActiveKey)
    if (nodes.every((node) => node.state === 'plain')) return body.update(setup)
    numbers.update(summary(nodes))
    const next = nodes.map((node) => {
      const one = shown.get(node.name) ?? nodeCard(node.name)
      shown.set(node.name, one)
      one.update(node)
      return one.node
    })
    patch(cards, ...next)
    body.update(numbers.node, cards)
  }
  return {
    title: TITLE, description: 'Encryption at rest of messages, definitions and backups. Each node has its own data keys.',
    actions: rotations, content: [notices.node, body.node], refresh,
  }
}

function setupCard() {
  const step = (/** @type {string} */ text, /** @type {import('../dom.js').Child} */ code = null) =>
    el('li', {}, el('p', {}, text), code)
  return card({},
    emptyState({ icon: 'key', title: 'Stored data is not encrypted',
      text: 'With a master key, the broker encrypts messages, definitions and backups with AES-256-GCM. ' +
        'The key can be in a file, in AWS KMS or in Vault.' }),
    el('ol', { class: 'setup-steps' },
      step('Generate a master key on each node, and keep a copy in a safe place.',
        codeBlock('isthmus encryption generate-key /etc/isthmus/master.key', 'command')),
      step('Add it to the configuration.',
        codeBlock('[encryption]\nkey_file = "/etc/isthmus/master.key"', 'configuration')),
      step('Restart the nodes one by one. Existing data is encrypted in the background.')))
}

/** @param {Api.NodeEncryption[]} nodes @returns {import('../ui/card.js').Stat[]} */
function summary(nodes) {
  const sum = (/** @type {'encrypted_bytes' | 'plain_bytes'} */ name) =>
    nodes.reduce((total, node) => total + (node[name] ?? 0), 0)
  const encrypted = nodes.filter(({ state }) => ['encrypted', 're-encrypting'].includes(state)).length
  const unreachable = nodes.filter(({ state }) => state === 'unreachable').length
  const unknown = nodes.filter((node) => !node.keys).length
  const note = unknown ? `Excludes ${counted(unknown, 'node')}` : undefined
  return [
    { label: 'Nodes encrypted', value: count(encrypted), unit: `of ${count(nodes.length)}`,
      tone: encrypted < nodes.length && 'warning', note: unreachable ? `${count(unreachable)} unreachable` : undefined },
    { label: 'Encrypted data', value: bytes(sum('encrypted_bytes')), note },
    { label: 'Unencrypted data', value: bytes(sum('plain_bytes')), tone: sum('plain_bytes') > 0 && 'warning', note },
  ]
}

/** @param {string} name */
function nodeCard(name) {
  const [state, messages] = [badges(), el('div', { class: 'slot stack encryption-progress' })]
  const keys = rowsOf({
    caption: `Data keys of ${name}`, key: (/** @type {Row} */ row) => row.key?.id ?? '',
    columns: [
      { label: 'Data key', content: ({ key }) => key ? el('code', { title: key.id }, key.id.slice(0, 12)) : 'None' },
      { label: 'Status', content: ({ key }) => !key ? status('Not encrypted', 'warning')
        : key.active ? status('Active', 'ok') : status('Retiring', 'neutral') },
      { label: 'Master key', content: ({ key }) => key ? el('code', { class: 'master-key' }, key.master_key) : '–', isWide: true },
      { label: 'Created', text: ({ key }) => key ? date(key.created_at) : '–', isWide: true },
      { label: 'Files', text: (row) => count(row.files), isNumber: true, isWide: true },
      { label: 'Size', text: (row) => bytes(row.bytes), isNumber: true },
    ],
  })

  keys.node.classList.add('data-keys')

  /** @param {Api.NodeEncryption} node */
  function update(node) {
    const { plain_files: files = 0, plain_bytes: size = 0, error } = node
    patch(state, stateBadge(node.state))
    patch(messages, isConverting(node) && progress(node),
      error && notice('danger', el('b', {}, node.state === 'unreachable' ? 'No status: ' : 'Failed, and will be retried: '), error),
      node.recovery_key && el('p', { class: 'muted' }, 'Recovery key: ', el('code', {}, node.recovery_key)))
    /** @type {Row[]} */
    const rows = (node.keys ?? []).map((key) => ({ key, files: key.files, bytes: key.bytes })).reverse()
    keys.update(files > 0 ? [...rows, { key: null, files, bytes: size }] : rows)
    keys.node.hidden = !node.keys
  }
  return { node: card({ title: name, actions: [state], isFlush: true }, messages, keys.node), update }
}

/** @param {Api.NodeEncryption} node */
function progress({ state, percent_done: percent = 0, remaining_bytes: left = 0 }) {
  const label = `${STATES[state][0]} existing files`
  return el('div', { class: 'meter ok' }, el('span', {}, label),
    el('span', { class: 'muted' }, `${percent}% done, ${bytes(left)} left`),
    el('progress', { 'aria-label': label, max: 100, value: percent }))
}

/** @param {Api.NodeEncryption[]} nodes */
const rotateDataKey = (nodes) => rotate(nodes, 'data',
  el('p', {}, 'New data is encrypted with a new key at once. Existing files are re-encrypted in the background, ',
    'and the old key is then deleted. Clients are not interrupted.'))

/** @param {Api.NodeEncryption[]} nodes */
const rotateMasterKey = (nodes) => rotate(nodes, 'master',
  el('p', {}, 'The data keys are re-encrypted with the current master key: the first line of the key file, or the latest ',
    'version in the key service. Put the new key there first. No data is rewritten.'),
  notice('info', 'Keep the previous master key as long as you keep backups that were made with it.'))

/** @param {Api.NodeEncryption[]} nodes @param {'data' | 'master'} kind @param {...import('../dom.js').Child} explanation */
function rotate(nodes, kind, ...explanation) {
  const target = select({}, [['', `All ${counted(nodes.length, 'node')}`], ...nodes.filter(hasActiveKey).map((node) => node.name)])
  ask({
    title: `Rotate the ${kind} key?`, action: 'Rotate', done: `Rotated the ${kind} key.`,
    content: [...explanation, nodes.length > 1 && field('Nodes', target)],
    requests: () => [{ method: 'POST', path: `encryption/rotate-${kind}-key`,
      body: target.value ? { node: target.value } : undefined }],
  })
}
