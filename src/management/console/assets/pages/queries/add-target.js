// The dialog that turns a SELECT into an INSERT, with a table for its columns.

import { el } from '../../dom.js'
import { actions } from '../../ui/button.js'
import { inform } from '../../ui/dialog.js'
import { endpointField } from './endpoint-field.js'
import { createTable, identifier, tableName, withTarget } from './sql-text.js'

/**
 * @param {string} vhost
 * @param {string} sql
 * @param {Api.QueryOutput} select its last statement
 * @param {(sql: string) => void} onInsert
 */
export function addTarget(vhost, sql, select, onInsert) {
  const endpoint = endpointField(vhost, 'Target')

  /** @param {SubmitEvent} event */
  function insert(event) {
    event.preventDefault()
    const name = tableName(endpoint.value(), sql)
    const columns = select.columns.map((column) => `${identifier(column.name)} ${column.type}`)
    dialog.close()
    onInsert(withTarget(sql, name, createTable(name, columns, endpoint.value(), { format: 'json' })))
  }

  const form = el('form', { class: 'stack', onsubmit: insert },
    el('p', {}, 'Each result of the SELECT becomes a JSON message. The target must exist.'),
    endpoint.node, actions(el('button', { class: 'primary' }, 'Insert into the editor')))
  const dialog = inform({ title: 'Add a target', isWide: true, content: [form] })
  form.querySelector('select')?.focus()
}
