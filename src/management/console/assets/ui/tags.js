// The tags of an AWS resource: as badges, and as a field.

import { badge, badges } from './badge.js'
import { pairsField } from './form.js'

/** False if there are none. @param {Record<string, string>} tags */
export function tagBadges(tags) {
  const all = Object.entries(tags).map(([key, value]) => badge(value ? `${key}: ${value}` : key))
  return all.length > 0 && badges(...all)
}

/** Its value has only the changes; `null` removes a tag. @param {Record<string, string>} initial */
export function tagsField(initial) {
  const pairs = pairsField('tag', Object.entries(initial).map(([name, value]) => ({ name, value })))

  function value() {
    const now = new Map(pairs.value().map(({ name, value }) => [name, value]))
    const removed = Object.keys(initial).filter((key) => !now.has(key)).map((key) => [key, null])
    return Object.fromEntries([...removed, ...[...now].filter(([key, text]) => initial[key] !== text)])
  }
  return { node: pairs.node, value }
}
