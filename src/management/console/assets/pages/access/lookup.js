// Loads the subject of a detail page, which may not exist.

import { ApiError, get } from '../../api.js'
import { el, link } from '../../dom.js'
import { linkButton } from '../../ui/button.js'
import { card, emptyState, stack } from '../../ui/card.js'

/**
 * The object at `path`; `null` if there is none.
 * @template [T=unknown]
 * @param {string} path
 * @returns {Promise<T | null>}
 */
export const find = (path) => /** @type {Promise<T>} */ (get(path)).catch((error) => {
  if (error instanceof ApiError && error.status === 404) return null
  throw error
})

/** The length of a list, without loading it. @param {string} path @returns {Promise<number>} */
export async function total(path) {
  /** @type {Api.Page<unknown>} */
  const answer = await get(`${path}${path.includes('?') ? '&' : '?'}page=1&page_size=1`)
  return answer.total_count
}

/**
 * Shows `content` while its subject exists, and an empty state otherwise.
 * @param {{ icon: import('../../ui/icons.js').IconName, title: string, text: string, back: [string, string] }} missing
 *   `back` is a label and a page
 * @param {HTMLElement[]} actions hidden with the content
 * @param {...import('../../dom.js').Child} content
 */
export function existing({ back: [label, page], ...missing }, actions, ...content) {
  const found = stack(...content)
  const gone = el('div', { hidden: true },
    card({}, emptyState({ ...missing, actions: [linkButton(label, link(page))] })))
  /** @param {boolean} exists */
  function update(exists) {
    for (const node of [found, ...actions]) node.hidden = !exists
    gone.hidden = exists
  }
  return { content: [found, gone], update }
}
