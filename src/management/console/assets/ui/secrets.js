// The passwords and keys of bridges, upstreams and moves, which the console never shows.

import { get } from '../api.js'
import { el, field } from '../dom.js'
import { parseJson, stringifyJson } from '../json.js'

/** The broker keeps a stored secret if it gets this in its place. */
const MASK = '********'

/** Whether it only names a secret of the configuration. @param {string} text */
export const isReference = (text) => /^\$\{secret\.[^}]*\}$/.test(text)

/** @param {string} text */
const hidden = (text) => text === '' || isReference(text) ? text : MASK

/** A user and a password, also without a scheme or escapes; but not a port, with an `@` in the query. */
const LOGIN = /^((?:[^:/]*:\/\/|(?![^:/]*:\/\/))[^:/[]*:)(?!\d+[/?])([^?]*|.*)@/s

/** A template without its variables and references. @param {string} template */
const fixedText = (template) => template.replace(/\$\{[^}]*\}/g, '')

const SECRET_PARAMETER = /([?&][^=&]*(?:auth|code|credential|key|pass|secret|sig|token)[^=&]*=)([^&]*)/gi
const PUBLIC_HEADER = /^(accept|accept-language|content-encoding|content-type|prefer|user-agent)$/i

/** @param {[string, unknown]} header */
function headerWithoutSecret([name, value]) {
  const isShown = PUBLIC_HEADER.test(name) || /^(|basic|bearer|token)$/i.test(fixedText(String(value)).trim())
  return [name, isShown ? value : MASK]
}

/** @param {string} uri */
const uriWithoutSecrets = (uri) => uri
  .replace(SECRET_PARAMETER, (whole, name, value) => uri.startsWith('http') && fixedText(value) ? name + MASK : whole)
  .replace(/([?&]password=)([^&]*)/g, (_, name, password) => name + hidden(password))
  .replace(LOGIN, (_, user, password) => `${user}${hidden(password)}@`)

/** @param {string} key @param {unknown} value */
function replacer(key, value) {
  if (/(uri|endpoint|^from|^management)$/.test(key)) {
    const each = (/** @type {unknown} */ uri) => typeof uri === 'string' ? uriWithoutSecrets(uri) : uri
    return Array.isArray(value) ? value.map(each) : each(value)
  }
  if (key === 'dest-headers' && value && typeof value === 'object') {
    return Object.fromEntries(Object.entries(value).map(headerWithoutSecret))
  }
  return typeof value === 'string' && /(client-secret|secret-access-key|session-token)$/.test(key) ? hidden(value) : value
}

/** A definition or a request with asterisks for its secrets. @template T @param {T} value @returns {T} */
export const withoutSecrets = (value) => parseJson(stringifyJson(value, replacer))

/**
 * A bridge or an upstream. A leader with release 0.5 ignores the query.
 * @param {string} path
 * @returns {Promise<Api.Parameter & { value: Record<string, any> }>}
 */
export const getWithoutSecrets = async (path) =>
  withoutSecrets(/** @type {any} */ (await get(`${path}?secrets=false`)))

/** A field for the password of a form's URIs, in which it would be visible. */
export function passwordField() {
  const input = el('input', { type: 'password', autocomplete: 'new-password' })
  const node = field('Password', input, 'For the user in the URI. Enter it again if you change the address.')

  /** @param {string} uri */
  function addTo(uri) {
    if (input.value === '') return uri
    const login = /^([^:/]*:\/\/[^:/?@]*)(:[^/?]*)?@/
    if (!login.test(uri)) throw new Error('Add the user to the URI, as in amqps://USER@HOST.')
    const password = isReference(input.value) ? input.value : encodeURIComponent(input.value).replaceAll('*', '%2A')
    return uri.replace(login, (_, user) => `${user}:${password}@`)
  }
  return { node, addTo }
}
