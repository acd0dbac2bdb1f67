// A search through one or more streams, one request at a time.

import { ApiError } from '../../api.js'
import { loadMessages } from './messages.js'

/** @typedef {import('./messages.js').Source & { messages: number }} Source */

export class Scan {
  /** @type {import('./messages.js').Message[]} oldest first */
  matches = []
  searched = 0
  /** @type {string[]} why shards were skipped */
  skipped = []
  /** The streams that are not finished, in the order of their next request. */
  #cursors

  /** @param {Source[]} sources @param {Record<string, string>} conditions */
  constructor(sources, conditions) {
    this.#cursors = sources.map((source) => ({ source, conditions, remaining: source.messages }))
  }

  get isDone() { return this.#cursors.length === 0 }

  /** An estimate until each stream has answered once. */
  get remaining() { return this.#cursors.reduce((sum, { remaining }) => sum + remaining, 0) }

  /** Searches the next part. After an error, it can be called again. @param {number} wanted the most new matches */
  async step(wanted) {
    const [{ source, conditions }] = this.#cursors
    // A busy shard must not use up the limit alone.
    const limit = String(Math.ceil(wanted / this.#cursors.length))
    const page = await loadMessages(source, { ...conditions, limit }).catch((error) => {
      if (!source.shard || !(error instanceof ApiError) || ![403, 404].includes(error.status)) throw error
      this.skipped.push(`${source.shard}: ${error.message}`)
      return null
    })
    this.#cursors.shift()
    if (!page) return
    const { messages, looked_at: searched, next, remaining } = page
    this.searched += searched
    this.matches = [...this.matches, ...messages].sort((a, b) => a.appended_at - b.appended_at)
    // With a fixed end, the search finishes even if publishers are faster.
    if (next !== null) {
      this.#cursors.push({ source, remaining, conditions: { ...conditions, from: String(next), until: String(next + remaining) } })
    }
  }
}
