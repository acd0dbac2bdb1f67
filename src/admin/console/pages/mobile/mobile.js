// SMS and mobile push: captured messages, platform applications with their endpoints, and opt-outs.

import { ApiError, get, path } from '../../api.js'
import { el, field, fill, link, select, setText } from '../../dom.js'
import { count, date } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { vhostSelect } from '../queues/queues.js'
import { code } from '../topics/subscription.js'

/** @typedef {Record<string, string>} Attributes */
/**
 * @typedef {object} Application
 * @property {string} platform
 * @property {string} name
 * @property {Attributes} attributes
 * @property {number} waiting
 * @property {string | null} problem
 */
/** @typedef {{ id: string, arn: string, attributes: Attributes }} Endpoint */
/**
 * @typedef {object} Captured
 * @property {string} channel
 * @property {string} message_id
 * @property {number} timestamp
 * @property {string} to
 * @property {string} text
 * @property {Attributes} attributes
 */

const PLATFORMS = ['GCM', 'APNS', 'APNS_SANDBOX', 'APNS_VOIP', 'APNS_VOIP_SANDBOX', 'MACOS',
  'MACOS_SANDBOX', 'ADM']

/** Captured messages that are shown. */
const SHOWN_MAX = 100

/**
 * Like `get`, but null if the user has no grant for it.
 * @param {string} target
 */
const getIfGranted = (target) => get(target).catch((error) => {
  if (error instanceof ApiError && error.status === 403) return null
  throw error
})

/**
 * A table of a list that the API gives in pages.
 * @template Row
 * @param {string} target
 * @param {Parameters<typeof table<Row>>[0]} options
 */
function paged(target, options) {
  const rows = table(options)
  let [from, next] = ['', '']
  /** @param {string} token */
  const go = (token) => { from = token; refreshNow() }
  const first = button('First page', () => go(''), { kind: 'quiet' })
  const more = button('Next page', () => go(next), { kind: 'quiet' })
  first.hidden = more.hidden = true
  async function refresh() {
    const page = await get(`${target}?from=${encodeURIComponent(from)}`)
    next = page.next ?? ''
    first.hidden = !from
    more.hidden = !next
    rows.update(page.items)
  }
  return { node: el('div', {}, rows.node, first, more), refresh }
}

/** @param {string} title @param {...import('../../dom.js').Child} content */
const section = (title, ...content) => el('section', {}, el('h2', {}, title), ...content)

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function mobile({ names: [vhost = '/'] }) {
  const chooser = el('div', { class: 'bar' })
  const parts = [captured(vhost), applications(vhost), sms(vhost)]
  async function refresh() {
    if (!chooser.hasChildNodes()) {
      const vhosts = await vhostSelect()
      vhosts.value = vhost
      vhosts.onchange = () => { location.hash = link('mobile', vhosts.value) }
      fill(chooser, field('Virtual host', vhosts))
    }
    await Promise.all(parts.map((part) => part.refresh()))
  }
  return { title: 'SMS and push', refresh, content: [chooser, ...parts.map((part) => part.node)] }
}

/** @param {string} vhost */
function captured(vhost) {
  const target = path`sns/${vhost}/captured`
  const rows = table({
    caption: 'Captured messages', hasHeading: false,
    key: (/** @type {Captured} */ m) => `${m.timestamp} ${m.message_id} ${m.to}`,
    columns: [
      { label: 'Time', text: (m) => date(m.timestamp), isWide: true },
      { label: 'Channel', text: (m) => m.channel },
      { label: 'To', text: (m) => m.to.replace(/^arn:.*:endpoint\//, '') },
      { label: 'Message', control: (m) => el('details', {}, el('summary', {}, m.text.slice(0, 80)),
        el('pre', {}, Object.entries(m.attributes).map(([name, value]) => `${name}: ${value}\n`).join('')
          + m.text)) },
    ],
  })
  const note = el('p')
  const purge = () => ask({
    title: 'Delete the captured messages?', action: 'Delete', isDangerous: true, content: [],
    requests: () => [{ method: 'DELETE', path: target }], done: 'Captured messages deleted.',
  })
  const node = section('Captured messages', note, rows.node,
    el('div', { class: 'actions' }, button('Delete all', purge, { kind: 'danger' })))
  node.hidden = true
  async function refresh() {
    const found = await getIfGranted(target)
    node.hidden = !found?.capture && !found?.items.length
    if (!found) return
    setText(note, found.capture ? 'Capture is on: SMS, push notifications and mail are not sent.'
      : 'Capture is off. These messages were captured earlier.')
    rows.update(found.items.slice(0, SHOWN_MAX))
  }
  return { node, refresh }
}

/** @param {string} vhost */
function applications(vhost) {
  const { node, refresh } = paged(path`sns/${vhost}/applications`, {
    caption: 'Platform applications', hasHeading: false,
    key: (/** @type {Application} */ a) => JSON.stringify([a.platform, a.name, a.attributes]),
    columns: [
      { label: 'Name', text: (a) => a.name, href: (a) => link('mobile', vhost, a.platform, a.name) },
      { label: 'Platform', text: (a) => a.platform },
      { label: 'Waiting', text: (a) => count(a.waiting), isNumber: true, isWide: true },
      { label: 'Status', text: (a) => a.problem ?? (a.attributes.Enabled === 'true' ? 'Enabled' : 'Disabled'),
        draw: (a, td) => td.classList.toggle('error', Boolean(a.problem)) },
      { label: '', control: (a) => button('Change', () => editApplication(vhost, a),
        { kind: 'quiet', name: `Change ${a.name}` }) },
    ],
  })
  const actions = el('div', { class: 'actions' }, button('New application', () => editApplication(vhost)))
  return { node: section('Platform applications', node, actions), refresh }
}

/** @param {string} vhost @param {Application} [old] */
function editApplication(vhost, old) {
  const name = el('input', { required: true, maxlength: 256, spellcheck: 'false', value: old?.name })
  const platform = select({}, PLATFORMS, old?.platform)
  const [principal, credential] = [0, 1].map(() => code('', old ? 'Unchanged' : ''))
  const [team, bundle] = ['ApplePlatformTeamID', 'ApplePlatformBundleID']
    .map((key) => el('input', { spellcheck: 'false', value: old?.attributes[key] }))
  const enabled = el('input', { type: 'checkbox', checked: old?.attributes.Enabled !== 'false' })
  ask({
    title: old ? `Change ${old.name}` : 'New platform application', action: 'Save', done: 'Application saved.',
    content: [!old && field('Name', name), !old && field('Platform', platform),
      field('Principal', principal, 'APNs: the key ID or the certificate. ADM: the client ID.'),
      field('Credential', credential,
        'FCM: the key file of a service account. APNs: the private key. ADM: the client secret.'),
      field('Apple team ID', team, 'Only with a signing key.'), field('Apple bundle ID', bundle),
      el('label', { class: 'check' }, enabled, 'Enabled')],
    requests: () => [{ method: 'PUT', path: path`sns/${vhost}/applications/${platform.value}/${name.value}`,
      file: 'application.json', body: { attributes: {
        PlatformPrincipal: principal.value.trim() || undefined,
        PlatformCredential: credential.value.trim() || undefined,
        ApplePlatformTeamID: team.value, ApplePlatformBundleID: bundle.value, Enabled: enabled.checked } } }],
  })
}

/** @param {string} vhost */
function sms(vhost) {
  const [target, optOuts] = [path`sns/${vhost}/sms`, path`sns/${vhost}/sms/opt-outs`]
  /** @type {Attributes} */
  let attributes = {}
  /** @param {string} number */
  const optIn = (number) => ask({
    title: `Opt ${number} in?`, action: 'Opt in', done: 'Opt-out removed.',
    content: [el('p', {}, 'Do this only if the recipient has asked to get SMS again.')],
    requests: () => [{ method: 'POST', path: optOuts, body: { phone_number: number, opted_out: false } }],
  })
  function optOut() {
    const number = el('input', { required: true, type: 'tel', placeholder: '+15555550123' })
    ask({
      title: 'Record an opt-out', action: 'Opt out', done: 'Opt-out recorded.',
      content: [field('Phone number', number)],
      requests: () => [{ method: 'POST', path: optOuts, body: { phone_number: number.value, opted_out: true } }],
    })
  }
  function settings() {
    const sender = el('input', { maxlength: 11, value: attributes.DefaultSenderID })
    const type = select({}, ['Promotional', 'Transactional'], attributes.DefaultSMSType)
    ask({
      title: 'SMS defaults', action: 'Save', done: 'SMS defaults saved.',
      content: [field('Sender ID', sender), field('Message type', type)],
      requests: () => [{ method: 'PUT', path: target,
        body: { attributes: { DefaultSenderID: sender.value, DefaultSMSType: type.value } } }],
    })
  }
  const numbers = paged(optOuts, {
    caption: 'Opt-outs', key: (/** @type {{ phone_number: string }} */ row) => row.phone_number,
    columns: [
      { label: 'Phone number', text: (row) => row.phone_number },
      { label: '', control: ({ phone_number: number }) =>
        button('Opt in', () => optIn(number), { kind: 'quiet', name: `Opt ${number} in` }) },
    ],
  })
  const summary = el('p')
  const node = section('SMS', summary, numbers.node,
    el('div', { class: 'actions' }, button('Record an opt-out', optOut), button('Defaults', settings)))
  node.hidden = true
  async function refresh() {
    const found = await getIfGranted(target)
    node.hidden = !found
    if (!found) return
    attributes = found.attributes
    setText(summary, `Limit: ${count(found.messages_per_minute)} messages per minute. `
      + `Direct publishes waiting: ${count(found.waiting)}.`)
    await numbers.refresh()
  }
  return { node, refresh }
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function application({ names: [vhost, platform, name] }) {
  const own = path`sns/${vhost}/applications/${platform}/${name}`
  /** @param {Endpoint} [old] */
  function edit(old) {
    const token = code(old?.attributes.Token, '')
    const data = el('input', { maxlength: 2048, value: old?.attributes.CustomUserData })
    const enabled = el('input', { type: 'checkbox', checked: old?.attributes.Enabled !== 'false' })
    ask({
      title: old ? 'Change the endpoint' : 'New endpoint', action: 'Save', done: 'Endpoint saved.',
      content: [old && el('p', {}, el('code', {}, old.arn)), field('Device token', token),
        field('User data', data), el('label', { class: 'check' }, enabled, 'Enabled')],
      requests: () => [{ method: old ? 'PUT' : 'POST', path: `${own}/endpoints${old ? `/${old.id}` : ''}`,
        body: { attributes: { Token: token.value.trim(), CustomUserData: data.value, Enabled: enabled.checked } } }],
    })
  }
  /** @param {Endpoint} endpoint */
  const removeEndpoint = ({ id }) => ask({
    title: 'Delete the endpoint?', action: 'Delete', isDangerous: true, done: 'Endpoint deleted.',
    content: [el('p', {}, 'Its subscriptions remain, and their deliveries fail.')],
    requests: () => [{ method: 'DELETE', path: `${own}/endpoints/${id}` }],
  })
  const remove = () => ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, 'Its endpoints are deleted too, and waiting notifications are discarded.')],
    requests: () => [{ method: 'DELETE', path: own }],
    done: 'Application deleted.', then: () => { location.hash = link('mobile', vhost) },
  })
  const { node, refresh } = paged(`${own}/endpoints`, {
    caption: 'Endpoints', key: (/** @type {Endpoint} */ e) => JSON.stringify(e),
    columns: [
      { label: 'ID', text: (e) => e.id },
      { label: 'Token', text: ({ attributes: { Token: t } }) => t.length > 24 ? `${t.slice(0, 24)}…` : t,
        isWide: true },
      { label: 'User data', text: (e) => e.attributes.CustomUserData ?? '', isWide: true },
      { label: 'Status', text: (e) => e.attributes.Enabled === 'true' ? 'Enabled' : 'Disabled' },
      { label: '', control: (e) => el('span', { class: 'controls' },
        button('Change', () => edit(e), { kind: 'quiet', name: `Change ${e.id}` }),
        button('Delete', () => removeEndpoint(e), { kind: 'quiet', name: `Delete ${e.id}` })) },
    ],
  })
  return { title: name, refresh, content: [
    el('p', { class: 'path' }, el('a', { href: link('mobile', vhost) }, 'SMS and push'),
      ` in ${vhost} · ${platform}`),
    el('div', { class: 'actions' }, button('New endpoint', () => edit()),
      button('Delete application', remove, { kind: 'danger' })), node] }
}
