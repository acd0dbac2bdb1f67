// Who is connected: one by one, in groups, and closing connections.

import { ApiError, change, get, path } from '../../api.js'
import { el, field, link, select, setText } from '../../dom.js'
import { bytes, count, counted, date, duration, plain } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { Rates } from '../../ui/chart.js'
import { ask } from '../../ui/dialog.js'
import { emptyState } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { table } from '../../ui/table.js'
import { announce } from '../../ui/toast.js'
import { may, userName } from '../../user.js'

/**
 * @typedef {object} Connection
 * @property {string} name
 * @property {string} [user_provided_name]
 * @property {string} user
 * @property {string} vhost
 * @property {string} protocol
 * @property {string} peer_host
 * @property {number} peer_port
 * @property {number} connected_at
 * @property {number} recv_oct
 * @property {number} send_oct
 * @property {string} state
 * @property {number} [channels]
 * @property {Record<string, unknown>} [client_properties]
 * @property {boolean} ssl
 * @property {string | null} ssl_protocol
 * @property {string | null} ssl_cipher
 * @property {string | null} peer_cert_subject
 */

/**
 * @typedef {object} Channel
 * @property {string} name
 * @property {number} number
 * @property {number} [consumer_count]
 * @property {number} [messages_unacknowledged]
 * @property {number} [prefetch_count]
 * @property {boolean} [confirm]
 */

/** @typedef {{ name: string, connections: number, protocols: string[] }} Group */

/** Connections of a group are closed at this pace, so that they do not all return at once. */
const CLOSE_EVERY_MS = 50

/** @type {Record<string, { label: string, unnamed: string }>} */
const GROUPS = {
  application: { label: 'Application', unnamed: 'without a name' },
  user: { label: 'User', unnamed: 'logging in' },
  address: { label: 'Address', unnamed: '' },
}

/** @param {Connection} connection */
const age = (connection) => duration(Math.max(0, (Date.now() - connection.connected_at) / 1_000))

/** @param {Connection} connection */
const client = (connection) =>
  connection.user_provided_name || `${connection.peer_host}:${connection.peer_port}`

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function connections(route) {
  const chosen = route.query.get('group') ?? ''
  const by = select({ onchange: () => {
    location.hash = by.value ? `#/connections?group=${by.value}` : link('connections')
  } }, [['', 'Nothing'], ...Object.entries(GROUPS).map(([id, { label }]) =>
    /** @type {[string, string]} */ ([id, label]))], chosen)
  const grouping = field('Group by', by)
  if (GROUPS[chosen]) return groups(chosen, grouping)
  /** @type {Map<string, { counters: Rates, now: number[] | null }>} */
  let traffic = new Map()
  /** @param {Connection[]} rows */
  const prepare = (rows) => {
    traffic = new Map(rows.map(({ name, recv_oct, send_oct }) => {
      const counters = traffic.get(name)?.counters ?? new Rates()
      return [name, { counters, now: counters.next([recv_oct, send_oct]) }]
    }))
  }
  /** @param {Connection} connection @param {number} i */
  const speed = ({ name }, i) => {
    const now = traffic.get(name)?.now
    return now ? `${bytes(now[i])}/s` : '–'
  }
  const list = serverList({
    path: (vhost) => vhost ? path`vhosts/${vhost}/connections` : 'connections', hasVhosts: true,
    what: 'connections', sort: 'name', prepare, actions: [grouping],
    key: (/** @type {Connection} */ connection) => connection.name,
    columns: [
      { label: 'Client', text: client, href: (c) => link('connections', c.name), sort: 'name' },
      { label: 'Address', text: (c) => c.peer_host, isWide: true, sort: 'peer_host' },
      { label: 'User', text: (c) => c.user || 'logging in', sort: 'user' },
      { label: 'Virtual host', text: (c) => c.vhost, isWide: true, sort: 'vhost' },
      { label: 'Protocol', text: (c) => c.ssl ? `${c.protocol}, ${c.ssl_protocol}` : c.protocol,
        sort: 'protocol' },
      { label: 'From client', text: (c) => speed(c, 0), isNumber: true, isWide: true, sort: 'recv_oct' },
      { label: 'To client', text: (c) => speed(c, 1), isNumber: true, isWide: true, sort: 'send_oct' },
      { label: 'For', text: age, isNumber: true, isWide: true, sort: 'connected_at' },
    ],
    empty: emptyState({ title: 'No connections' }),
  })
  return { title: 'Connections', content: list.content, refresh: list.refresh }
}

/** @param {string} by @param {HTMLElement} grouping @returns {import('../../routes.js').Page} */
function groups(by, grouping) {
  const { label, unnamed } = GROUPS[by]
  const summary = el('span', { class: 'muted' })
  /** @param {string} name */
  const close = async (name) => closeAll(name || unnamed,
    await get(`connection-groups/${by}/connections?name=${encodeURIComponent(name)}`))
  const rows = table({
    caption: 'Groups', hasHeading: false, empty: 'No client is connected.',
    key: (/** @type {Group} */ group) => group.name,
    columns: [
      { label, text: (g) => g.name || unnamed },
      { label: 'Protocols', text: (g) => g.protocols.join(', '), isWide: true },
      { label: 'Connections', text: (g) => count(g.connections), isNumber: true },
      { label: '', control: (g) => button('Close all', () => close(g.name),
        { kind: 'quiet', name: `Close all of ${g.name || unnamed}`, tag: 'administrator' }) },
    ],
  })

  async function refresh() {
    /** @type {{ connections: number, groups: number, largest: Group[] }} */
    const found = await get(`connection-groups/${by}`)
    rows.update(found.largest)
    setText(summary, `${counted(found.connections, 'connection')} in ${counted(found.groups, 'group')}`)
  }
  return { title: 'Connections', refresh,
    content: [el('div', { class: 'bar' }, grouping, summary), rows.node] }
}

/** @param {string} name of a group @param {string[]} names of its connections */
function closeAll(name, names) {
  if (names.length === 0) return announce(`${name} has no connections any more.`)
  ask({
    title: `Close ${counted(names.length, 'connection')} of ${name}?`, action: 'Close all', isDangerous: true,
    typed: names.length > 10 ? name : undefined, done: '',
    content: [el('p', {}, 'They are closed one after the other. What the clients have not acknowledged goes ',
      'back to its queues, and most clients connect again at once.')],
    // The first one shows whether it is allowed.
    requests: () => [{ method: 'DELETE', path: path`connections/${names[0]}` }],
    then: async () => {
      let closed = 1
      for (const one of names.slice(1)) {
        await new Promise((resolve) => setTimeout(resolve, CLOSE_EVERY_MS))
        // It may have gone by itself.
        await change('DELETE', path`connections/${one}`).then(() => { closed += 1 }, () => {})
      }
      announce(`Closed ${counted(closed, 'connection')}.`)
      refreshNow()
    },
  })
}

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function connection({ names: [name] }) {
  const verdict = el('p', { class: 'verdict' })
  const labels = ['User', 'Virtual host', 'Protocol', 'Address', 'Connected since', 'Received', 'Sent', 'TLS',
    'Certificate']
  const figures = labels.map(() => el('dd', {}, '–'))
  const facts = el('dl', { class: 'facts' },
    ...labels.flatMap((label, i) => [el('dt', {}, label), figures[i]]))
  const actions = el('div', { class: 'actions' })
  const channels = channelsTable()
  const says = saysTable()
  const details = el('div', {}, actions, facts, channels.node, says.node)
  let isGone = false

  async function refresh() {
    if (isGone) return
    /** @type {Connection} */
    let now
    try {
      now = await get(path`connections/${name}`)
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) throw error
      setText(verdict, 'This connection is closed.')
      details.hidden = isGone = true
      return
    }
    const who = now.user_provided_name ? `${now.user_provided_name}: open` : 'Open'
    setText(verdict, now.state === 'running' ? `${who} for ${age(now)}.` : 'The client is logging in.')
    const words = [now.user || '–', now.vhost || '–', now.protocol, `${now.peer_host}:${now.peer_port}`,
      date(now.connected_at), bytes(now.recv_oct), bytes(now.send_oct),
      now.ssl ? `${now.ssl_protocol}, ${now.ssl_cipher}` : 'No', now.peer_cert_subject ?? 'None']
    words.forEach((text, i) => setText(figures[i], text))
    if (!actions.hasChildNodes()) {
      // Others than administrators may close their own only.
      const tag = now.user === userName() || may('administrator') ? undefined : 'administrator'
      actions.append(button('Close', () => close(name), { kind: 'danger', tag }))
    }
    const properties = Object.entries(now.client_properties ?? {}).filter(([key]) => key !== 'capabilities')
    says.update(properties)
    says.node.hidden = properties.length === 0
    const open = now.channels ? await get(`${path`connections/${name}`}/channels`) : []
    channels.update(open)
    channels.node.hidden = open.length === 0
  }
  return { title: name, content: [el('p', { class: 'path' },
    el('a', { href: link('connections') }, 'Connections')), verdict, details], refresh }
}

function channelsTable() {
  return table({
    caption: 'Channels', key: (/** @type {Channel} */ channel) => channel.name,
    columns: [
      { label: 'Channel', text: (c) => String(c.number) },
      { label: 'Consumers', text: (c) => count(c.consumer_count ?? 0), isNumber: true },
      { label: 'Unacknowledged', text: (c) => count(c.messages_unacknowledged ?? 0), isNumber: true },
      { label: 'Prefetch', text: (c) => c.prefetch_count ? count(c.prefetch_count) : 'unlimited',
        isNumber: true, isWide: true },
      { label: 'Confirms', text: (c) => c.confirm ? 'yes' : 'no', isWide: true },
    ],
  })
}

function saysTable() {
  return table({
    caption: 'What the client says of itself', key: (/** @type {[string, unknown]} */ [key]) => key,
    columns: [
      { label: 'Property', text: ([key]) => key },
      { label: 'Value', text: ([, value]) => plain(value) },
    ],
  })
}

/** @param {string} name */
function close(name) {
  ask({
    title: 'Close this connection?', action: 'Close', isDangerous: true,
    content: [el('p', {}, 'Messages that the client has not acknowledged go back to their queues. ',
      'Most clients connect again at once.')],
    requests: () => [{ method: 'DELETE', path: path`connections/${name}` }],
    done: 'Connection closed.', then: () => { location.hash = link('connections') },
  })
}
