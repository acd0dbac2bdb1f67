// A program to copy, and a status that turns green once it has connected.

import { query, setQuery } from '../../address.js'
import { get, path, vhostNames } from '../../api.js'
import { el, field, fill, link, patch, select } from '../../dom.js'
import { refreshNow } from '../../poll.js'
import { status } from '../../ui/badge.js'
import { card, notice, slot, stack } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { userName } from '../../user.js'
import { addressOf, clientOf } from '../connections/connections.js'
import { AWS_SNIPPETS, DEFAULT_ACCOUNT } from './aws-snippets.js'
import { PROTOCOLS, SNIPPETS } from './snippets.js'

const ALL = { ...SNIPPETS, ...AWS_SNIPPETS }

/**
 * The port for the programs, none of which uses TLS, and what the user must know about it.
 * @param {Api.ListenerPort[]} listeners @param {string} protocol
 * @returns {{ port: number, warning?: string }}
 */
function portOf(listeners, protocol) {
  const { listener, port: usual } = PROTOCOLS[protocol]
  const names = listener === 'aws' ? [listener] : [listener, 'any']
  const find = (/** @type {string} */ suffix) => names.flatMap((name) => listeners.filter((one) => one.protocol === name + suffix)).at(0)
  const [plain, secure] = [find(''), find('/ssl')]
  if (plain) return { port: plain.port }
  if (secure) return { port: secure.port, warning: 'This port requires TLS. Add your client’s TLS options to the program.' }
  return { port: usual, warning: `This node does not accept this protocol. An operator can enable listeners.${listener}.` }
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
  const vhost = select({ onchange: refreshNow }, ['/'])
  const [example, warnings] = [stack(), slot()]
  const connected = connectionStatus()
  /** @type {Api.ListenerPort[] | undefined} */
  let listeners
  /** The virtual host of the programs, with its AWS account. @type {{ vhost: string, account: string } | undefined} */
  let place

  function chooseProtocol() {
    const offered = Object.entries(ALL).filter(([, snippet]) => snippet.protocol === protocol.value)
    fill(language, ...offered.map(([value, { label }]) => el('option', { value }, label)))
    userField.hidden = PROTOCOLS[protocol.value].listener === 'aws'
    if (protocol.isConnected) setQuery({ protocol: protocol.value })
    choosePort()
  }

  function choosePort() {
    if (!listeners) return
    const chosen = portOf(listeners, protocol.value)
    const isDirect = listeners.some((one) => String(one.port) === location.port)
    port.value = String(chosen.port)
    warnings.update(chosen.warning && notice('warning', chosen.warning),
      !isDirect && notice('info', 'You reach this console through a proxy or a port mapping, so clients may need another host and port.'),
      vhost.length === 0 && notice('warning', 'You have no permissions in any virtual host.'))
    write()
  }

  function write() {
    if (!place) return
    const snippet = ALL[language.value]
    fill(example, ...steps(snippet, snippet.text({ ...place, host: host.value.trim(), port: Number(port.value), user: user.value.trim() })))
  }

  async function refresh() {
    if (!listeners) {
      const [ports, vhosts] = await Promise.all([/** @type {Promise<Api.ListenerPort[]>} */ (get('listeners')), vhostNames()])
      fill(vhost, ...vhosts.map(({ name }) => el('option', { value: name, selected: name === '/' }, name)))
      listeners = ports
      choosePort()
    }
    const name = vhost.value || '/'
    if (place?.vhost !== name) {
      place = { vhost: name, account: vhost.value ? /** @type {Api.AwsAccount} */ (await get(path`vhosts/${name}/aws-account`)).id : DEFAULT_ACCOUNT }
      write()
    }
    await connected.refresh()
  }
  chooseProtocol()
  const settings = card({ title: 'Client' }, field('Protocol', protocol), field('Language', language),
    field('Host', host), field('Port', port), field('Virtual host', vhost), userField, warnings.node)
  return { title: 'Connect a client', description: 'A complete program that sends a message and receives it.', refresh,
    content: [el('div', { class: 'connect' }, stack(settings, connected.node), card({}, example))] }
}
