// Lines over time, with axes and a tooltip.

import { el, fill, setText, svg } from '../dom.js'
import { time } from '../format.js'
import { card } from './card.js'

const HEIGHT = 180
const MARGIN = { top: 10, right: 8, bottom: 24, left: 46 }
/** Points further apart are not joined: nothing is known of the time in between. */
const GAP_MS = 90_000
const SPAN_MS_MIN = 60_000
/** The distances between labels of the time axis, in seconds. */
const STEPS_S = [15, 30, 60, 120, 300, 600, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200]
const LABEL_WIDTH = 80

const axisNumber = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
const axisMinute = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })
const axisSecond = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium', hourCycle: 'h23' })

/** @typedef {{ at: number, values: number[] }} Point */
/** @typedef {string | { name: string, colour: string }} Line `colour` is a class that sets `--series` */

/** Values by time. */
export class Series {
  /** @type {Point[]} */
  points = []

  /**
   * The change of value `n` per second over the last `seconds`; `null` if the history is shorter.
   * @param {number} n
   * @param {number} seconds
   */
  growth(n, seconds) {
    const last = this.points.at(-1)
    if (!last) return null
    const since = last.at - seconds * 1_000
    const first = this.points.findLast((point) => point.at <= since)
    if (!first || last.at - first.at > seconds * 2_000 + GAP_MS) return null
    return (last.values[n] - first.values[n]) * 1_000 / (last.at - first.at)
  }
}

/** Rates from counters: the differences between two answers. */
export class Rates {
  /** @type {Point | null} */
  before = null

  /**
   * @param {number[]} values
   * @returns {number[] | null} per second; `null` for the first answer and after a restart
   */
  next(values) {
    const now = { at: performance.now(), values }
    const before = this.before
    this.before = now
    if (!before || now.at - before.at > GAP_MS) return null
    const seconds = (now.at - before.at) / 1_000
    const rates = values.map((value, i) => (value - before.values[i]) / seconds)
    return rates.some((rate) => rate < 0) ? null : rates
  }
}

/**
 * A card with a chart. The pointer and the arrow keys show the values of a moment.
 * @param {object} options
 * @param {string} options.title
 * @param {Line[]} options.lines
 * @param {(value: number) => string} options.format
 * @param {Series} options.series
 * @param {string} [options.unit] follows each value, such as "/s"
 * @param {boolean} [options.isStacked] the lines are parts of a whole
 * @param {number} [options.height] of the plot, in pixels
 * @param {import('../dom.js').Child[]} [options.actions]
 */
export function chart({ title, lines: given, format, series, unit = '', isStacked = false, height = HEIGHT, actions }) {
  const lines = given.map((line, i) => typeof line === 'string' ? { name: line, colour: `series-${i}` } : line)
  const picture = svg('svg', { height, 'aria-hidden': 'true' })
  const cursor = svg('g', { class: 'cursor' })
  const tooltip = el('div', { class: 'tooltip', role: 'status', hidden: true })
  const plot = el('div', { class: 'plot', tabindex: '0', role: 'group', 'aria-label': `Chart: ${title}`,
    onpointermove: point, onpointerdown: point, onkeydown: step, onblur: () => choose(null),
    onpointerleave: (/** @type {PointerEvent} */ event) => event.pointerType === 'mouse' && choose(null) },
  picture, tooltip)
  const latest = lines.map(() => el('b'))
  const legend = el('div', { class: 'legend' }, ...lines.map((line, i) => entry(line, latest[i])))
  /** @type {number | null} the time that the tooltip shows */
  let chosenAt = null
  let scale = scaleOf([], 0, height, isStacked)

  /** @param {PointerEvent} event */
  function point(event) {
    choose(scale.timeAt(event.clientX - plot.getBoundingClientRect().left))
  }

  /** @param {KeyboardEvent} event */
  function step(event) {
    if (event.key === 'Escape') return choose(null)
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key]
    if (!direction) return
    event.preventDefault()
    const at = chosenAt === null ? scale.end : chosenAt + direction * (scale.end - scale.start) / 40
    choose(Math.min(scale.end, Math.max(scale.start, at)))
  }

  /** @param {number | null} at */
  function choose(at) {
    chosenAt = at
    const shown = at === null ? null : nearest(series.points, at)
    tooltip.hidden = !shown
    if (!shown) return fill(cursor)
    const x = scale.x(shown.at)
    fill(cursor, svg('path', { d: `M${x} ${MARGIN.top}V${scale.y(0)}` }), ...lines.map(({ colour }, i) =>
      svg('circle', { class: colour, cx: x, cy: scale.y(scale.top(shown, i)), r: 3.5 })))
    fill(tooltip, el('p', {}, time(shown.at)),
      ...lines.map((line, i) => entry(line, el('b', {}, format(shown.values[i]) + unit))))
    const left = x > plot.clientWidth / 2 ? x - tooltip.offsetWidth - 12 : x + 12
    tooltip.style.left = `${Math.max(0, left)}px`
  }

  function update() {
    const { points } = series
    const last = points.at(-1)
    latest.forEach((value, i) => setText(value, last ? format(last.values[i]) + unit : '–'))
    if (plot.clientWidth === 0) return
    scale = scaleOf(points, plot.clientWidth, height, isStacked)
    // The first line is the most important, so it is drawn last.
    const drawn = lines.map(({ colour }, i) => drawLine(points, i, colour, scale, isStacked)).reverse()
    fill(picture, ...axes(scale), ...drawn, cursor, points.length < 2 &&
      svg('text', { class: 'no-data', x: (scale.left + scale.right) / 2, y: height / 2 - 16 }, 'No data yet'))
    choose(chosenAt)
  }

  new ResizeObserver(update).observe(plot)
  update()
  const node = card({ title, actions }, el('div', { class: 'chart' }, legend, plot))
  return { node, update }
}

/** @param {{ name: string, colour: string }} line @param {HTMLElement} value */
const entry = ({ name, colour }, value) => el('span', { class: `entry ${colour}` }, el('span', {}, name), ' ', value)

/** @param {Point[]} points @param {number} at */
const nearest = (points, at) => points.reduce((/** @type {Point | null} */ best, point) =>
  best && Math.abs(best.at - at) < Math.abs(point.at - at) ? best : point, null)

/**
 * Where times and values are drawn.
 * @param {Point[]} points
 * @param {number} width
 * @param {number} height
 * @param {boolean} isStacked
 */
function scaleOf(points, width, height, isStacked) {
  /** @param {Point} point @param {number} i */
  const top = ({ values }, i) => isStacked ? values.slice(0, i + 1).reduce((sum, v) => sum + v, 0) : values[i]
  const highest = points.reduce((most, point) => Math.max(most, ...point.values.map((_, i) => top(point, i))), 0)
  const power = 10 ** Math.floor(Math.log10(Math.max(1, highest / 4)))
  const tick = power * ([1, 2, 5].find((n) => n * power * 4 >= highest) ?? 10)
  const ticks = Math.max(2, Math.ceil(highest / tick))
  const end = points.at(-1)?.at ?? Date.now()
  const start = Math.min(end - SPAN_MS_MIN, points[0]?.at ?? end)
  const [left, right, bottom] = [MARGIN.left, width - MARGIN.right, height - MARGIN.bottom]
  const round = (/** @type {number} */ n) => Math.round(n * 10) / 10
  return {
    start, end, left, right, tick, ticks, top,
    x: (/** @type {number} */ at) => round(left + (at - start) / (end - start) * (right - left)),
    y: (/** @type {number} */ value) => round(bottom - value / (tick * ticks) * (bottom - MARGIN.top)),
    timeAt: (/** @type {number} */ x) => start + (x - left) / (right - left) * (end - start),
  }
}

/** @typedef {ReturnType<typeof scaleOf>} Scale */

/** @param {Scale} scale */
function axes({ start, end, left, right, tick, ticks, x, y }) {
  const parts = []
  for (let n = 0; n <= ticks; n += 1) {
    const at = Math.round(y(n * tick)) + 0.5
    parts.push(svg('path', { class: n ? 'rule' : 'rule base', d: `M${left} ${at}H${right}` }),
      svg('text', { class: 'value', x: left - 8, y: at + 4 }, axisNumber.format(n * tick)))
  }
  const fits = (/** @type {number} */ seconds) => x(start + seconds * 1_000) - left >= LABEL_WIDTH
  const step = (STEPS_S.find(fits) ?? 86_400) * 1_000
  // Labels fall on round local times.
  const zone = new Date(end).getTimezoneOffset() * 60_000
  for (let at = Math.ceil((start - zone) / step) * step + zone; at <= end; at += step) {
    if (x(at) > right - LABEL_WIDTH / 4) break
    parts.push(svg('path', { class: 'rule base', d: `M${x(at)} ${y(0)}v4` }),
      svg('text', { class: 'time', x: x(at), y: y(0) + MARGIN.bottom - 6 }, (step < 60_000 ? axisSecond : axisMinute).format(at)))
  }
  return parts
}

/** @param {Point[]} points @param {number} i @param {string} colour @param {Scale} scale @param {boolean} isStacked */
function drawLine(points, i, colour, { x, y, top }, isStacked) {
  /** @type {Point[][]} */
  const stretches = []
  points.forEach((point, n) => {
    if (n === 0 || point.at - points[n - 1].at > GAP_MS) stretches.push([])
    stretches.at(-1)?.push(point)
  })
  const upper = (/** @type {Point[]} */ all) => `M${all.map((p) => `${x(p.at)} ${y(top(p, i))}`).join('L')}`
  const lower = (/** @type {Point[]} */ all) => all.toReversed().map(
    (p) => `L${x(p.at)} ${y(isStacked ? top(p, i - 1) : 0)}`).join('')
  return svg('g', { class: isStacked ? `${colour} stacked` : colour },
    (isStacked || i === 0) && svg('path', { class: 'area', d: stretches.map((s) => upper(s) + lower(s)).join('') }),
    svg('path', { class: 'line', d: stretches.map(upper).join('') }))
}

const SPARKLINE = { width: 64, height: 18 }

/** A small line without axes. @param {number[]} values @param {string} label */
export function sparkline(values, label) {
  const { width, height } = SPARKLINE
  const [least, most] = [Math.min(...values), Math.max(...values)]
  // What hardly changes is a flat line.
  const span = Math.max(most - least, most / 100, 1)
  const middle = (least + most) / 2
  const step = width / Math.max(1, values.length - 1)
  const d = values.map((value, i) => `${i ? 'L' : 'M'}${(i * step).toFixed(1)} ${
    ((0.5 - (value - middle) / span) * height).toFixed(1)}`)
  return svg('svg', { class: 'sparkline series-0', viewBox: `0 0 ${width} ${height}`, role: 'img',
    'aria-label': label }, svg('path', { class: 'line', d: d.join('') }))
}
