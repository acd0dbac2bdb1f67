// The page of the flow map.

import { query, setQuery } from '../../address.js'
import { get, path, vhostNames } from '../../api.js'
import { el, fill, link, patch, select } from '../../dom.js'
import { refreshNow } from '../../poll.js'
import { protocolOf } from '../../ui/badge.js'
import { button, linkButton } from '../../ui/button.js'
import { card, emptyState, notice, slot } from '../../ui/card.js'
import { icon } from '../../ui/icons.js'
import { flowMap } from './map.js'
import { protocolName } from './nodes.js'

/** Nodes in a column: at first, and after each "more". */
const LIMITS = [15, 30, 100, 200]
/** If the address names no virtual host, so many are searched for traffic. */
const VHOSTS_TRIED = 5
const TYPING_MS = 200

/** @returns {import('../../routes.js').Page} */
export function flow() {
  const controls = toolbar()
  const map = flowMap({
    onMore: () => change({ limit: String(LIMITS.find((n) => n > Number(query().get('limit') ?? LIMITS[0])) ?? 200) }),
    focusLink: (focus) => `${link('flow')}?${new URLSearchParams({ vhost: controls.vhost.value, focus })}`,
  })
  const notices = slot()
  const instead = el('div', {}, el('p', { class: 'loading' }, 'Loading…'))
  const legend = el('div', { class: 'flow-legend' })
  const canvas = el('div', { class: 'flow-canvas', hidden: true }, map.node)
  const isStill = localStorage.getItem('isthmus.still') !== null
  const motion = el('input', { type: 'checkbox', checked: !isStill, onchange: () => {
    canvas.classList.toggle('still', !motion.checked)
    if (motion.checked) localStorage.removeItem('isthmus.still')
    else localStorage.setItem('isthmus.still', 'yes')
  } })
  canvas.classList.toggle('still', isStill)
  controls.node.append(el('label', { class: 'check flow-motion' }, motion, 'Animate'))

  /** @param {HTMLElement | null} empty */
  function showInstead(empty) {
    canvas.hidden = legend.hidden = empty !== null
    patch(instead, empty)
  }

  /** Lists the virtual hosts, and selects the one in the address or else the first with traffic. */
  async function chooseVhost() {
    const names = (await vhostNames()).map(({ name }) => name)
    let chosen = query().get('vhost')
    for (const name of names.length > 1 ? names.slice(0, VHOSTS_TRIED) : []) {
      if (chosen === null && (await load(name))?.edges.length) chosen = name
    }
    const all = chosen === null || names.includes(chosen) ? names : [chosen, ...names]
    fill(controls.vhost, ...all.map((name) => el('option', { value: name, selected: name === chosen }, name)))
    controls.vhost.hidden = all.length < 2
  }

  async function refresh() {
    if (controls.vhost.options.length === 0) await chooseVhost()
    if (controls.vhost.options.length === 0) {
      return showInstead(emptyState({ icon: 'lock', title: 'You have no permissions in any virtual host' }))
    }
    const vhost = controls.vhost.value
    const answer = await load(vhost)
    notices.update(answer?.partial && notice('info',
      'There are too many active clients and queues to measure them all, so some rates are too low.'))
    if (!answer?.nodes.length) return showInstead(nothing(answer, controls.clear))
    showInstead(null)
    map.update(answer, vhost)
    patch(legend, ...legendOf(answer))
  }

  return {
    title: 'Flow map', description: 'Where messages come from and where they go, live.', refresh,
    content: [notices.node, card({ isFlush: true }, controls.node, instead, canvas, legend)],
  }
}

/** @param {Record<string, string>} changes */
function change(changes) {
  setQuery(changes)
  refreshNow()
}

/** @param {string} vhost @returns {Promise<Api.FlowMap | null>} `null` if there is no map for this user */
function load(vhost) {
  const wanted = [...query()].filter(([name]) => ['focus', 'name', 'idle', 'limit'].includes(name))
  return /** @type {Promise<Api.FlowMap>} */ (get(`${path`flow/${vhost}`}?${new URLSearchParams(wanted)}`)).catch((error) => {
    if ([403, 404].includes(error.status)) return null
    throw error
  })
}

function toolbar() {
  const initial = query()
  /** @type {number | undefined} */
  let typing
  const name = el('input', { type: 'search', value: initial.get('name'), 'aria-label': 'Filter the map',
    placeholder: 'Filter by name', oninput: () => {
      clearTimeout(typing)
      typing = setTimeout(() => name.isConnected && change({ name: name.value.trim() }), TYPING_MS)
    } })
  const idle = el('input', { type: 'checkbox', checked: initial.get('idle') === 'true',
    onchange: () => change({ idle: idle.checked ? 'true' : '' }) })
  const unfocus = () => {
    focus.hidden = true
    change({ focus: '' })
  }
  const focused = initial.get('focus')?.replace(/^\w+:/, (kind) => kind.replace(/[_:]/g, ' '))
  const focus = button(`Only ${focused}`, unfocus, { icon: 'close', name: `Only ${focused}: show all` })
  focus.classList.add('flow-chip')
  focus.hidden = !focused
  const vhost = select({ 'aria-label': 'Virtual host', hidden: true, onchange: () => {
    setQuery({ vhost: vhost.value })
    unfocus()
  } }, [])
  const node = el('div', { class: 'toolbar' }, el('div', { class: 'filter' }, icon('search'), name), vhost, focus,
    el('label', { class: 'check' }, idle, 'Show idle objects'))
  return { node, vhost, clear() {
    name.value = ''
    setQuery({ name: '' })
    unfocus()
  } }
}

/** @param {Api.FlowMap | null} answer @param {() => void} clear */
function nothing(answer, clear) {
  if (!answer) {
    return emptyState({ icon: 'flow', title: 'No flow map for this virtual host',
      text: 'It does not exist, or you have no permissions in it.' })
  }
  if (query().has('name') || query().has('focus')) {
    return emptyState({ icon: 'search', title: 'No matching objects', actions: [button('Clear filters', clear)] })
  }
  return emptyState({ icon: 'flow', title: 'No messages in the last 10 minutes',
    text: el('span', {}, 'Producers, exchanges, queues and consumers appear here as soon as messages flow. Run ',
      el('code', {}, 'isthmus demo'), ' for sample traffic.'),
    actions: [linkButton('Connect a client', link('connect'), { icon: 'code' })] })
}

/** @param {Api.FlowMap} flow */
function legendOf({ nodes, edges, window_s: seconds }) {
  const protocols = new Set(nodes.flatMap(({ protocol }) => protocol && protocol !== 'jms' ? [protocol] : []).sort())
  const hasDeadLetters = edges.some(({ from, to }) => from.startsWith('queue:') && to.startsWith('queue:'))
  const entry = (/** @type {string} */ look, /** @type {string} */ text) =>
    el('span', { class: `entry ${look}` }, el('span', {}, text))
  return [...[...protocols].map((name) => entry(protocolOf(name).colour, protocolName(name))),
    hasDeadLetters && entry('dead-letter', 'Dead letters'),
    el('small', {}, `Messages per second, over the last ${seconds} s`)]
}
