// The history that the broker keeps: 10 minutes of each object, and a day of the totals.

import { get } from './api.js'
import { Series } from './ui/chart.js'

/** Rates are measured over this time, or between neighbours that are further apart. */
const RATE_MS = 4_500
const MINUTE_MS = 60_000
const MINUTES_10_MS = 600_000

/** @typedef {{ at: number, values: number[] }} Point */

/** Some series of the broker or of one object. */
export class History {
  /** @type {Point[]} */
  points = []
  /** The rates of the counts, per second. */
  rates = new Series()
  /** The amounts, as they were. */
  amounts = new Series()

  /**
   * @param {string} path below `api/`
   * @param {string[]} counts series that only grow
   * @param {string[]} amounts
   * @param {number} [spanMs] how far back
   */
  constructor(path, counts, amounts, spanMs = MINUTES_10_MS) {
    this.path = path
    this.counts = counts
    this.names = [...counts, ...amounts]
    this.spanMs = spanMs
  }

  /** Gets what is new since the last time. */
  async refresh() {
    const last = this.points.at(-1)?.at
    // The broker's default is 10 minutes, which does not depend on the browser's clock.
    const from = last !== undefined ? `&from=${last + 1}`
      : this.spanMs === MINUTES_10_MS ? '' : `&from=${Date.now() - this.spanMs}`
    /** @type {Omit<Api.StatsHistory, 'interval_s'>} */
    const { timestamps, series } = await /** @type {Promise<Api.StatsHistory>} */ (
      get(`${this.path}?series=${this.names.join(',')}${from}`))
      .catch((error) => {
        // The object has been deleted, which its page reports.
        if (error.status === 404) return { timestamps: [], series: {} }
        throw error
      })
    for (const [i, at] of timestamps.entries()) {
      this.points.push({ at, values: this.names.map((name) => series[name][i]) })
    }
    const newest = this.points.at(-1)?.at ?? 0
    let kept = -Infinity
    this.points = this.points.filter(({ at }) => {
      // Points that arrive while the page is open are a second apart, and it may be open for days.
      const isDense = at < newest - MINUTES_10_MS && at - kept < MINUTE_MS
      if (isDense || at < newest - this.spanMs) return false
      kept = at
      return true
    })
    this.rates.points = this.points.flatMap((point, i) => {
      const before = this.before(i)
      if (!before) return []
      const seconds = (point.at - before.at) / 1_000
      // Counts restart when another node leads.
      const values = this.counts.map((_, n) => Math.max(0, (point.values[n] - before.values[n]) / seconds))
      return [{ at: point.at, values }]
    })
    this.amounts.points = this.points.map(({ at, values }) => ({ at, values: values.slice(this.counts.length) }))
  }

  /** The point from which the rate at point `i` is measured. @param {number} i */
  before(i) {
    let at = i
    while (at > 0 && this.points[i].at - this.points[at].at < RATE_MS) at -= 1
    return at < i ? this.points[at] : null
  }
}
