// The SQL of the editor, with its check as the user types, its preview, and help with tables.

import { ApiError, change, path } from '../../api.js'
import { el } from '../../dom.js'
import { counted } from '../../format.js'
import { actions, button } from '../../ui/button.js'
import { card, notice, slot } from '../../ui/card.js'
import { addSource } from './add-source.js'
import { addTarget } from './add-target.js'
import { failureNotice, problemOf, problemText } from './model.js'
import { previewCard } from './preview.js'
import { sqlField } from './sql-field.js'

const TYPING_MS = 600

/** @param {() => string} vhost */
export function workbench(vhost) {
  const verdict = slot()
  Object.assign(verdict.node, { id: 'sql-check', role: 'status' })
  const field = sqlField(verdict.node.id)
  const current = () => ({ vhost: vhost(), sql: field.input.value })
  const preview = previewCard(current)
  /** @type {number | undefined} */
  let timer
  let isChecking = false
  let isClosed = false

  /** @param {unknown} error of a check or a change */
  function showFailure(error) {
    const problem = problemOf(error)
    const isInSql = error instanceof ApiError && error.status === 400
    field.mark(isInSql ? problem : null)
    verdict.update(problem.line
      ? notice('danger', problemText(problem), actions(button('Go to the error', () => field.goTo(problem))))
      : failureNotice(error), !isInSql && actions(button('Check again', check, { icon: 'refresh' })))
  }

  /** @param {Api.QueryCheck} plan */
  function showPlan({ inputs, outputs, warning }) {
    const select = outputs.find(({ target }) => target === null)
    field.mark(null)
    verdict.update(warning && notice('warning', warning), select
      ? notice('info', 'The SQL is valid, and can be previewed. To save it, write its results to a target.',
        actions(button('Add a target', () => addTarget(vhost(), field.input.value, select, field.replace))))
      : !warning && notice('ok', `The SQL is valid: ${counted(inputs.length, 'source')}, ${counted(outputs.length, 'target')}.`))
    preview.follow()
  }

  /** Each check starts a process in a worker, so only one runs at a time. */
  async function check() {
    if (isChecking || !field.input.value.trim()) return
    const asked = current()
    isChecking = true
    const show = await /** @type {Promise<Api.QueryCheck>} */ (
      change('POST', path`query-checks/${asked.vhost}`, { sql: asked.sql }))
      .then((plan) => () => showPlan(plan), (error) => () => showFailure(error))
    isChecking = false
    if (isClosed) return
    if (JSON.stringify(asked) === JSON.stringify(current())) show()
    else changed()
  }

  function changed() {
    clearTimeout(timer)
    verdict.update(field.input.value.trim() ? el('p', { class: 'muted', 'aria-hidden': 'true' }, 'Checking…') : null)
    timer = setTimeout(check, TYPING_MS)
  }

  function close() {
    isClosed = true
    clearTimeout(timer)
    preview.stop()
  }

  field.input.addEventListener('input', changed)
  field.input.addEventListener('keydown', (event) => {
    if (event.key !== 'Enter' || !(event.ctrlKey || event.metaKey)) return
    event.preventDefault()
    preview.start()
  })
  const source = button('Add a source', () => addSource(vhost(), field.input.value, field.replace), { icon: 'plus' })
  const editor = card({ title: 'SQL', actions: [source],
    description: 'A subset of Flink SQL. Add a source to start from sample records. Ctrl+Enter starts the preview.' },
  field.node, verdict.node)
  return { content: [editor, preview.node], field, changed, showFailure, close }
}
