// Health findings: the card on the Overview, the badge that sums them up, and notices for detail pages.

import { get } from '../../api.js'
import { el, link, patch, patchItems } from '../../dom.js'
import { count, counted, date, duration } from '../../format.js'
import { badge, status } from '../../ui/badge.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { card, notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { icon } from '../../ui/icons.js'
import { may } from '../../user.js'
import { mute } from '../cluster/alerts.js'

/** More findings than this are folded. */
const SHOWN = 5

/** The findings about nodes that the Encryption page explains. */
export const ENCRYPTION_FINDINGS = ['master_key_missing', 'key_service_unavailable', 'master_key_unused', 'key_rotation_failing',
  'encryption_failing', 'encryption_mixed', 'encryption_in_progress']

const SEVERITIES = /** @type {const} */ ({
  urgent: { label: 'Urgent', tone: 'danger' },
  warning: { label: 'Warning', tone: 'warning' },
  note: { label: 'Note', tone: 'info' },
})

/**
 * The current findings, or those about one object.
 * @param {Api.FindingSubject} [about]
 * @returns {Promise<Api.Finding[]>}
 */
export async function getFindings(about) {
  /** @type {Api.FindingList} */
  const { findings } = await get(about ? `findings?${new URLSearchParams(/** @type {Record<string, string>} */ ({ ...about }))}`
    : 'findings')
  return findings
}

/** @typedef {import('../cluster/nodes.js').Node} Node */

/**
 * Findings and nodes come from two requests, between which a node may fail or return.
 * @param {Api.Finding[]} findings @param {Node[]} nodes
 */
export const agreeingWith = (findings, nodes) => findings.filter(({ kind, about }) =>
  !['node_away', 'replica_unreachable'].includes(kind) || !nodes.some(({ name, running }) => running && name === about.name))

/** The overall state. Notes and muted findings do not count. @param {Api.Finding[]} findings @param {Node[]} nodes */
export function healthBadge(findings, nodes) {
  const [urgent, warnings] = ['urgent', 'warning'].map((name) => findings.filter((one) => one.severity === name && !one.muted_until).length)
  if (urgent > 0) return status(counted(urgent, 'urgent problem'), 'danger')
  if (warnings > 0) return status(counted(warnings, 'warning'), 'warning')
  const muted = findings.filter((one) => one.muted_until).length
  if (muted > 0) return status(counted(muted, 'muted finding'), 'neutral')
  const down = nodes.filter(({ running }) => !running).length
  return down > 0 ? status(`${counted(down, 'node')} down`, 'warning') : status('Healthy', 'ok')
}

export function findingsCard() {
  const list = el('ul', { class: 'finding-list' })
  const more = el('button', { type: 'button', class: 'quiet', onclick: () => {
    isExpanded = !isExpanded
    update(latest)
  } })
  const foot = el('div', { class: 'finding-more' }, more)
  const problems = card({ title: 'Health', isFlush: true }, list, foot)
  const allClear = notice('ok', el('b', {}, 'No problems found. '),
    el('span', { class: 'muted' }, 'Nodes, queues, streams, queries, bridges, federation, SNS, Kinesis and Firehose are checked continuously.'))
  const node = el('div', { class: 'slot' })
  let isExpanded = false
  /** @type {Api.Finding[]} */
  let latest = []

  /** @param {Api.Finding[]} findings */
  function update(findings) {
    latest = findings
    patchItems(list, (isExpanded ? findings : findings.slice(0, SHOWN)).map(row))
    foot.hidden = findings.length <= SHOWN
    more.setAttribute('aria-expanded', String(isExpanded))
    patch(more, isExpanded ? 'Show fewer' : `Show ${count(Math.max(0, findings.length - SHOWN))} more`)
    const shown = findings.length > 0 ? problems : allClear
    if (node.firstChild !== shown) node.replaceChildren(shown)
  }
  return { node, update }
}

/**
 * Notices for the findings that concern one object, for a `slot`.
 * @param {Api.Finding[]} findings
 * @param {Api.FindingSubject} about fields that are left out match everything
 */
export function findingNotices(findings, about) {
  const matches = (/** @type {Api.FindingSubject | null} */ other) => other !== null &&
    Object.entries(about).every(([field, value]) => other[/** @type {keyof Api.FindingSubject} */ (field)] === value)
  return findings.filter((one) => [one.about, ...one.related].some(matches)).map((finding) => {
    const { severity, title, reason, advice } = finding
    // A link to the page that is open would lead nowhere.
    const next = action(finding, location.hash.split('?')[0])
    return notice(SEVERITIES[severity].tone, el('b', {}, title), el('p', {}, reason),
      el('p', { class: 'muted' }, advice), next && actions(next))
  })
}

/** @param {Api.Finding} finding */
function row(finding) {
  const { severity, title, reason, advice, about, since } = finding
  const { label, tone } = SEVERITIES[severity]
  const minutes = Math.floor((Date.now() - since) / 60_000)
  const where = about?.vhost && about.vhost !== '/' && `in ${about.vhost}`
  return [el('span', { class: `finding-icon ${tone}` }, icon(tone)),
    el('div', {},
      el('div', { class: 'finding-title' }, el('b', {}, title), badge(label, tone), where && el('small', {}, where),
        !!finding.muted_until && el('small', {}, `muted until ${date(finding.muted_until)}`),
        minutes >= 1 && el('small', { title: `Since ${date(since)}` }, `for ${duration(minutes * 60)}`)),
      el('p', {}, reason, ' ', el('span', { class: 'muted' }, advice))),
    actions(action(finding), may('administrator') && severity !== 'note' && !finding.muted_until
      && button('Mute', () => mute(finding), { kind: 'quiet', name: `Mute: ${title}` }))]
}

/** @param {Api.Finding} finding @param {string} [here] an address that is not offered */
function action({ kind, title, about, related }, here) {
  if (kind === 'paused_after_restore') return button('Resume', resumeOutgoing, { tag: 'administrator' })
  if (kind === 'log_time_offset') return button('Correct log time', correctLogTime, { tag: 'administrator' })
  const [label, href] = target(kind, related.length === 1 && related[0].subscription ? related[0] : about)
  // The address of a queue or stream may end with a tab.
  const isHere = href === here || (/^#\/(queues|streams)\//.test(href) && here?.startsWith(`${href}/`))
  return !isHere && linkButton(label, href, { name: `${label}: ${title}` })
}

/** @param {string} finding its kind @param {Api.FindingSubject | null} about @returns {[label: string, href: string]} */
function target(finding, about) {
  const { kind, name, subscription } = about ?? {}
  const vhost = about?.vhost ?? ''
  if (finding.startsWith('backup_')) return ['View backups', `${link('cluster')}?tab=backups`]
  if (finding === 'messages_lost') return ['View losses', link('losses')]
  if (finding === 'alerts_failing') return ['View alerts', `${link('cluster')}?tab=alerts`]
  if (ENCRYPTION_FINDINGS.includes(finding)) return ['View encryption', link('encryption')]
  switch (kind) {
    case 'queue':
      return finding === 'dead_letters' ? ['View messages', link('queues', vhost, name ?? '', 'messages')]
        : ['View queue', link('queues', vhost, name ?? '')]
    case 'mqtt_client': return ['View client', link('mqtt', vhost, name ?? '')]
    case 'stream': return ['View stream', link('streams', vhost, name ?? '')]
    case 'data_stream': return ['View data stream', link('data-streams', vhost, name ?? '')]
    case 'delivery_stream': return ['View delivery stream', link('delivery-streams', vhost, name ?? '')]
    case 'exchange':
      return name === undefined ? ['View exchanges', link('exchanges')]
        : ['View exchange', link('exchanges', vhost, name || 'amq.default')]
    case 'topic':
      return subscription ? ['View subscription', link('topics', vhost, name ?? '', subscription)]
        : ['View topic', link('topics', vhost, name ?? '')]
    case 'query': return ['View query', link('queries', vhost, name ?? '')]
    case 'bridge': return ['View bridge', link('bridges', vhost, name ?? '')]
    case 'upstream': return ['View upstreams', `${link('federation')}?tab=upstreams`]
    case 'mesh_member': return ['View federation', link('federation')]
    case 'policy': return ['View policy', `${link('policies')}?${new URLSearchParams({ name: name ?? '' })}`]
    case 'connection': return ['View connections', link('connections')]
    case 'provider': return ['View SMS and push', link('mobile')]
    case 'user':
    case 'key_ring': return ['View users', link('users')]
    default: return ['View cluster', link('cluster')]
  }
}

async function correctLogTime() {
  const clock = await /** @type {Promise<Api.ClockReport>} */ (get('clock')).catch(() => null)
  ask({
    title: 'Set log time to the broker’s clock?', action: 'Correct', isDangerous: true,
    content: [
      clock && clock.log_offset_ms !== null && el('p', {}, 'Log time changes from ', el('b', {}, date(clock.log_time)),
        ' to ', el('b', {}, date(clock.log_time - clock.log_offset_ms)), '.'),
      el('p', {}, 'TTLs, delays and leases keep their remaining time. Stream records with a timestamp in the ' +
        'future get the time of the correction.'),
      notice('warning', 'This cannot be undone. If the broker’s clock is wrong, fix the clock instead.')],
    requests: () => [{ method: 'POST', path: 'clock/correct' }], done: 'Log time agrees with the clock.',
  })
}

function resumeOutgoing() {
  ask({
    title: 'Resume bridges, federation links and outgoing deliveries?', action: 'Resume',
    content: [el('p', {}, 'This broker will consume from and send to the same systems as the ' +
      'original. Messages that the original sent after the backup are sent again.')],
    requests: () => [{ method: 'POST', path: 'restore/resume' }], done: 'Resumed.',
  })
}
