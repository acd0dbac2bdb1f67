// The limits of a user or a virtual host, with their usage.

import { path } from '../../api.js'
import { el } from '../../dom.js'
import { bytes, count } from '../../format.js'
import { button } from '../../ui/button.js'
import { meter } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { bytesField, numberField } from '../../ui/form.js'
import { table } from '../../ui/table.js'

/** @typedef {{ name: string, label: string, of?: 'user' | 'vhost', format: (n: number) => string, unit?: string }} Limit */
/** @typedef {Limit & { max: number | null, used?: number, note: string }} Row */

/** @type {Limit[]} */
const LIMITS = [
  { name: 'max-connections', label: 'Connections', format: count },
  { name: 'max-channels', label: 'Channels', of: 'user', format: count },
  { name: 'max-queues', label: 'Queues', of: 'vhost', format: count },
  { name: 'max-bytes', label: 'Storage', of: 'vhost', format: bytes, unit: 'GiB' },
  { name: 'max-publishes-per-second', label: 'Messages per second', format: count },
  { name: 'max-publish-bytes-per-second', label: 'Bytes per second', format: bytes, unit: 'MiB' },
]

/** @param {'user' | 'vhost'} kind @param {string} owner */
export function limitsCard(kind, owner) {
  /** @type {Row[]} */
  let rows = []
  const list = table({
    caption: 'Limits', description: `Rate limits apply to publishing.${kind === 'vhost' ? ' Storage includes the trash.' : ''}`,
    key: (/** @type {Row} */ { name }) => name,
    actions: [button('Edit limits', () => edit(kind, owner, rows), { icon: 'edit', tag: kind === 'user' ? 'policymaker' : 'administrator' })],
    columns: [
      { label: 'Resource', text: ({ label }) => label },
      { label: 'Maximum', text: ({ max, format }) => max === null ? 'Unlimited' : format(max), note: ({ note }) => note },
      { label: 'Usage', content: usage },
    ],
  })
  /**
   * @param {Record<string, number>} limits
   * @param {Record<string, number | undefined>} used
   * @param {(name: string) => string} [origin] who has set a limit
   */
  function update(limits, used, origin = () => '') {
    // A negative limit is none, as in RabbitMQ.
    rows = LIMITS.filter(({ of = kind }) => of === kind)
      .map((limit) => ({ ...limit, max: limits[limit.name] >= 0 ? limits[limit.name] : null, used: used[limit.name],
        note: limits[limit.name] >= 0 ? origin(limit.name) : '' }))
    list.update(rows)
  }
  return { node: list.node, update }
}

/** @param {Row} row */
function usage({ max, used, format }) {
  if (used === undefined) return el('span', { class: 'muted' }, '–')
  if (max === null) return format(used)
  const part = max === 0 ? 1 : used / max
  return meter(`${format(used)} of ${format(max)}`, part, `${Math.round(part * 100)}%`)
}

/** @param {'user' | 'vhost'} kind @param {string} owner @param {Row[]} rows */
function edit(kind, owner, rows) {
  const fields = rows.map((row) => ({ ...row,
    input: (row.unit ? bytesField : numberField)(row.label, { value: row.max, unit: row.unit, placeholder: 'Unlimited' }) }))
  ask({
    title: `Edit limits of ${owner}`, action: 'Save', done: 'Limits saved.',
    content: fields.map(({ input }) => input.node),
    requests: () => fields.filter(({ input, max }) => String(input.value()) !== String(max)).map(({ input, name }) => {
      const [value, at] = [input.value(), path`${kind}-limits/${owner}/${name}`]
      return value === null ? { method: 'DELETE', path: at } : { method: 'PUT', path: at,
        body: /** @satisfies {Api.SetLimit} */ ({ value }) }
    }),
  })
}
