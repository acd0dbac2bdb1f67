// JSON whose integers keep all their digits. JavaScript's numbers round those above 2^53, such as
// 64-bit IDs, so use these functions for everything that is shown, saved or sent.

/**
 * A numeral that a number would change. It is exact as text and in `stringifyJson`. In arithmetic it
 * is the nearest number, where a BigInt would throw.
 */
class ExactNumber extends Number {
  #digits

  /** @param {string} digits */
  constructor(digits) {
    super(digits)
    this.#digits = digits
  }

  toString() { return this.#digits }

  /** Keeps values apart where `JSON.stringify` builds a key or compares. */
  toJSON() { return this.#digits }
}

class LargeInteger extends ExactNumber {}

/** A number, or a `LargeInteger` in its place. @param {string} text */
export function exactNumber(text) {
  const isRounded = /^-?\d+$/.test(text) && !Number.isSafeInteger(Number(text))
  return isRounded ? /** @type {number} */ (/** @type {unknown} */ (new LargeInteger(String(BigInt(text))))) : Number(text)
}

/** @param {unknown} value @returns {boolean} */
export const isLarge = (value) => value instanceof LargeInteger

/** Like `typeof`, but an `ExactNumber` is a number. @param {unknown} value */
export const typeOf = (value) => value instanceof ExactNumber ? 'number' : typeof value

/**
 * Not every browser has `JSON.rawJSON`, so exact numbers pass through the built-in functions as
 * strings with this prefix. It is random, so that no message can contain it.
 */
const MARK = `${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`
const MARKED = new RegExp(`"${MARK}([^"]+)"`, 'g')

/** A pattern for whole strings would overflow the stack on a large body. */
const TOKEN = /\\.|"|-?\d[\d.e+-]*/gi

const isDecimal = (/** @type {string} */ token) => /[.e]/i.test(token)

/**
 * Like `JSON.parse`.
 * @param {string} text
 * @param {{ keepsDecimals?: boolean }} [options] for users' data, in which 1.0 is not the integer 1
 * @returns {any}
 */
export function parseJson(text, { keepsDecimals } = {}) {
  // This also validates the text, and its errors have the original positions.
  const rounded = JSON.parse(text)
  if (!keepsDecimals && !/(?:^|[\s:,[])-?\d{16}/.test(text)) return rounded
  let isInString = false
  const marked = text.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString
    if (isInString || token === '"') return token
    const wouldChange = isDecimal(token) ? keepsDecimals && String(Number(token)) !== token
      : token.length >= 16 && isLarge(exactNumber(token))
    return wouldChange ? `"${MARK}${token}"` : token
  })
  return JSON.parse(marked, (_, value) => {
    if (typeof value !== 'string' || !value.startsWith(MARK)) return value
    const token = value.slice(MARK.length)
    return isDecimal(token) ? new ExactNumber(token) : new LargeInteger(token)
  })
}

/**
 * Like `JSON.stringify`.
 * @param {unknown} value
 * @param {((key: string, value: any) => unknown) | null} [replacer]
 * @param {number} [indent]
 */
export function stringifyJson(value, replacer, indent) {
  return JSON.stringify(value, function (key, converted) {
    const own = this[key] instanceof ExactNumber ? this[key] : converted
    const replaced = replacer ? replacer(key, own) : own
    return replaced instanceof ExactNumber ? `${MARK}${replaced}` : replaced
  }, indent)?.replace(MARKED, '$1')
}
