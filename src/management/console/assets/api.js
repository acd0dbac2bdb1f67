// Asks the management API. The login is a cookie that scripts cannot read; the broker knows by a header
// that this is the console, and then lets no 401 open the browser's password dialog.

import { parseJson, stringifyJson } from './json.js'

/** Tells the broker who asks. */
const CONSOLE = { 'x-isthmus-console': '1' }

/** Set while there is a login, so that nobody is asked who has none. */
const HAS_LOGIN = 'isthmus.login'
/** Its value for a session of single sign-on. */
const SINGLE_SIGN_ON = 'single-sign-on'
/** When that session is to be refreshed. All tabs share it, as they share the cookie. */
const REFRESH_AT = 'isthmus.refresh-at'
/** Set after a logout or a refusal: the provider may still have a session, and must ask who is there. */
const REAUTHENTICATE = 'isthmus.reauthenticate'
const REFRESH_RETRY_MS = 5_000
const TIMEOUT_MS = 30_000
/**
 * Only an answer beside `api/login` can renew the cookie, and the page of a queue, say, asks for none.
 */
const RENEW_EVERY_MS = 900_000
/** Importing large definitions and starting many moves take minutes. */
const LONG_TIMEOUT_MS = 600_000

/**
 * `T` where the fields `Key` are known to be set.
 * @template T
 * @template {keyof T} Key
 * @typedef {T & { [K in Key]-?: NonNullable<T[K]> }} With
 */

/** Why a request failed, in the broker's own words. */
export class ApiError extends Error {
  /**
   * @param {number} status 0 if no answer came
   * @param {string} reason
   * @param {unknown} [body]
   */
  constructor(status, reason, body) {
    super(reason)
    this.status = status
    this.body = body
  }
}

/** @type {() => void} */
let onLoggedOut = () => {}

/** @param {() => void} callback called when the broker no longer accepts the login */
export function whenLoggedOut(callback) {
  onLoggedOut = callback
}

/**
 * A path below `api/`, with each name encoded.
 * @param {TemplateStringsArray} parts
 * @param {...string} names
 */
export function path(parts, ...names) {
  return parts.reduce((whole, part, i) => whole + encodeURIComponent(names[i - 1] ?? '') + part)
}

/**
 * Logs in and returns who that is.
 * @param {string} name
 * @param {string} password
 * @returns {Promise<Api.LoggedInUser>}
 */
export async function logIn(name, password) {
  /** @type {Api.LoggedInUser} */
  const user = await send('POST', 'login', /** @satisfies {Api.Login} */ ({ username: name, password }))
  localStorage.setItem(HAS_LOGIN, 'yes')
  localStorage.removeItem(REFRESH_AT)
  return user
}

/**
 * How users can log in. If the broker cannot say, the password form will report why.
 * @returns {Promise<Partial<Api.LoginMethods>>}
 */
export const loginSettings = () => /** @type {Promise<Api.LoginMethods>} */ (send('GET', 'auth')).catch(() => ({}))

/** Why the API serves nobody, not even a login; `null` if it does. @returns {Promise<string | null>} */
export const whyUnavailable = () => send('GET', 'auth')
  .then(() => null, (error) => error.status === 503 || error.status === 0 ? error.message : null)

/** @param {string} redirectUri @returns {Promise<string>} the provider's login page */
export async function startSingleSignOn(redirectUri) {
  const reauthenticate = localStorage.getItem(REAUTHENTICATE) !== null
  return /** @type {Api.OidcRedirect} */ (await send('POST', 'oidc-login',
    /** @satisfies {Api.OidcLogin} */ ({ redirect_uri: redirectUri, reauthenticate }))).url
}

/** @param {Record<string, string>} response the provider's @returns {Promise<Api.LoggedInUser>} */
export async function finishSingleSignOn(response) {
  localStorage.setItem(REAUTHENTICATE, 'yes')
  /** @type {Api.OidcSession} */
  const session = await send('POST', 'oidc-callback', response)
  localStorage.removeItem(REAUTHENTICATE)
  localStorage.setItem(HAS_LOGIN, SINGLE_SIGN_ON)
  scheduleRefresh(session)
  return session
}

/** @param {Api.OidcSession} session */
function scheduleRefresh({ can_refresh: canRefresh, expires_in: seconds }) {
  if (canRefresh) localStorage.setItem(REFRESH_AT, String(Date.now() + Math.max(1, seconds * 0.75) * 1_000))
  else localStorage.removeItem(REFRESH_AT)
}

/** @type {Promise<void> | null} */
let refreshing = null

/** Extends a single sign-on session that is about to expire, or has expired while no tab was open. */
async function refreshIfDue() {
  if (Date.now() < Number(localStorage.getItem(REFRESH_AT) ?? Infinity)) return
  await (refreshing ??= /** @type {Promise<Api.OidcSession>} */ (send('POST', 'oidc-refresh')).then(scheduleRefresh, (error) => {
    if ([401, 403].includes(error.status)) localStorage.removeItem(REFRESH_AT)
    else localStorage.setItem(REFRESH_AT, String(Date.now() + REFRESH_RETRY_MS))
  }).finally(() => { refreshing = null }))
}

/** Ends the login in this browser, in all its tabs. */
export async function logOut() {
  const isSingleSignOn = localStorage.getItem(HAS_LOGIN) === SINGLE_SIGN_ON
  const { logout_url: next } = isSingleSignOn ? await loginSettings() : {}
  // A refresh that ends later would set the cookie again.
  await refreshing
  localStorage.removeItem(REFRESH_AT)
  await send('DELETE', 'login')
  localStorage.removeItem(HAS_LOGIN)
  if (isSingleSignOn) localStorage.setItem(REAUTHENTICATE, 'yes')
  // The page is being left: the caller must not reload it.
  if (next) await new Promise(() => location.assign(next))
}

/** Who is logged in; `null` if nobody is. @returns {Promise<Api.LoggedInUser | null>} */
export async function whoIs() {
  if (!localStorage.getItem(HAS_LOGIN)) return null
  await refreshIfDue()
  return /** @type {Promise<Api.LoggedInUser>} */ (send('GET', 'whoami')).catch((error) => {
    if (error.status === 401) localStorage.removeItem(HAS_LOGIN)
    return null
  })
}

/**
 * @template [T=unknown] the response, inferred from the caller's annotation
 * @param {string} target a path below `api/`, with its query
 * @returns {Promise<T>}
 */
export const get = (target) => ask('GET', target)

/**
 * @template [T=unknown]
 * @param {'POST' | 'PUT' | 'DELETE'} method
 * @param {string} target
 * @param {unknown} [body]
 * @returns {Promise<T>}
 */
export const change = (method, target, body) => ask(method, target, body)

/**
 * The same request with names in the query where a proxy could change them in the path: many decode
 * `%2F` there.
 * @param {string} target
 */
export function safe(target) {
  const [path, query] = target.split('?')
  /** @type {string[]} */
  const names = []
  const segments = path.split('/').map((segment) => {
    // Browsers take `.` and `..` out of paths.
    if (!['', '-', '.', '..'].includes(segment) && !segment.includes('%')) return segment
    names.push(`in=${segment}`)
    return '-'
  })
  if (names.length === 0) return target
  return `${segments.join('/')}?${[...names, ...query ? [query] : []].join('&')}`
}

let renewedAt = Date.now()

/**
 * @template [T=unknown]
 * @param {string} method
 * @param {string} target
 * @param {unknown} [body]
 * @returns {Promise<T>}
 */
async function ask(method, target, body) {
  await refreshIfDue()
  if (Date.now() - renewedAt > RENEW_EVERY_MS) {
    renewedAt = Date.now()
    send('GET', 'whoami').catch(() => {})
  }
  try {
    return await send(method, target, body)
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) onLoggedOut()
    throw error
  }
}

/**
 * @template [T=unknown]
 * @param {string} method
 * @param {string} target
 * @param {unknown} [body]
 * @returns {Promise<T>}
 */
async function send(method, target, body) {
  /** @type {Record<string, string>} */
  const headers = { ...CONSOLE }
  if (body !== undefined) headers['content-type'] = 'application/json'
  const isLong = method === 'POST' && /^(definitions|migration)/.test(target) || target === 'old-brokers'
  const answer = await reach(`api/${safe(target)}`, {
    method, headers, body: typeof body === 'string' ? body : stringifyJson(body),
    signal: AbortSignal.timeout(isLong ? LONG_TIMEOUT_MS : TIMEOUT_MS),
  })
  const text = await answer.text()
  /** @type {T & (Api.ErrorResponse | null)} */
  const json = parsed(text, USER_DATA.test(target))
  if (answer.ok) return json
  // What is refused before the API sees it is refused in plain text.
  const isPlain = answer.headers.get('content-type')?.startsWith('text/plain') && text.trim()
  const reason = json?.reason ?? json?.error ?? (isPlain || `HTTP ${answer.status}`)
  throw new ApiError(answer.status, reason, json)
}

/**
 * Follows a response with a JSON document on each line. Yields those that arrived together.
 * @template [T=unknown]
 * @param {string} target
 * @param {AbortSignal} signal
 * @returns {Promise<AsyncIterable<T[]>>}
 */
export async function lines(target, signal) {
  await refreshIfDue()
  const answer = await reach(`api/${safe(target)}`, { headers: CONSOLE, signal })
  if (!answer.ok || !answer.body) throw new ApiError(answer.status, parsed(await answer.text())?.reason ?? `HTTP ${answer.status}`)
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader()
  return (async function* () {
    let rest = ''
    for (let read = await reader.read(); !read.done; read = await reader.read()) {
      const all = (rest + read.value).split('\n')
      rest = all.pop() ?? ''
      yield all.filter(Boolean).map((line) => parseJson(line))
    }
  })()
}

/** Responses with messages or query results. */
const USER_DATA = /^(query-previews\/|(queues|streams)\/[^/]+\/[^/]+\/messages(\?|$))/

/** @param {string} text @param {boolean} [keepsDecimals] */
function parsed(text, keepsDecimals) {
  try {
    return parseJson(text, { keepsDecimals })
  } catch {
    return null
  }
}

/** @param {string} url @param {RequestInit} options */
async function reach(url, options) {
  try {
    return await fetch(url, { credentials: 'same-origin', cache: 'no-store', ...options })
  } catch {
    throw new ApiError(0, 'The broker does not answer')
  }
}

/** @returns {Promise<Pick<Api.Vhost, 'name'>[]>} */
export const vhostNames = () => get('vhosts?columns=name')

/**
 * What publishers are held back for want of: `memory`, `disk`.
 * @returns {Promise<string[]>}
 */
export async function alarms() {
  try {
    await get('health/checks/alarms')
    return []
  } catch (error) {
    const found = error instanceof ApiError
      ? /** @type {Extract<Api.HealthCheck, { alarms: unknown }> | null} */ (error.body)?.alarms : null
    if (!Array.isArray(found)) throw error
    return [...new Set(found.map((alarm) => alarm.resource))]
  }
}

/**
 * @typedef {object} Health what the node that serves this page says of itself, also without a login
 * @property {'single' | 'leader' | 'standby' | 'replica'} role
 * @property {string} version
 * @property {number} uptime_s
 * @property {string[]} alarms
 * @property {string} [reason] why it is not ready
 * @property {boolean} [no_majority]
 * @property {string[]} [advice]
 */

/** @returns {Promise<Health>} */
export async function health() {
  // It has the same report as `health/ready`, whose status 503 browsers would log as an error.
  const answer = await reach('health/live', { signal: AbortSignal.timeout(TIMEOUT_MS) })
  const report = parsed(await answer.text())
  if (report?.role) return report
  throw new ApiError(answer.status, 'The node does not report its health')
}

/**
 * The node's metrics, by name and labels as in `/metrics`, without their common prefix.
 * @returns {Promise<Map<string, number>>}
 */
export async function metrics() {
  const answer = await reach('metrics', { signal: AbortSignal.timeout(TIMEOUT_MS) })
  if (!answer.ok) throw new ApiError(answer.status, 'The node does not report its metrics')
  const found = new Map()
  for (const line of (await answer.text()).split('\n')) {
    const end = line.lastIndexOf(' ')
    if (end > 0 && !line.startsWith('#')) {
      found.set(line.slice(0, end).replace(/^isthmus_/, ''), Number(line.slice(end + 1)))
    }
  }
  return found
}
