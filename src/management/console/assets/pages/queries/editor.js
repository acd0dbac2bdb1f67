// The page that creates or changes a query.

import { ApiError, get } from '../../api.js'
import { el, field, fill, link } from '../../dom.js'
import { actions, button } from '../../ui/button.js'
import { card, slot } from '../../ui/card.js'
import { sendConditional } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { bytesField, row, vhostField } from '../../ui/form.js'
import { explained } from '../../ui/object-page.js'
import { announce } from '../../ui/toast.js'
import { failureNotice, problemOf, queryPath } from './model.js'
import { workbench } from './workbench.js'

/**
 * Unsaved text by address, so that it survives a visit to another page, for example to create a target.
 * @type {Map<string, { vhost: string, name: string, sql: string }>}
 */
const drafts = new Map()

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function editor({ names: [vhost, name] }) {
  const isNew = name === undefined
  const address = isNew ? link('queries', 'new') : link('queries', vhost, name, 'edit')
  const body = el('div', { class: 'stack' })
  const view = explained({ content: [body], refresh: async () => {
    if (body.hasChildNodes()) return
    const content = await form(address, isNew ? null : await get(queryPath({ vhost, name })), body)
    fill(body, ...content)
  } })
  return { title: isNew ? 'Create query' : `Edit ${name}`, ...view }
}

/** @param {string} address @param {Api.QueryStatus | null} saved @param {HTMLElement} page */
async function form(address, saved, page) {
  const draft = drafts.get(address)
  const vhost = await vhostField(draft?.vhost ?? saved?.vhost)
  // The user has left meanwhile.
  if (!page.isConnected) return []
  const name = el('input', { value: draft?.name ?? saved?.name, required: true, readonly: saved !== null,
    autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' })
  const memory = bytesField('Memory limit', { value: saved?.memory_limit_bytes, placeholder: saved ? 'Unchanged' : 'Default', min: 1 })
  const sql = workbench(vhost.value)
  sql.field.set(saved?.sql ?? '')
  // A textarea has changed CRLF to LF, which must not count as an edit.
  const initial = sql.field.input.value
  const isEdited = () => sql.field.input.value !== initial
  if (draft) sql.field.set(draft.sql)
  sql.changed()
  vhost.input.disabled = saved !== null
  vhost.input.addEventListener('change', sql.changed)

  let isDone = false
  const warn = (/** @type {Event} */ event) => isEdited() && event.preventDefault()
  addEventListener('beforeunload', warn)
  addEventListener('hashchange', () => {
    removeEventListener('beforeunload', warn)
    sql.close()
    if (isEdited() && !isDone) drafts.set(address, { vhost: vhost.value(), name: name.value, sql: sql.field.input.value })
    else drafts.delete(address)
  }, { once: true })

  /** @param {{ vhost: string, name: string } | null} query */
  function leave(query) {
    isDone = true
    location.hash = query ? link('queries', query.vhost, query.name) : link('queries')
  }

  const failure = slot()
  failure.node.role = 'alert'
  const submit = el('button', { class: 'primary' }, saved ? 'Save' : 'Create query')

  /** @param {SubmitEvent} event */
  async function save(event) {
    event.preventDefault()
    const query = { vhost: vhost.value(), name: name.value }
    submit.disabled = true
    failure.update()
    try {
      // Somebody else may have changed the SQL since.
      const text = saved && !isEdited() ? /** @type {Api.QueryStatus} */ (await get(queryPath(query))).sql : sql.field.input.value
      // A limit that is left out stays as it is, and keeps following the broker's default.
      const limit = memory.value() === saved?.memory_limit_bytes ? undefined : memory.value() ?? undefined
      await put(query, { sql: text, memory_limit_bytes: limit }, saved === null, () => leave(query))
    } catch (error) {
      if (problemOf(error).line) sql.showFailure(error)
      failure.update(failureNotice(error))
    }
    submit.disabled = false
  }

  const settings = el('form', { class: 'stack', onsubmit: save },
    row(field('Name', name), memory.node), failure.node,
    actions(submit, button('Cancel', () => leave(saved))))
  return [!vhost.node.hidden && card({}, row(vhost.node)), ...sql.content, card({ title: 'Settings' }, settings)]
}

/**
 * Saves a query, after asking if that discards its state or backlog.
 * @param {{ vhost: string, name: string }} query
 * @param {Api.PutQuery} body
 * @param {boolean} isNew
 * @param {() => void} then
 */
async function put(query, body, isNew, then) {
  const path = queryPath(query)
  const done = isNew ? 'Query created.' : 'Query saved.'
  try {
    /** @type {Api.QueryWarning | null} */
    const response = await sendConditional({ method: 'PUT', path, body, only: isNew ? 'create' : 'edit' })
    announce(response?.warning ? `Query created, but ${response.warning}.` : done)
  } catch (error) {
    if (!(error instanceof ApiError) || error.status !== 409 || isNew) throw error
    const { discard_state: state, discard_backlog: backlog } = /** @type {{ losses: Record<string, string[]> }} */ (error.body).losses
    return ask({
      title: `Discard the ${backlog.length ? 'backlog' : 'state'} of ${query.name}?`, action: 'Discard and save', isDangerous: true, done, then,
      content: [el('p', {}, 'Saving the query discards:'), el('ul', {}, ...[...state, ...backlog].map((loss) => el('li', {}, loss))),
        el('p', {}, 'Discarded records produce no results. Unchanged sources continue from their positions.')],
      requests: () => [{ method: 'PUT', path, only: 'edit',
        body: /** @satisfies {Api.PutQuery} */ ({ ...body, discard_state: state.length > 0, discard_backlog: backlog.length > 0 }) }],
    })
  }
  then()
}
