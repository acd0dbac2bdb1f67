// Positions the nodes of the flow map in columns. Rates play no part, so a refresh moves nothing.

export const COLUMNS = 4
export const NODE_HEIGHT = 52
const NODE_GAP = 14
const NODE_WIDTH_MAX = 230
/** An edge that skips a column gets a lane of this height there, so that no node covers it. */
const LANE_HEIGHT = 6
const PORT_GAP = 7
const SWEEPS = 8
/** The share of the free width before each column. Edges fan out most behind exchanges. */
const GAPS_BEFORE = [0, 0.25, 0.62, 1]

/** @typedef {{ id: string, column: number }} Placeable */
/** @typedef {{ from: string, to: string }} Connection */

/**
 * A node, or a lane.
 * @typedef {object} Box
 * @property {string} id
 * @property {number} column
 * @property {number} height
 * @property {number} y of its middle
 * @property {Box[]} before its neighbours in the previous column
 * @property {Box[]} after
 * @property {Box[]} beside in the same column
 */

/** @param {Connection} edge */
export const edgeKey = ({ from, to }) => JSON.stringify([from, to])

/**
 * @param {Placeable[]} nodes in a fixed order
 * @param {Connection[]} edges
 * @param {number} width
 */
export function layOut(nodes, edges, width) {
  /** @type {Box[][]} */
  const columns = Array.from({ length: COLUMNS }, () => [])
  /** @param {string} id @param {number} column @param {number} height @returns {Box} */
  const add = (id, column, height) => {
    const box = { id, column, height, y: 0, before: [], after: [], beside: [] }
    columns[column].push(box)
    return box
  }
  const boxes = new Map(nodes.map(({ id, column }) => [id, add(id, column, NODE_HEIGHT)]))
  const chains = edges.map((edge) => {
    const [from, to] = [edge.from, edge.to].map((id) => /** @type {Box} */ (boxes.get(id)))
    if (from.column === to.column) {
      from.beside.push(to)
      to.beside.push(from)
    }
    if (to.column <= from.column) return [from, to]
    const chain = [from]
    for (let column = from.column + 1; column <= to.column; column += 1) {
      const box = column === to.column ? to : add('', column, LANE_HEIGHT)
      chain[chain.length - 1].after.push(box)
      box.before.push(chain[chain.length - 1])
      chain.push(box)
    }
    return chain
  })
  group(columns)
  order(columns)
  const height = align(columns)
  const nodeWidth = Math.round(Math.min(NODE_WIDTH_MAX, width * 0.178))
  const left = (/** @type {number} */ column) =>
    Math.round(column * nodeWidth + GAPS_BEFORE[column] * (width - COLUMNS * nodeWidth))
  const routes = new Map(edges.map((edge, i) => [edgeKey(edge), route(chains[i], left, nodeWidth)]))
  return { boxes, routes, height, nodeWidth, left }
}

/** @param {Box[]} boxes @param {number} otherwise */
const middle = (boxes, otherwise) => boxes.length ? boxes.reduce((sum, { y }) => sum + y, 0) / boxes.length : otherwise

/** A first order in which connected boxes are close: that of a depth-first search. @param {Box[][]} columns */
function group(columns) {
  /** @type {Map<Box, number>} */
  const ranks = new Map()
  const open = columns.flat().reverse()
  for (let box = open.pop(); box; box = open.pop()) {
    if (ranks.has(box)) continue
    ranks.set(box, ranks.size)
    open.push(...[...box.after, ...box.beside, ...box.before].reverse())
  }
  for (const column of columns) column.sort((a, b) => (ranks.get(a) ?? 0) - (ranks.get(b) ?? 0))
}

/** Sorts each column by the position of its neighbours, and keeps the order with the fewest crossings. @param {Box[][]} columns */
function order(columns) {
  const number = (/** @type {Box[]} */ column) => column.forEach((box, i) => { box.y = (i + 0.5) / column.length })
  columns.forEach(number)
  let best = { crossings: Infinity, columns }
  for (let sweep = 0; sweep < SWEEPS; sweep += 1) {
    const isForward = sweep % 2 === 0
    for (const column of isForward ? columns : columns.toReversed()) {
      const keys = new Map(column.map((box) => {
        const isAlone = box.before.length + box.after.length === 0
        const own = isAlone ? middle(box.beside, 2) + 1e-6 : box.y
        return [box, box.id.startsWith('more:') ? 3 : middle(isForward ? box.before : box.after, own)]
      }))
      column.sort((a, b) => (keys.get(a) ?? 0) - (keys.get(b) ?? 0))
      number(column)
    }
    const crossings = columns.reduce((sum, column) => sum + crossingsAfter(column), 0)
    if (crossings <= best.crossings) best = { crossings, columns: columns.map((column) => [...column]) }
  }
  columns.splice(0, COLUMNS, ...best.columns)
}

/** @param {Box[]} column */
function crossingsAfter(column) {
  /** @type {Map<number, number>} how many edges of the boxes so far end at each position */
  const ends = new Map()
  let crossings = 0
  for (const { after } of column) {
    for (const { y } of after) for (const [end, edges] of ends) if (end > y) crossings += edges
    for (const { y } of after) ends.set(y, (ends.get(y) ?? 0) + 1)
  }
  return crossings
}

/** Moves boxes towards their neighbours, keeping their order. Returns the total height. @param {Box[][]} columns */
function align(columns) {
  const offsets = columns.map((column) => {
    let top = 0
    return column.map(({ height }) => (top += height + NODE_GAP) - NODE_GAP - height / 2)
  })
  const heights = columns.map((column) => column.reduce((sum, { height }) => sum + height + NODE_GAP, -NODE_GAP))
  // A little room beyond the tallest column lets edges run straight.
  const height = Math.max(NODE_HEIGHT, ...heights) + NODE_HEIGHT
  columns.forEach((column, c) => column.forEach((box, i) => { box.y = offsets[c][i] + (height - heights[c]) / 2 }))
  for (let round = 0; round < 4 * SWEEPS; round += 1) {
    columns.forEach((column, c) => {
      const wanted = column.map((box, i) => middle([...box.before, ...box.after], middle(box.beside, box.y)) - offsets[c][i])
      ascending(wanted).forEach((shift, i) => {
        column[i].y = offsets[c][i] + Math.min(height - heights[c], Math.max(0, shift))
      })
    })
  }
  const all = columns.flat()
  const top = all.reduce((least, box) => Math.min(least, box.y - box.height / 2), Infinity)
  for (const box of all) box.y = Math.round(box.y - top)
  return all.reduce((most, box) => Math.max(most, box.y + box.height / 2), 0)
}

/** The closest ascending sequence: neighbours in the wrong order get their average. @param {number[]} values */
function ascending(values) {
  /** @type {{ sum: number, size: number }[]} */
  const groups = []
  for (const value of values) {
    const group = { sum: value, size: 1 }
    for (let last = groups.at(-1); last && last.sum / last.size > group.sum / group.size; last = groups.at(-1)) {
      groups.pop()
      group.sum += last.sum
      group.size += last.size
    }
    groups.push(group)
  }
  return groups.flatMap(({ sum, size }) => Array(size).fill(sum / size))
}

/** Where the edge to `other` meets `box`. @param {Box} box @param {Box[]} side @param {Box} other */
function port(box, side, other) {
  const rank = side.filter(({ y }) => y < other.y).length
  const gap = Math.min(PORT_GAP, (NODE_HEIGHT - 20) / side.length)
  return box.y + (rank - (side.length - 1) / 2) * gap
}

/**
 * The path of an edge, and places for its label, the best first.
 * @param {Box[]} chain @param {(column: number) => number} left @param {number} nodeWidth
 */
function route(chain, left, nodeWidth) {
  const [from, to] = [chain[0], chain[chain.length - 1]]
  if (to.column <= from.column) {
    const [x0, x1] = [from, to].map(({ column }) => left(column) + nodeWidth)
    const [y0, y1] = [from.y + Math.sign(to.y - from.y) * (NODE_HEIGHT / 2 - 9), to.y - Math.sign(to.y - from.y) * 8]
    const bulge = Math.min(46, 20 + Math.abs(y1 - y0) / 12)
    return { d: `M${x0} ${y0}C${x0 + bulge} ${y0} ${x1 + bulge + 6} ${y1} ${x1 + 6} ${y1}`,
      arrow: `M${x1 + 1} ${y1}l7 -4v8z`, labels: [{ x: (x0 + x1) / 2 + bulge * 0.8, y: (y0 + y1) / 2 }] }
  }
  const curves = chain.slice(1).map((box, i) => ({
    x0: left(chain[i].column) + nodeWidth, y0: port(chain[i], chain[i].after, box),
    x1: left(box.column), y1: port(box, box.before, chain[i]),
  }))
  const d = curves.map(({ x0, y0, x1, y1 }, i) =>
    `${i ? 'L' : 'M'}${x0} ${y0}C${(x0 + x1) / 2} ${y0} ${(x0 + x1) / 2} ${y1} ${x1} ${y1}`).join('')
  const { x0, y0, x1, y1 } = curves[0]
  // Where edges fan out, a label near the target shows best which one it belongs to.
  const fan = Math.sign(from.after.length - chain[1].before.length)
  const along = [0.5 + fan * 0.3, 0.5, 0.5 + fan * 0.15, 0.7, 0.3].map((t) => ({
    x: x0 + (x1 - x0) * (1.5 * t * (1 - t) + t ** 3), y: y0 + (y1 - y0) * t * t * (3 - 2 * t) }))
  const inLanes = chain.slice(1, -1).map(({ column, y }) => ({ x: left(column) + nodeWidth / 2, y }))
  return { d, arrow: '', labels: [...inLanes, ...along] }
}
