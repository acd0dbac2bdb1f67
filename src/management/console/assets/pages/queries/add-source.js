// The dialog that samples a source, and proposes a table for its records.

import { ApiError } from '../../api.js'
import { el, setText } from '../../dom.js'
import { count, counted } from '../../format.js'
import { actions, button } from '../../ui/button.js'
import { slot } from '../../ui/card.js'
import { codeBlock } from '../../ui/copy.js'
import { inform } from '../../ui/dialog.js'
import { endpointField } from './endpoint-field.js'
import { inferTable } from './infer-table.js'
import { failureNotice, problemOf } from './model.js'
import { runPreview } from './preview-run.js'
import { createTable, tableName, withSource } from './sql-text.js'

/** @typedef {import('./infer-table.js').Sample} Sample */

const SAMPLES_MAX = 200
const COLUMNS = ['`body` STRING', "`key` STRING METADATA FROM 'key'", "`partition` STRING METADATA FROM 'partition'"]

/** @param {string} vhost @param {string} sql @param {(sql: string) => void} onInsert */
export function addSource(vhost, sql, onInsert) {
  const endpoint = endpointField(vhost, 'Source')
  const [state, proposal] = [el('p', { class: 'muted', role: 'status' }), slot()]
  let stop = () => {}
  let result = ''
  const insert = button('Insert into the editor', () => {
    dialog.close()
    onInsert(result)
  }, { kind: 'primary' })
  insert.disabled = true

  /** @param {SubmitEvent} event */
  function sample(event) {
    event.preventDefault()
    stop()
    const source = endpoint.value()
    const name = tableName(source, sql)
    /** @type {Sample[]} */
    const samples = []
    insert.disabled = true
    proposal.update()
    setText(state, 'Starting…')
    stop = runPreview(vhost, { sql: `${createTable('sample', COLUMNS, source, { format: 'raw' })}SELECT * FROM \`sample\`` }, {
      onStart: () => setText(state, ['stream', 'firehose'].includes(source.connector) ? 'Waiting for records…'
        : 'Waiting for messages. Only those that are published from now on are sampled.'),
      onRows(rows) {
        if (rows.length === 0) return
        // The only records that a raw STRING rejects are binary.
        samples.push(...rows.map(({ output, row }) =>
          /** @type {Sample} */ (output === null ? { .../** @type {Sample} */ (row), body: null } : row)))
        if (samples.length >= SAMPLES_MAX) stop()
        const table = inferTable(name, source, samples)
        result = withSource(sql, name, table.sql)
        insert.disabled = false
        proposal.update(codeBlock(table.sql, 'proposed table'))
        setText(state, `Inferred from ${counted(samples.length, 'record')}.` +
          (table.unfit > 0 ? ` The format does not fit ${count(table.unfit)} of them.` : '') +
          (table.leftOut.length > 0 ? ` Fields left out: ${table.leftOut.slice(0, 10).join(', ')}.` : ''))
      },
      onEnd(error) {
        if (error === null) return
        setText(state, '')
        insert.disabled = true
        // A position would be in SQL that the user has not seen.
        if (error instanceof ApiError && error.status === 400) error = new Error(problemOf(error).message)
        proposal.update(failureNotice(error))
      },
    })
  }

  proposal.node.setAttribute('aria-live', 'polite')
  const form = el('form', { class: 'stack', onsubmit: sample },
    el('p', {}, 'The columns and a watermark are inferred from sample records in JSON or CSV. Sampling consumes nothing.'),
    endpoint.node, actions(el('button', {}, 'Sample records'), insert), state, proposal.node)
  const dialog = inform({ title: 'Add a source', isWide: true, content: [form] })
  dialog.addEventListener('close', () => stop())
  form.querySelector('select')?.focus()
}
