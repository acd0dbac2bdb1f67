// Writes SQL. Names and values come from users and their records, so they are always quoted.

/** @param {string} name */
export const identifier = (name) => `\`${name.replaceAll('`', '``')}\``

/** @param {string} text */
const literal = (text) => `'${text.replaceAll("'", "''")}'`

/** Strings, quoted names and comments, or any other character. */
const TOKEN = /'[^']*'|`[^`]*`|"[^"]*"|--.*|\/\*[^]*?\*\/|[^]/g

/**
 * @param {string} name
 * @param {string[]} columns in SQL
 * @param {Api.QueryEndpoint} endpoint
 * @param {Record<string, string>} options
 */
export function createTable(name, columns, { connector, name: object, routing_key: key }, options) {
  const all = { connector, [connector === 'firehose' ? 'delivery-stream' : connector]: object,
    ...typeof key === 'string' && { 'routing-key': key }, ...options }
  const pairs = Object.entries(all).map(([option, value]) => `${literal(option)} = ${literal(value)}`)
  return `CREATE TABLE ${identifier(name)} (\n  ${columns.join(',\n  ')}\n) WITH (\n  ${pairs.join(',\n  ')}\n);\n`
}

/** `wanted`, with underscores until it is not taken. @param {string} wanted @param {(name: string) => boolean} isTaken */
export function unique(wanted, isTaken) {
  while (isTaken(wanted)) wanted += '_'
  return wanted
}

/** A name for a table over `endpoint` that `sql` does not have yet. @param {Api.QueryEndpoint} endpoint @param {string} sql */
export function tableName({ name }, sql) {
  const words = name.match(/[\p{L}\p{N}]+/gu)?.join('_') ?? 'records'
  return unique(words, (taken) => new RegExp(`\\b(TABLE|VIEW)\\s+\`?${taken}[\`\\s(]`, 'i').test(sql))
}

/** Adds a source before `sql`, and a SELECT from it if there is none. @param {string} sql @param {string} name @param {string} table */
export function withSource(sql, name, table) {
  const select = /\bSELECT\b/i.test(sql) ? '' : `SELECT * FROM ${identifier(name)};\n`
  return [table, sql.trim() && `${sql.trim()}\n`, select].filter(Boolean).join('\n')
}

/** Turns the last statement of `sql`, a SELECT, into an INSERT. @param {string} sql @param {string} name @param {string} table */
export function withTarget(sql, name, table) {
  let [start, isBetween] = [0, true]
  for (const { 0: token, index } of sql.matchAll(TOKEN)) {
    if (token === ';') isBetween = true
    else if (isBetween && !/^(\s|--|\/\*)/.test(token)) [start, isBetween] = [index, false]
  }
  return `${sql.slice(0, start)}${table}\nINSERT INTO ${identifier(name)}\n${sql.slice(start)}`
}
