// Pages about one object, and lists, that explain themselves when the broker refuses to show them.

import { ApiError, get } from '../api.js'
import { el, fill, patch } from '../dom.js'
import { refreshGuards } from '../permissions.js'
import { linkButton } from './button.js'
import { card, emptyState, slot } from './card.js'

/** @typedef {import('../dom.js').Child} Child */
/** @typedef {{ content: Child[], refresh: () => Promise<void> }} View */

/**
 * Why there is nothing to show. Other errors are thrown again.
 * @param {unknown} error
 * @param {Parameters<typeof emptyState>[0]} missing what a 404 means
 */
function refusal(error, missing) {
  if (!(error instanceof ApiError) || ![403, 404].includes(error.status)) throw error
  return card({}, emptyState(error.status === 404 ? missing
    : { icon: 'lock', title: 'You do not have permission to see this', text: error.message }))
}

/** A view that says why if it cannot be loaded. @param {View} view @returns {View} */
export function explained({ content, refresh }) {
  const [body, reason] = [el('div', { class: 'stack' }, ...content), slot()]
  return { content: [reason.node, body], refresh: async () => {
    const refused = await refresh().then(() => null, (error) => refusal(error, { icon: 'search', title: 'Not found',
      text: 'It may have been deleted.' }))
    reason.update(refused)
    body.hidden = refused !== null
  } }
}

/**
 * The actions, badges and content of a page, which appear once its object is loaded.
 * @template [T=unknown]
 * @param {object} options
 * @param {string} options.what in sentence case: "Topic"
 * @param {string} options.path below `api/`
 * @param {[label: string, href: string]} options.back offered if the object does not exist
 * @param {(object: T) => Child[]} options.badges
 * @param {(current: () => T) => HTMLElement[]} options.actions
 * @param {(current: () => T) => View} options.build
 */
export function objectPage({ what, path, back, badges, actions, build }) {
  /** @type {T} */
  let latest
  /** @type {View | null} */
  let view = null
  const [body, labels] = [el('div', { class: 'stack' }), el('span', { class: 'badges' })]
  const buttons = actions(() => latest)
  const showButtons = () => buttons.forEach((button) => { button.hidden = view === null })

  async function refresh() {
    try {
      latest = await get(path)
    } catch (error) {
      patch(body, refusal(error, { icon: 'search', title: `${what} not found`, text: 'It may have been deleted.',
        actions: [linkButton(...back)] }))
      fill(labels)
      view = null
      return showButtons()
    }
    if (!view) {
      view = build(() => latest)
      fill(body, ...view.content)
      showButtons()
      refreshGuards()
    }
    patch(labels, ...badges(latest))
    await view.refresh()
  }
  showButtons()
  return { badges: labels, actions: buttons, content: [body], refresh }
}
