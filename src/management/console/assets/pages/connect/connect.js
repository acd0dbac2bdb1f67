// A program to copy, and a status that turns green once it has connected.

import { query, setQuery } from '../../address.js'
import { get } from '../../api.js'
import { el, field, fill, link, patch, select } from '../../dom.js'
import { status } from '../../ui/badge.js'
import { card, stack } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { userName } from '../../user.js'
import { addressOf, clientOf } from '../connections/connections.js'
import { AWS_SNIPPETS } from './aws-snippets.js'
import { PROTOCOLS, SNIPPETS } from './snippets.js'

const ALL = { ...SNIPPETS, ...AWS_SNIPPETS }

/**
 * The ports of the listeners by name. Unknown behind a proxy or a port mapping, where clients use others.
 * @returns {Promise<Map<string, number>>}
 */
async function listenerPorts() {
  const { listeners = [] } = /** @type {Partial<import('../../api.js').With<Api.Overview, 'listeners'>>} */ (
    await get('overview?columns=listeners').catch(() => ({})))
  const isDirect = listeners.some(({ port }) => String(port) === location.port)
  return new Map(isDirect ? listeners.map(({ protocol, port }) => [protocol, port]) : [])
}

/** Watches for a connection that was not there when the page was opened. */
function connectionStatus() {
  const node = el('div', { class: 'stack', role: 'status' }, el('p', {}, status('Waiting for a connection', 'neutral')))
  /** @type {Set<string> | undefined} */
  let before

  async function refresh() {
    /** @type {Api.Page<Api.Connection>} */
    const { items } = await get('connections?page=1&page_size=100&sort=connected_at&sort_reverse=true')
    before ??= new Set(items.map(({ name }) => name))
    const arrived = items.find(({ name, state, peer_port }) => state === 'running' && peer_port && !before?.has(name))
    if (!arrived) return
    patch(node, el('p', {}, status('Connected', 'ok')), el('p', {},
      el('a', { href: link('connections', arrived.name) }, clientOf(arrived)),
      ` connected over ${arrived.protocol} from ${addressOf(arrived)} as ${arrived.user}.`))
  }
  return { node: card({ title: 'Status' }, node), refresh }
}

/** @param {import('./snippets.js').Snippet} snippet @param {string} program */
function steps({ protocol, install, file, run }, program) {
  const login = PROTOCOLS[protocol].listener === 'aws'
    ? ['The access key “test” belongs to guest and works only on the broker’s machine. From anywhere else, use your own ',
      el('a', { href: `${link('users')}?tab=keys` }, 'access key'), '.']
    : ['Type the user’s password when the command waits for input.']
  return [el('h3', {}, '1. Install the client'), codeBlock(install, 'install command'),
    el('h3', {}, `2. Save this as ${file}`), codeBlock(program, 'program'),
    el('h3', {}, '3. Run it'), codeBlock(run, 'run command'), el('p', { class: 'muted' }, ...login)]
}

/** @returns {import('../../routes.js').Page} */
export function connect() {
  const protocol = select({ onchange: chooseProtocol },
    Object.entries(PROTOCOLS).map(([name, { label }]) => [name, label]), query().get('protocol') ?? undefined)
  const language = select({ onchange: write }, [])
  const host = el('input', { value: location.hostname.replace(/^\[|\]$/g, ''), oninput: write,
    autocapitalize: 'none', spellcheck: 'false' })
  const port = el('input', { type: 'number', min: 1, max: 65_535, oninput: write })
  const user = el('input', { value: userName(), oninput: write, autocapitalize: 'none', spellcheck: 'false' })
  const userField = field('User', user)
  const example = stack()
  const connected = connectionStatus()
  /** @type {Map<string, number> | undefined} */
  let ports

  function chooseProtocol() {
    const offered = Object.entries(ALL).filter(([, snippet]) => snippet.protocol === protocol.value)
    fill(language, ...offered.map(([value, { label }]) => el('option', { value }, label)))
    userField.hidden = PROTOCOLS[protocol.value].listener === 'aws'
    if (protocol.isConnected) setQuery({ protocol: protocol.value })
    choosePort()
  }

  function choosePort() {
    const { listener, port: usual } = PROTOCOLS[protocol.value]
    port.value = String(ports?.get(listener) ?? usual)
    write()
  }

  function write() {
    const snippet = ALL[language.value]
    fill(example, ...steps(snippet, snippet.text(host.value, Number(port.value), user.value)))
  }

  async function refresh() {
    if (!ports) {
      ports = await listenerPorts()
      choosePort()
    }
    await connected.refresh()
  }
  chooseProtocol()
  const settings = card({ title: 'Client' }, field('Protocol', protocol), field('Language', language),
    field('Host', host), field('Port', port), userField)
  return { title: 'Connect a client', description: 'A complete program that sends a message and receives it.', refresh,
    content: [el('div', { class: 'connect' }, stack(settings, connected.node), card({}, example))] }
}
