// The migration of a whole broker, in which messages follow their consumers.

import { change, get, path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { count, counted, duration } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { badge, badges } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, notice, slot, stack } from '../../ui/card.js'
import { ask, inform } from '../../ui/dialog.js'
import { checkbox, row } from '../../ui/form.js'
import { localList } from '../../ui/list.js'
import { withoutSecrets } from '../../ui/secrets.js'
import { countOrDash, withoutOptions } from './model.js'
import { answerNotice } from './switch-off.js'

/** @type {Record<Api.FollowDirection, string>} */
const DIRECTIONS = { none: 'Not forwarded', here: 'To this broker', old: 'To the old broker', both: 'In both directions' }

/** @type {Record<Api.Attention, string>} */
const ATTENTION = { polling: 'Polled', selective: 'Selectors', exclusive: 'Exclusive consumer', 'single-active': 'Single active consumer',
  grouped: 'Message groups', stream: 'Stream' }

/** @param {import('../../dom.js').Attributes} attributes */
const input = (attributes) => el('input', { autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false', ...attributes })

export function startMigration() {
  const from = input({ required: true, placeholder: 'amqp://admin@old-broker' })
  const management = input({ required: true, placeholder: 'http://admin@old-broker:15672' })
  const [password, managementPassword] = [0, 1].map(() => input({ type: 'password', autocomplete: 'new-password' }))
  const hold = input({ type: 'number', min: 1, max: 86_400, value: '30', required: true })
  const vhost = input({ placeholder: '/' })
  const preview = slot()
  /** @param {(password: string) => string} secret */
  const body = (secret) => ({
    from: from.value.trim().split(/\s+/), management: management.value.trim(), hold_seconds: Number(hold.value),
    password: password.value ? secret(password.value) : undefined,
    management_password: managementPassword.value ? secret(managementPassword.value) : undefined,
    vhost: vhost.value.trim() || undefined,
  })
  const check = button('Check', async () => {
    if (!check.form?.reportValidity()) return
    try {
      /** @type {Api.MigrationPreview} */
      const found = await change('POST', 'migration/preview', body((text) => text))
      preview.update(notice('ok', `${counted(found.queues, 'queue')} in ${counted(found.vhosts, 'virtual host')}. ` +
        `Definitions to copy: ${count(found.copies_here)} to this broker, ${count(found.copies_old)} to the old broker.`),
      ...found.warnings.map((text) => notice('warning', withoutOptions(text))))
    } catch (error) {
      preview.update(notice('danger', withoutOptions(error instanceof Error ? error.message : String(error))))
    }
  })
  ask({
    title: 'Migrate RabbitMQ or ActiveMQ', action: 'Start migration', busy: 'Starting…', isWide: true, done: 'The migration has started.',
    reword: withoutOptions,
    content: [
      el('p', {}, 'Each queue is forwarded to the broker that has its consumers, so applications can move in any order. ' +
        'New queues, exchanges and bindings are copied in both directions.'),
      row(field('URI', from, 'amqp(s):// for RabbitMQ, without a virtual host; tcp:// or ssl:// for ActiveMQ.'),
        field('Management URL', management, 'RabbitMQ’s management API or ActiveMQ’s Jolokia.')),
      row(field('Password', password, 'For the user in the URI.'),
        field('Management password', managementPassword, 'Only if it differs from the password.')),
      row(field('Hold time in seconds', hold, 'Longer than a consumer’s restart.'),
        field('Virtual host', vhost, 'Only for ActiveMQ.')),
      actions(check), preview.node,
    ],
    requests: () => [{ method: 'POST', path: 'migration', body: body((text) => text),
      redacted: withoutSecrets(body(() => 'PASSWORD')) }],
  })
}

/** @param {Api.FinishMigrationResult} [last] the response to the previous attempt */
function finish(last) {
  const isBlocked = last !== undefined && !last.draining
  const force = checkbox('Finish anyway', { hint: 'The remaining messages stay where they are.' })
  ask({
    title: last ? 'The migration is still running' : 'Finish the migration?', action: last ? 'Try again' : 'Finish', busy: 'Checking…',
    isWide: true, done: '', reword: withoutOptions,
    content: [
      el('p', {}, last?.draining
        ? 'The last messages are being moved to this broker.'
        : 'Once no application uses the old broker, its last messages are moved here, and forwarding ends.'),
      last?.switch_off && answerNotice(last.switch_off),
      isBlocked && force.node,
    ],
    requests: () => [{ method: 'POST', path: 'migration/finish', body: { force: force.value() } }],
    then: (/** @type {Api.FinishMigrationResult[]} */ [result]) => {
      if (!result.finished) return finish(result)
      refreshNow()
      if (result.kept.length > 0) inform({ title: 'Messages were not forwarded', isWide: true, content: result.kept.map((text) => el('p', {}, text)) })
    },
  })
}

/** @type {[action: string, label: string, effect: string, appliesTo: (queue: Api.FollowedQueue) => boolean][]} */
const OVERRIDES = [
  ['resume', 'Move here', 'Its messages are forwarded to this broker, wherever its consumers are.',
    (queue) => !queue.manual || queue.direction !== 'here'],
  ['rollback', 'Move back', 'Its messages are forwarded to the old broker, unless it has consumers here.',
    (queue) => !queue.manual || queue.direction !== 'old'],
  ['follow', 'Follow consumers', 'Its messages are forwarded to the broker that has its consumers.', (queue) => queue.manual],
]

/** @returns {import('../../ui/table.js').Column<Api.FollowedQueue>} */
function overrideColumn() {
  /** @type {WeakMap<Element, () => void>} */
  const updates = new WeakMap()
  return { label: '', isWide: true, draw: (_, td) => updates.get(td.children[0])?.(), control: ({ vhost, name }, latest) => {
    const nodes = OVERRIDES.map(([action, label, effect]) => button(label, () => ask({
      title: `${label}: ${name}?`, action: label, done: `Direction set: ${name}.`, reword: withoutOptions, content: [el('p', {}, effect)],
      requests: () => [{ method: 'POST', path: path`migrations/${vhost}/${name}/${action}`, body: {} }],
    }), { kind: 'quiet', name: `${label} ${name}`, tag: 'administrator' }))
    const update = () => OVERRIDES.forEach(([, , , appliesTo], i) => { nodes[i].hidden = !appliesTo(latest()) })
    const node = actions(...nodes)
    updates.set(node, update)
    update()
    return node
  } }
}

/** @param {Api.FollowedQueue} queue */
const directionCell = (queue) => el('div', {}, badges(badge(DIRECTIONS[queue.direction]), queue.manual && badge('Set by an operator'),
  ...queue.manual ? [] : queue.attention.map((one) => badge(ATTENTION[one], 'warning'))),
queue.problem && el('small', { class: 'cell error' }, withoutOptions(queue.problem)))

/** @param {Api.MigrationStatus} migration */
function summary({ from, state, hold_seconds: hold, error, queues }) {
  if (state === 'finished') return [notice('ok', `The migration from ${from} is finished.`)]
  const flagged = queues.filter((queue) => queue.problem || !queue.manual && queue.attention.length > 0).length
  return [
    state === 'paused'
      ? notice('warning', `The migration from ${from} is paused after a restore. Start it again to resume it.`)
      : notice('info', el('b', {}, `Migrating from ${from}`),
        el('p', {}, `Messages follow their consumers after a hold time of ${duration(hold)}. Point your applications at this broker in any order.`)),
    error && notice('danger', withoutOptions(error)),
    flagged > 0 && notice('warning', el('b', {}, `${counted(flagged, 'queue')} may need an operator`),
      el('p', {}, 'Follow the advice in its row. For a marked queue, move its consumers together, and set its direction.')),
  ]
}

export function migrationSection() {
  const notices = slot()
  /** @type {Api.FollowedQueue[]} */
  let queues = []
  const list = localList({
    what: 'queues', title: 'Queues of the migration', prefix: 'queue_', sort: 'name', hasVhosts: true, load: () => queues,
    key: (/** @type {Api.FollowedQueue} */ queue) => JSON.stringify([queue.vhost, queue.name]),
    actions: [button('Finish migration', () => finish(), { tag: 'administrator' })],
    columns: [
      { label: 'Name', sort: 'name', text: (queue) => queue.name, href: (queue) => link('migration', queue.vhost, queue.name),
        note: (queue) => queue.vhost === '/' ? '' : `in ${queue.vhost}` },
      { label: 'Forwarded', sort: 'direction', content: directionCell },
      { label: 'Consumers here', sort: 'consumers_here', text: (queue) => countOrDash(queue.consumers_here), isNumber: true, isWide: true },
      { label: 'Old consumers', sort: 'consumers_old', text: (queue) => countOrDash(queue.consumers_old), isNumber: true },
      { label: 'Messages here', sort: 'messages_here', text: (queue) => countOrDash(queue.messages_here), isNumber: true, isWide: true },
      { label: 'Old messages', sort: 'messages_old', text: (queue) => countOrDash(queue.messages_old), isNumber: true, isWide: true },
      overrideColumn(),
    ],
    empty: emptyState({ title: 'The old broker has no queues' }),
  })
  const node = stack(notices.node, list.node)
  node.hidden = true

  /** Returns the queues that it shows. */
  async function refresh() {
    /** @type {Api.MigrationStatus | null} */
    const migration = await get('migration')
    queues = migration?.queues ?? []
    node.hidden = !migration
    list.node.hidden = migration?.state !== 'running'
    notices.update(...migration ? summary(migration) : [])
    await list.refresh()
    return queues
  }
  return { node, refresh }
}
