// Alerts through an SNS topic, and muted findings.

import { change, get, path } from '../../api.js'
import { el, field, link, select } from '../../dom.js'
import { date } from '../../format.js'
import { button } from '../../ui/button.js'
import { card, emptyState, properties } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { secondsField, vhostField } from '../../ui/form.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'

const PATH = 'alert-topic'

/** @returns {import('../../ui/tabs.js').View} */
export function alerts() {
  /** @type {Api.AlertTopicStatus | null} */
  let status = null
  const facts = properties()
  const whileEnabled = [button('Disable', disable, { name: 'Disable alerts' }), button('Send test alert', test, { icon: 'send' })]
  const topic = card({ title: 'Alert topic',
    description: 'Findings are published to an SNS topic when they begin and end. The broker cannot report its own outage, ' +
      'so also monitor /health/ready from another machine.',
    actions: [...whileEnabled, button('Set topic', () => edit(status?.target), { icon: 'edit' })] }, facts.node)
  const mutes = table({
    caption: 'Muted findings', key: (/** @type {Api.FindingMute} */ one) => JSON.stringify(one),
    columns: [
      { label: 'Finding', text: (one) => one.kind,
        note: (one) => [one.name ?? 'all objects', one.vhost && one.vhost !== '/' && `in ${one.vhost}`].filter(Boolean).join(' ') },
      { label: 'Until', text: (one) => date(one.until) },
      { label: 'User', text: (one) => one.user, isWide: true },
      { label: 'Reason', text: (one) => one.reason ?? '–', isWide: true },
      { label: '', control: (one) => button('Unmute', () => unmute(one), { kind: 'quiet', name: `Unmute ${one.kind}` }) },
    ],
    empty: emptyState({ title: 'No muted findings', text: 'Mute a finding on the Overview.' }),
  })

  async function refresh() {
    status = await /** @type {Promise<Api.AlertTopicStatus>} */ (get(PATH)).catch(() => null)
    mutes.update(await /** @type {Promise<Api.FindingMute[]>} */ (get('finding-mutes')).catch(() => []))
    const target = status?.target
    whileEnabled.forEach((one) => { one.hidden = !target })
    facts.update(!target ? [['Topic', status ? 'Alerts are disabled' : 'Not available']] : [
      ['Topic', el('a', { href: link('topics', target.vhost, target.topic) }, target.topic)],
      ['Findings', target.severity === 'urgent' ? 'Urgent only' : 'Warnings and urgent'],
      !!status?.error && ['Last error', el('span', { class: 'last-error' }, status.error)],
    ])
  }
  return { content: [topic, mutes.node], refresh }
}

/** @param {Api.AlertTopic | null | undefined} current */
async function edit(current) {
  const vhost = await vhostField(current?.vhost)
  const topic = el('input', { value: current?.topic, required: true, spellcheck: 'false', autocomplete: 'off' })
  const severity = select({}, [['warning', 'Warnings and urgent'], ['urgent', 'Urgent only']], current?.severity)
  ask({
    title: 'Set the alert topic', action: 'Save', done: 'Alerts enabled.',
    content: [vhost.node, field('Topic', topic, 'An existing topic. Its subscribers see the findings of all virtual hosts.'),
      field('Findings', severity)],
    requests: () => [{ method: 'PUT', path: PATH, stored: current, unwrap: (status) => status.target, body: /** @satisfies {Api.AlertTopic} */ ({
      vhost: vhost.value(), topic: topic.value.trim(), severity: severity.value === 'urgent' ? 'urgent' : 'warning' }) }],
  })
}

async function test() {
  await change('POST', `${PATH}/test`)
  announce('Test alert published.')
}

const disable = () => ask({
  title: 'Disable alerts?', action: 'Disable', isDangerous: true, done: 'Alerts disabled.',
  content: [el('p', {}, 'Findings are no longer published. The topic and its subscriptions are kept.')],
  requests: () => [{ method: 'DELETE', path: PATH }],
})

/** @param {Api.Finding} finding */
export function mute({ kind, title, about: { vhost, name } }) {
  const time = secondsField('Duration', { value: 7_200, min: 1, max: 90 * 86_400 })
  const reason = el('input', { autocomplete: 'off' })
  ask({
    title: 'Mute this finding?', action: 'Mute', done: 'Finding muted.',
    content: [el('p', {}, el('b', {}, title)), el('p', {}, 'It stays listed, but causes no alert.'), time.node, field('Reason', reason)],
    requests: () => [{ method: 'PUT', path: path`finding-mutes/${kind}`, body: /** @satisfies {Api.MuteFinding} */ ({
      vhost, name, duration_seconds: time.value() ?? 7_200, reason: reason.value.trim() || null }) }],
  })
}

/** @param {Api.FindingMute} one */
function unmute({ kind, vhost, name }) {
  const query = new URLSearchParams({ ...typeof vhost === 'string' && { vhost }, ...typeof name === 'string' && { name } })
  ask({
    title: `Unmute ${kind}?`, action: 'Unmute', done: 'Finding unmuted.',
    content: [el('p', {}, 'It causes alerts again.')],
    requests: () => [{ method: 'DELETE', path: `${path`finding-mutes/${kind}`}?${query}` }],
  })
}
