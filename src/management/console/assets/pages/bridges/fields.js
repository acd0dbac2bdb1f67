// The part of the bridge form that keeps, removes and renames the fields of JSON bodies.

import { el, field } from '../../dom.js'
import { stringifyJson } from '../../json.js'
import { jsonField, optional } from '../../ui/form.js'

const LISTS = [
  { key: 'keep-fields', label: 'Fields to keep', placeholder: 'All fields',
    hint: 'One path per line. All other fields are removed.' },
  { key: 'remove-fields', label: 'Fields to remove', placeholder: 'customer.email\nitems[*].note',
    hint: 'One path per line. A body that is not JSON is dead-lettered.' },
]

/** @param {Record<string, any>} rest the keys of the definition, from which those shown here are removed */
export function bodyFields(rest) {
  const lists = LISTS.map(({ key, label, placeholder, hint }) => {
    const input = el('textarea', { class: 'code', rows: 3, placeholder, spellcheck: 'false' },
      [rest[key] ?? []].flat().join('\n'))
    delete rest[key]
    return { key, input, node: field(label, input, hint) }
  })
  const before = rest['rename-fields']
  delete rest['rename-fields']
  const renames = jsonField('Fields to rename', { value: before ? stringifyJson(before, null, 2) : '', rows: 3,
    placeholder: '{"customer.zip": "postcode"}', hint: 'Paths and their new names, as JSON.' })

  function read() {
    const paths = lists.map(({ key, input }) => [key, input.value.split('\n').map((line) => line.trim()).filter(Boolean)])
    const renamed = renames.value()
    return { ...Object.fromEntries(paths.filter(([, list]) => list.length > 0)),
      ...(renamed && Object.keys(renamed).length > 0 && { 'rename-fields': renamed }) }
  }
  const isUsed = Boolean(before) || lists.some(({ input }) => input.value !== '')
  return { node: optional('Fields of JSON bodies', isUsed, ...lists.map(({ node }) => node), renames.node), read }
}
