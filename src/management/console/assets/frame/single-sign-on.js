// The browser's part of single sign-on: to the provider and back. The broker exchanges the code, so no
// token reaches a script.

import { ApiError, finishSingleSignOn, startSingleSignOn } from '../api.js'

/** The page that the user wanted. It is only ever used as a fragment, so it cannot lead elsewhere. */
const WANTED = 'isthmus.wanted-page'
/** A new leader is elected within seconds, and codes last about a minute. */
const ATTEMPTS = 15
const RETRY_MS = 1_000

export async function goToProvider() {
  const url = await startSingleSignOn(location.origin + location.pathname)
  sessionStorage.setItem(WANTED, location.hash)
  location.assign(url)
}

/**
 * Completes the login if the provider has just redirected here.
 * @returns {Promise<Api.LoggedInUser | null>}
 */
export async function returnFromProvider() {
  const response = new URLSearchParams(location.search)
  if (!response.has('state') || !(response.has('code') || response.has('error'))) return null
  // The code must not stay in the history.
  const clean = new URL(location.href)
  clean.search = ''
  clean.hash = sessionStorage.getItem(WANTED) ?? ''
  sessionStorage.removeItem(WANTED)
  history.replaceState(null, '', clean)
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await finishSingleSignOn(Object.fromEntries(response))
    } catch (error) {
      if (!(error instanceof ApiError && [0, 503].includes(error.status)) || attempt === ATTEMPTS) throw error
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
  }
}
