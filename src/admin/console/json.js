// JSON whose integers keep all their digits. JavaScript's numbers round those above 2^53, such as
// 64-bit IDs, so use these functions for everything that is shown, saved or sent.

/**
 * An integer that a number would round. It is exact as text and in `stringifyJson`. In arithmetic it
 * is the nearest number, where a BigInt would throw.
 */
class LargeInteger extends Number {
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

/** A number, or a `LargeInteger` in its place. @param {string} text */
export function exactNumber(text) {
  const isRounded = /^-?\d+$/.test(text) && !Number.isSafeInteger(Number(text))
  return isRounded ? /** @type {number} */ (/** @type {unknown} */ (new LargeInteger(String(BigInt(text))))) : Number(text)
}

/** @param {unknown} value @returns {boolean} */
export const isLarge = (value) => value instanceof LargeInteger

/** Like `typeof`, but a `LargeInteger` is a number. @param {unknown} value */
export const typeOf = (value) => isLarge(value) ? 'number' : typeof value

/**
 * Not every browser has `JSON.rawJSON`, so large integers pass through the built-in functions as
 * strings with this prefix. It is random, so that no message can contain it.
 */
const MARK = `${crypto.getRandomValues(new Uint32Array(4)).join('-')}:`
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, 'g')

/** A pattern for whole strings would overflow the stack on a large body. */
const TOKEN = /\\.|"|-?\d[\d.e+-]*/gi

/** Like `JSON.parse`. @param {string} text @returns {any} */
export function parseJson(text) {
  // This also validates the text, and its errors have the original positions.
  const rounded = JSON.parse(text)
  if (!/(?:^|[\s:,[])-?\d{16}/.test(text)) return rounded
  let isInString = false
  const marked = text.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString
    return !isInString && token.length >= 16 && isLarge(exactNumber(token)) ? `"${MARK}${token}"` : token
  })
  return JSON.parse(marked, (_, value) =>
    typeof value === 'string' && value.startsWith(MARK) ? new LargeInteger(value.slice(MARK.length)) : value)
}

/**
 * Like `JSON.stringify`.
 * @param {unknown} value
 * @param {((key: string, value: any) => unknown) | null} [replacer]
 * @param {number} [indent]
 */
export function stringifyJson(value, replacer, indent) {
  return JSON.stringify(value, function (key, converted) {
    const own = isLarge(this[key]) ? this[key] : converted
    const replaced = replacer ? replacer(key, own) : own
    return isLarge(replaced) ? `${MARK}${replaced}` : replaced
  }, indent)?.replace(MARKED, '$1')
}
