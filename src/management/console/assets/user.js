// Who is logged in, and what that user may do.

/** @typedef {'management' | 'policymaker' | 'monitoring' | 'administrator'} Tag */

/** @type {Api.LoggedInUser} */
let user = { name: '', tags: [] }

/** @param {Api.LoggedInUser} next */
export function setUser(next) {
  user = next
}

export const userName = () => user.name

export const userTags = () => user.tags

/** @param {Tag} tag */
export const may = (tag) => user.tags.includes('administrator') || user.tags.includes(tag)

/** A team manages only its own virtual hosts and their application users. */
export const isTeam = () => may('policymaker') && !may('administrator')
