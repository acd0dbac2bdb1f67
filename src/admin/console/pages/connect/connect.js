// A program to copy, and a sign that it has connected.

import { get } from '../../api.js'
import { el, field, link, select, setText } from '../../dom.js'
import { button } from '../../ui/button.js'
import { announce } from '../../ui/toast.js'
import { userName } from '../../user.js'
import { SNIPPETS } from './snippets.js'

/** @typedef {import('../connections/connections.js').Connection} Connection */

/** @returns {import('../../routes.js').Page} */
export function connect() {
  const kind = select({ onchange: choose },
    Object.entries(SNIPPETS).map(([id, { label }]) => [id, label]))
  const host = el('input', { value: location.hostname.replace(/^\[|\]$/g, ''), oninput: write,
    spellcheck: 'false' })
  const port = el('input', { type: 'number', min: 1, max: 65_535, oninput: write })
  const hint = el('p', { class: 'muted' })
  const user = el('input', { value: userName(), oninput: write, spellcheck: 'false' })
  const install = el('code')
  const run = el('code')
  const code = el('pre', { class: 'program', tabindex: '0', 'aria-label': 'The program' })
  const sign = el('p', { class: 'sign' }, 'Waiting for a new connection …')
  const chosen = () => SNIPPETS[kind.value]
  /** @type {Set<string> | null} the connections that were there before */
  let before = null

  function choose() {
    const { listener, port: usual } = chosen()
    port.value = String(usual)
    setText(hint, `${usual} is the usual port of the listener ${listener}. If the broker was given another ` +
      'one, its log names it in the line “ready”.')
    write()
  }

  function write() {
    setText(install, chosen().install)
    setText(run, chosen().run)
    setText(code, chosen().text(host.value, Number(port.value), user.value))
  }

  async function copy() {
    // Browsers have a clipboard for pages over TLS and on this machine only.
    try {
      await navigator.clipboard.writeText(code.textContent)
      announce('Copied.')
    } catch {
      getSelection()?.selectAllChildren(code)
      announce('Selected: copy it with the keyboard.')
    }
  }

  async function refresh() {
    const query = 'page=1&page_size=100&sort=connected_at&sort_reverse=true'
    /** @type {Connection[]} */
    const items = (await get(`connections?${query}`)).items
    before ??= new Set(items.map(({ name }) => name))
    const arrived = items.find(({ name, state }) => state === 'running' && !before?.has(name))
    if (!arrived) return
    const words = `Connected: ${arrived.protocol} from ${arrived.peer_host}, as ${arrived.user}.`
    if (sign.textContent === words) return
    sign.classList.add('good')
    sign.replaceChildren(el('a', { href: link('connections', arrived.name) }, words))
  }
  choose()
  return { title: 'Connect an application', refresh, content: [
    el('div', { class: 'columns' }, field('With', kind), field('Host', host), field('Port', port),
      field('User', user)), hint,
    el('p', {}, 'Install the library: ', install),
    code, el('div', { class: 'actions' }, button('Copy', copy, { kind: 'primary' })),
    el('p', {}, 'Run it, and type the password: ', run), sign] }
}
