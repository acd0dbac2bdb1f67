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

const PUBLIC_HEADER = /^(accept|accept-language|content-encoding|content-type|prefer|user-agent)$/i

/** @param {[string, unknown]} header */
function headerWithoutSecret([name, value]) {
  const isShown = PUBLIC_HEADER.test(name) || /^(|basic|bearer|token)$/i.test(fixedText(String(value)).trim())
  return [name, isShown ? value : MASK]
}

/** @param {string} uri */
const uriWithoutSecrets = (uri) => uri
  .replace(/([?&]password=)([^&]*)/g, (_, name, password) => name + hidden(password))
  .replace(LOGIN, (_, user, password) => `${user}${hidden(password)}@`)

/** A word or a short number, by the broker's rule. @param {string} word */
const isOrdinary = (word) => word.length <= 4 || /^(?!(.*[A-Z]){3})[A-Za-z]{1,15}\d?$/.test(word)

/** Without one, any part of the path may be the secret. @param {string} url @param {Record<string, any>} keys */
const hasLogin = (url, keys) => LOGIN.test(url) || url.includes('${secret.')
  || Boolean(keys['dest-oauth-token-uri'] || keys['dest-cert-file'])
  || Object.keys(keys['dest-headers'] ?? {}).some((name) => /^authorization$|api[-_]key$/i.test(name))

/** An API can expect its key in any parameter, or in the path. @param {string} url @param {boolean} showsWords */
function apiUrlWithoutSecrets(url, showsWords) {
  const [, server, path, query] = /^((?:[^/]*\/\/)?[^/?]*)([^?]*)(.*)$/s.exec(uriWithoutSecrets(url)) ?? []
  const isShown = (/** @type {string} */ text) => !text || showsWords && text.split(/[-_.:]/).every(isOrdinary)
  return server
    + path.replace(/[^/]+/g, (segment) => isShown(fixedText(segment)) ? segment : MASK)
    + query.replace(/([?&](?:[^=&]*=(?==*[^=&]))?)([^&]*)/g, (whole, name, value) => fixedText(value) ? name + MASK : whole)
}

/** @param {Record<string, any>} keys */
const apiWithoutSecrets = (keys) => Object.fromEntries(Object.entries(keys).map(([key, value]) => {
  const isUrl = /^dest-(oauth-token-)?uri$/.test(key) && typeof value === 'string'
  return [key, isUrl ? apiUrlWithoutSecrets(value, hasLogin(value, keys)) : value]
}))

/** @param {string} key @param {any} value */
function replacer(key, value) {
  if (value?.['dest-protocol'] === 'http') return apiWithoutSecrets(value)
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
