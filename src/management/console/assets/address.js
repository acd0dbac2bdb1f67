// The query of the page's address. Tabs and lists keep their state there, so a link shows the same view.

/** @returns {URLSearchParams} */
export const query = () => new URLSearchParams(location.hash.split('?')[1])

/**
 * Changes the query without opening the page again. Empty values are removed.
 * @param {Record<string, string>} changes
 * @param {URLSearchParams} [base]
 */
export function setQuery(changes, base = query()) {
  for (const [name, value] of Object.entries(changes)) {
    if (value) base.set(name, value)
    else base.delete(name)
  }
  const path = location.hash.split('?')[0] || '#/'
  history.replaceState(null, '', base.size > 0 ? `${path}?${base}` : path)
}
