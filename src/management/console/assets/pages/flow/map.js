// Draws the flow map: nodes are lists of links, and edges are curves behind them. On narrow screens
// and for screen readers, each node lists its targets instead.

import { el, patch, setText, svg } from '../../dom.js'
import { count, rate } from '../../format.js'
import { protocolOf } from '../../ui/badge.js'
import { icon } from '../../ui/icons.js'
import { NODE_HEIGHT, edgeKey, layOut } from './layout.js'
import { lookOf } from './nodes.js'

const HEADINGS = ['Producers', 'Exchanges and topics', 'Queues', 'Consumers']
const QUEUES = 2
const FOCUSABLE = ['queue', 'exchange', 'topic', 'bridge', 'delivery_stream']
const LABEL = { height: 18, widthPerCharacter: 6.2, padding: 12 }
/** With more moving edges than this, animation costs too much CPU. */
const ANIMATED_MAX = 80

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
/** @param {number} n */
const perSecond = (n) => `${n >= 1_000 ? compact.format(n) : rate(n >= 10 ? Math.round(n) : n)}/s`

/** @param {{ onMore: () => void, focusLink: (focus: string) => string }} options */
export function flowMap({ onMore, focusLink }) {
  const lists = HEADINGS.map((heading) => el('ul', { 'aria-label': heading }))
  const sections = HEADINGS.map((heading, i) => el('div', { class: 'flow-column' }, el('h2', {}, heading), lists[i]))
  const [lines, labels] = [svg('g'), svg('g')]
  const picture = svg('svg', { 'aria-hidden': 'true' }, lines, labels)
  const node = el('div', { class: 'flow-map' }, picture, ...sections)
  /** @type {Map<string, ReturnType<typeof nodeItem>>} */
  const items = new Map()
  /** @type {Map<string, ReturnType<typeof edgeShape>>} */
  const shapes = new Map()
  /** @type {Api.FlowMap} */
  let flow = { nodes: [], edges: [], window_s: 0, partial: false }
  let vhost = ''
  /** @type {string | null} */
  let highlighted = null
  let drawnWidth = 0

  /** @param {string | null} id */
  function highlight(id) {
    highlighted = id !== null && items.has(id) ? id : null
    const path = highlighted === null ? new Set() : pathThrough(highlighted, flow)
    node.classList.toggle('has-highlight', highlighted !== null)
    for (const [key, { item }] of items) item.classList.toggle('on-path', path.has(key))
    for (const [key, { group, label }] of shapes) for (const part of [group, label]) part.classList.toggle('on-path', path.has(key))
  }

  function draw() {
    drawnWidth = node.clientWidth
    const layout = layOut(flow.nodes, flow.edges, drawnWidth)
    const byId = new Map(flow.nodes.map((one) => [one.id, one]))
    const colours = coloursOf(flow)
    const top = (/** @type {Api.FlowNode} */ one) => (layout.boxes.get(one.id)?.y ?? 0) - NODE_HEIGHT / 2
    node.style.setProperty('--map-height', `${layout.height}px`)
    node.style.setProperty('--node-width', `${layout.nodeWidth}px`)
    forget(items, new Set(byId.keys()), ({ item }) => item.remove())
    lists.forEach((list, column) => {
      const own = flow.nodes.filter((one) => one.column === column).sort((a, b) => top(a) - top(b))
      sections[column].style.setProperty('--left', `${layout.left(column)}px`)
      sections[column].classList.toggle('vacant', own.length === 0)
      own.forEach((one, i) => {
        const shown = items.get(one.id) ?? nodeItem(one, onMore, highlight)
        items.set(one.id, shown)
        const targets = flow.edges.filter(({ from }) => from === one.id)
          .map((edge) => ({ edge, to: /** @type {Api.FlowNode} */ (byId.get(edge.to)) }))
        shown.update(one, vhost, targets, focusLink)
        shown.item.style.setProperty('--top', `${top(one)}px`)
        if (list.children[i] !== shown.item) list.insertBefore(shown.item, list.children[i] ?? null)
      })
    })
    drawEdges(layout.routes, byId, colours)
    highlight(highlighted)
  }

  /** @param {ReturnType<typeof layOut>['routes']} routes @param {Map<string, Api.FlowNode>} byId @param {Map<string, string>} colours */
  function drawEdges(routes, byId, colours) {
    forget(shapes, new Set(routes.keys()), ({ group, label }) => [group, label].forEach((part) => part.remove()))
    const busiestFirst = flow.edges.toSorted((a, b) => (b.rate ?? 0) - (a.rate ?? 0))
    /** @type {{ x: number, y: number, width: number }[]} */
    const taken = []
    for (const [i, edge] of busiestFirst.entries()) {
      const key = edgeKey(edge)
      const [route, from, to] = [routes.get(key), byId.get(edge.from), byId.get(edge.to)]
      if (!route || !from || !to) continue
      const shape = shapes.get(key) ?? edgeShape(lines, labels)
      shapes.set(key, shape)
      const colour = to.column > QUEUES && to.protocol ? protocolOf(to.protocol).colour : colours.get(from.id)
      const look = isDeadLetter(from, to) ? 'dead-letter' : `${colour}${edge.rate ? '' : ' unused'}`
      shape.group.setAttribute('class', `flow-edge ${look}${edge.rate && i < ANIMATED_MAX ? ' moving' : ''}`)
      const share = Math.sqrt((edge.rate ?? 0) / Math.max(1, busiestFirst[0].rate ?? 0))
      shape.group.style.setProperty('--width', `${(3 + 8 * share).toFixed(1)}px`)
      for (const path of shape.paths) path.setAttribute('d', route.d)
      shape.arrow.setAttribute('d', route.arrow)

      const text = edge.rate ? perSecond(edge.rate) : ''
      const width = text.length * LABEL.widthPerCharacter + LABEL.padding
      const free = route.labels.find(({ x, y }) => taken.every((other) =>
        Math.abs(other.y - y) > LABEL.height || Math.abs(other.x - x) > (other.width + width) / 2))
      const { x, y } = free ?? route.labels[0]
      if (text && free) taken.push({ x, y, width })
      shape.label.setAttribute('class', `flow-label ${look}${free ? '' : ' crowded'}`)
      shape.label.setAttribute('transform', `translate(${Math.round(x)} ${Math.round(y)})`)
      patch(shape.label, text && svg('rect', { x: -width / 2, y: -LABEL.height / 2, width, height: LABEL.height, rx: 9 }),
        text && svg('text', { y: 4 }, text))
    }
  }

  new ResizeObserver(() => node.clientWidth !== drawnWidth && requestAnimationFrame(draw)).observe(node)
  return { node, update(/** @type {Api.FlowMap} */ next, /** @type {string} */ of) {
    [flow, vhost] = [next, of]
    draw()
  } }
}

/** @template T @param {Map<string, T>} all @param {Set<string>} kept @param {(one: T) => void} remove */
function forget(all, kept, remove) {
  for (const [key, one] of all) {
    if (kept.has(key)) continue
    remove(one)
    all.delete(key)
  }
}

/** @param {Api.FlowNode} from @param {Api.FlowNode} to */
const isDeadLetter = (from, to) => from.column >= QUEUES && to.column === QUEUES

/** Shapes stay from one refresh to the next, so that their animation does not restart. @param {SVGElement} lines @param {SVGElement} labels */
function edgeShape(lines, labels) {
  const paths = [svg('path', { class: 'band' }), svg('path', { class: 'dots' })]
  const arrow = svg('path', { class: 'arrow' })
  return { paths, arrow, group: lines.appendChild(svg('g', {}, ...paths, arrow)), label: labels.appendChild(svg('g')) }
}

/** @param {Api.FlowNode} first @param {() => void} onMore @param {(id: string | null) => void} highlight */
function nodeItem({ id, kind }, onMore, highlight) {
  const [tile, title, times, detail] = [el('span', { class: 'flow-icon' }), el('b'), el('span', { class: 'times' }), el('small')]
  const main = el(kind === 'more' ? 'button' : 'a', kind === 'more' ? { type: 'button', onclick: onMore } : {},
    tile, el('span', { class: 'flow-text' }, el('span', {}, title, ' ', times), ' ', detail))
  const focus = FOCUSABLE.includes(kind) && el('a', { class: 'flow-focus', title: 'Show only its flows' }, icon('filter'))
  const targets = el('ul', { class: 'flow-targets' })
  const [enter, leave] = [() => highlight(id), () => highlight(null)]
  const item = el('li', { onpointerenter: enter, onpointerleave: leave, onfocusin: enter, onfocusout: leave },
    main, focus, targets)

  /**
   * @param {Api.FlowNode} node
   * @param {string} vhost
   * @param {{ edge: Api.FlowEdge, to: Api.FlowNode }[]} out
   * @param {(focus: string) => string} focusLink
   */
  function update(node, vhost, out, focusLink) {
    const look = lookOf(node, vhost)
    const protocol = node.protocol ?? (kind === 'topic' ? 'sns' : null)
    main.className = ['flow-node', kind, protocol && protocolOf(protocol).colour, look.tone,
      node.selected && 'selected', !node.active && 'idle'].filter(Boolean).join(' ')
    if (look.href) main.setAttribute('href', look.href)
    main.title = [look.title, look.detail, node.rate !== null && `${rate(node.rate)} messages/s`].filter(Boolean).join('\n')
    patch(tile, icon(look.icon))
    setText(title, look.title)
    setText(times, (look.times ?? 0) > 1 ? `×${count(look.times ?? 0)}` : '')
    setText(detail, look.detail)
    if (focus) {
      focus.href = focusLink(`${kind}:${node.name}`)
      focus.setAttribute('aria-label', `Show only the flows of ${kind.replace('_', ' ')} ${node.name}`)
    }
    patch(targets, ...out.map(({ edge, to }) => el('li', {}, icon('arrow'),
      el('span', {}, el('span', { class: isDeadLetter(node, to) ? 'muted' : 'hidden' },
        isDeadLetter(node, to) ? 'Dead letters to ' : 'To '), lookOf(to, vhost).title), ' ',
      edge.rate !== null && el('b', {}, perSecond(edge.rate)))))
  }
  return { item, update }
}

/** The colour of each node's messages: that of the protocol by which most of them came. @param {Api.FlowMap} flow */
function coloursOf({ nodes, edges }) {
  const colours = new Map(nodes.map(({ id, protocol }) => [id, protocolOf(protocol ?? '').colour]))
  const unknown = protocolOf('').colour
  const busiestFirst = edges.toSorted((a, b) => (b.rate ?? 0) - (a.rate ?? 0))
  // Twice, for exchanges that are fed by other exchanges.
  for (const { id } of [...nodes, ...nodes]) {
    if (colours.get(id) !== unknown) continue
    const source = busiestFirst.find(({ to }) => to === id)
    colours.set(id, colours.get(source?.from ?? id) ?? unknown)
  }
  return colours
}

/** The ids of the nodes and the keys of the edges upstream and downstream of a node. @param {string} id @param {Api.FlowMap} flow */
function pathThrough(id, { nodes, edges }) {
  const columns = new Map(nodes.map((node) => [node.id, node.column]))
  const path = new Set([id])
  for (const [near, far] of /** @type {const} */ ([['from', 'to'], ['to', 'from']])) {
    const reached = new Set([id])
    for (const at of reached) {
      for (const edge of edges.filter((one) => one[near] === at)) {
        // Queues that share a dead-letter queue are not related.
        const isDeadLetters = columns.get(edge.from) === QUEUES && columns.get(edge.to) === QUEUES
        if (isDeadLetters && at !== id) continue
        path.add(edgeKey(edge)).add(edge[far])
        if (!isDeadLetters) reached.add(edge[far])
      }
    }
  }
  return path
}
