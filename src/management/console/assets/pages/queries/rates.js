// The rates of a query, from the counts that this page has seen.

import { rate } from '../../format.js'

/** Counts change only with commits, so a shorter time would make the rates jump. */
const SPAN_MS = 10_000

export class QueryRates {
  /** @type {{ at: number, counts: Api.QueryCounts }[]} */
  #seen = []

  /** @param {Api.QueryCounts} counts */
  add(counts) {
    const at = performance.now()
    // The query was created again.
    if (counts.read < (this.#seen.at(-1)?.counts.read ?? 0)) this.#seen = []
    this.#seen.push({ at, counts })
    while (this.#seen.length > 2 && at - this.#seen[1].at >= SPAN_MS) this.#seen.shift()
  }

  /** Per second; `null` until a second has passed. @param {'read' | 'written'} count */
  of(count) {
    const [first, last] = [this.#seen[0], this.#seen.at(-1)]
    if (!last || last.at - first.at < 1_000) return null
    return Math.max(0, last.counts[count] - first.counts[count]) * 1_000 / (last.at - first.at)
  }

  /** @param {'read' | 'written'} count */
  text(count) {
    const value = this.of(count)
    return value === null ? '–' : rate(value)
  }
}
