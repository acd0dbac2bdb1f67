// Draws this broker and its peers, with an arrow for each direction. A broker knows only its own links,
// so it is always the hub. The table of peers has the same data as text.

import { el, patch, svg } from '../../dom.js'
import { count, counted, rate } from '../../format.js'
import { icon } from '../../ui/icons.js'
import { isFailing } from './model.js'

/** @typedef {import('./model.js').Peer} Peer */
/** @typedef {import('./model.js').Direction} Direction */

/**
 * Where a peer is drawn. `side` is 1 on the right of this broker and -1 on its left.
 * @typedef {{ peer: Peer, side: number, y: number, nearX: number, farX: number, portY: number }} Place
 */

const PEERS_MAX = 24
/** More peers than this are drawn on both sides, if the width allows. */
const ONE_SIDE_MAX = 5
const TWO_SIDES_WIDTH_MIN = 920
const ONE_SIDE_WIDTH_MAX = 860
const NODE = { width: 156, height: 52, characters: 14 }
const ROW_HEIGHT_MIN = 68
/** A few peers are spread over this height. */
const HEIGHT_MIN = 270
/** Each arrow is this far from the middle of its row. */
const LANE = 13
const ARROW = 9
const LABEL = { height: 20, widthPerCharacter: 6.3, padding: 14, margin: 18 }

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })

export function diagram() {
  const [mesh, arrows, nodes] = [svg('g', { 'aria-hidden': 'true' }), svg('g', { 'aria-hidden': 'true' }), svg('g')]
  const picture = svg('svg', { role: 'group', 'aria-label': 'This broker and its peers. The table below has the same data.' },
    mesh, arrows, nodes)
  const frame = el('div', {}, picture)
  const legend = el('div', { class: 'flow-legend' })
  let name = ''
  /** @type {Peer[]} */
  let peers = []
  let drawnWidth = 0

  function draw() {
    drawnWidth = frame.clientWidth
    if (drawnWidth === 0 || peers.length === 0) return
    const shown = mostImportant(peers)
    const { height, hub, places } = layOut(shown, drawnWidth)
    const busiest = Math.max(1, ...shown.flatMap((peer) => [peer.incoming?.rate ?? 0, peer.outgoing?.rate ?? 0]))
    picture.setAttribute('height', String(height))
    patch(mesh, ...places.map((place, i) => memberLine(place, places[i + 1])))
    patch(arrows, ...places.flatMap((place) => [arrow(place, 'incoming', busiest), arrow(place, 'outgoing', busiest)]))
    patch(nodes, svg('g', { class: 'mesh-node self' }, ...box(hub, name, 'This broker')), ...places.map(peerNode))
    patch(legend, el('span', { class: 'entry mesh-up' }, el('span', {}, 'Running')),
      el('span', { class: 'entry mesh-down' }, el('span', {}, 'Not running')),
      mesh.childElementCount > 0 && el('span', { class: 'entry mesh-other' }, el('span', {}, 'Links between other members: see their consoles')),
      shown.length < peers.length && el('small', {}, `${counted(peers.length - shown.length, 'more peer')} in the table`))
  }

  new ResizeObserver(() => frame.clientWidth !== drawnWidth && requestAnimationFrame(draw)).observe(frame)
  return {
    node: el('div', { class: 'mesh' }, el('div', {}, el('div', { class: 'flow-canvas' }, frame), legend)),
    update(/** @type {string} */ ownName, /** @type {Peer[]} */ all) {
      [name, peers] = [ownName, all]
      draw()
    },
  }
}

/** If there are too many, failing peers are preferred. The order stays. @param {Peer[]} peers */
function mostImportant(peers) {
  const rank = (/** @type {Peer} */ peer) => isFailing(peer.incoming) || isFailing(peer.outgoing) ? 0 : 1
  const kept = new Set(peers.toSorted((a, b) => rank(a) - rank(b)).slice(0, PEERS_MAX))
  return peers.filter((peer) => kept.has(peer))
}

/** @param {Peer[]} peers @param {number} width */
function layOut(peers, width) {
  const hasTwoSides = peers.length > ONE_SIDE_MAX && width >= TWO_SIDES_WIDTH_MIN
  const rows = hasTwoSides ? Math.ceil(peers.length / 2) : peers.length
  const rowHeight = Math.max(ROW_HEIGHT_MIN, HEIGHT_MIN / Math.max(2, rows))
  const height = rows * rowHeight
  const margin = hasTwoSides ? 1 : Math.max(1, (width - ONE_SIDE_WIDTH_MAX) / 2)
  // With two sides there is no room for curves, so the hub grows instead.
  const portHeight = hasTwoSides ? rowHeight : 4 * LANE
  const hub = { x: hasTwoSides ? (width - NODE.width) / 2 : margin, y: height / 2, height: rows * portHeight + (hasTwoSides ? NODE.height - rowHeight : 8) }
  /** @type {Place[]} */
  const places = peers.map((peer, i) => {
    const side = hasTwoSides && i < rows ? -1 : 1
    const offset = i % rows - (rows - 1) / 2
    return { peer, side, y: hub.y + offset * rowHeight, portY: hub.y + offset * portHeight,
      nearX: side > 0 ? hub.x + NODE.width : hub.x, farX: side > 0 ? width - margin - NODE.width : margin + NODE.width }
  })
  return { height, hub, places }
}

/** @param {Place} place */
const leftOf = ({ side, farX }) => side > 0 ? farX : farX - NODE.width

/** Joins neighbouring members. @param {Place} place @param {Place | undefined} next */
function memberLine(place, next) {
  return place.peer.isMember && next?.peer.isMember && next.side === place.side && svg('path', { class: 'mesh-line',
    d: `M${leftOf(place) + NODE.width / 2} ${place.y + NODE.height / 2}V${next.y - NODE.height / 2}` })
}

/** @param {{ x: number, y: number, height: number }} at `y` is the middle @param {string} name @param {string} role */
function box({ x, y, height }, name, role) {
  const cut = (/** @type {string} */ text, /** @type {number} */ length) =>
    [...text].length > length ? `${[...text].slice(0, length - 1).join('')}…` : text
  const shape = icon('server')
  for (const [key, value] of Object.entries({ x: x + 11, y: y - 8, width: 16, height: 16 })) shape.setAttribute(key, String(value))
  return [svg('title', {}, `${name}\n${role}`), svg('rect', { x, y: y - height / 2, width: NODE.width, height, rx: 10 }), shape,
    svg('text', { class: 'name', x: x + 36, y: y - 3 }, cut(name, NODE.characters)),
    svg('text', { class: 'role', x: x + 36, y: y + 14 }, cut(role, NODE.characters + 4))]
}

/** @param {Place} place */
function peerNode(place) {
  const { name, role, href, incoming, outgoing } = place.peer
  return svg('a', { href, class: `mesh-node ${[incoming, outgoing].find(isFailing)?.tone ?? ''}` },
    ...box({ x: leftOf(place), y: place.y, height: NODE.height }, name, role))
}

/** @param {Direction} direction */
function labelOf({ label, isUp, rate: speed, backlog }) {
  // Other links may be running beside a broken one.
  return [!isUp && label, (isUp || speed > 0) && `${speed >= 1_000 ? compact.format(speed) : rate(speed)}/s`,
    backlog && `backlog ${backlog >= 10_000 ? compact.format(backlog) : count(backlog)}`].filter(Boolean).join(' · ')
}

/** A curve from the hub to the peer's row, then a straight line with the label. @param {Place} place @param {'incoming' | 'outgoing'} way @param {number} busiest */
function arrow({ peer, side, y: rowY, nearX, farX, portY }, way, busiest) {
  const direction = peer[way]
  if (!direction) return null
  const isIncoming = way === 'incoming'
  const lane = peer.incoming && peer.outgoing ? (isIncoming ? -LANE : LANE) : 0
  const [fromY, y] = [portY + lane, rowY + lane]
  const text = labelOf(direction)
  const width = text.length * LABEL.widthPerCharacter + LABEL.padding
  const [start, end] = isIncoming ? [nearX + side * ARROW, farX] : [nearX, farX - side * ARROW]
  const bend = nearX + side * Math.max(40, Math.min(Math.abs(farX - nearX) - 200, 300))
  const control = (nearX + side * ARROW + bend) / 2
  const labelX = side * Math.min(side * (bend + farX) / 2, side * farX - LABEL.margin - width / 2)
  const head = isIncoming ? `M${nearX} ${fromY}l${side * ARROW} -5.5v11z` : `M${farX} ${y}l${-side * ARROW} -5.5v11z`
  return svg('g', { class: `mesh-arrow ${direction.tone}${direction.isUp ? '' : ' down'}` },
    svg('title', {}, [`${isIncoming ? 'From' : 'To'} ${peer.name}: ${direction.label}`, direction.cause].filter(Boolean).join('\n')),
    svg('path', { class: 'line', 'stroke-width': (1.6 + 2.4 * Math.sqrt(direction.rate / busiest)).toFixed(1),
      d: `M${start} ${fromY}C${control} ${fromY} ${control} ${y} ${bend} ${y}H${end}` }),
    svg('path', { class: 'head', d: head }),
    svg('rect', { x: labelX - width / 2, y: y - LABEL.height / 2, width, height: LABEL.height, rx: LABEL.height / 2 }),
    svg('text', { x: labelX, y: y + 4 }, text))
}
