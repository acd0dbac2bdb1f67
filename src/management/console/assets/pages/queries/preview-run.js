// Runs a preview in the broker, and passes on its rows until it ends or is stopped.

import { ApiError, change, get, path } from '../../api.js'
import { problemText } from './model.js'

const POLL_MS = 500

/**
 * @typedef {object} Listener
 * @property {(outputs: Api.QueryOutput[]) => void} [onStart]
 * @property {(rows: Api.QueryPreviewRow[], counts: Api.QueryCounts) => void} onRows
 * @property {(error: unknown) => void} onEnd with null if all records were read; not called after `stop`
 */

/**
 * @param {string} vhost
 * @param {Api.QuerySql} script
 * @param {Listener} listener
 * @returns {() => void} stops it
 */
export function runPreview(vhost, script, { onStart, onRows, onEnd }) {
  let isStopped = false
  let wake = () => {}

  /** @param {string} own */
  async function follow(own) {
    for (let after = 0; !isStopped;) {
      /** @type {Promise<Api.QueryPreviewPage>} */
      const request = get(`${own}?after=${after}`)
      const { state, error, counts, rows, next } = await request.catch((failure) => {
        const isGone = failure instanceof ApiError && failure.status === 404
        throw isGone ? new Error('The preview has ended. It runs for at most 10 minutes.') : failure
      })
      if (isStopped) return
      after = next
      onRows(rows, counts)
      if (state === 'failed') throw new Error(problemText(/** @type {Api.QueryProblem} */ (error)))
      if (state === 'finished' || isStopped) return
      await new Promise((resolve) => {
        wake = () => resolve(null)
        setTimeout(resolve, POLL_MS)
      })
    }
  }

  async function run() {
    /** @type {Api.QueryPreview} */
    const { id, outputs } = await change('POST', path`query-previews/${vhost}`, script)
    const own = path`query-previews/${vhost}/${id}`
    try {
      if (!isStopped) onStart?.(outputs)
      await follow(own)
    } finally {
      // If this fails, the broker ends the preview when nobody polls it.
      change('DELETE', own).catch(() => {})
    }
  }

  run().then(() => null, (error) => error).then((error) => isStopped || onEnd(error))
  return () => {
    isStopped = true
    wake()
  }
}
