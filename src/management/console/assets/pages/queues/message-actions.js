// Redriving, moving, copying, downloading and deleting selected messages. Each dialog counts them first.

import { change, path } from '../../api.js'
import { el, fill } from '../../dom.js'
import { count, counted } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { need, needToPublish } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { picker } from '../../ui/form.js'
import { follow, skipped } from '../../ui/jobs.js'
import { download, mustBeWhole } from './body.js'
import { loadMessage, sourceName } from './message.js'
import { pathOf } from './model.js'

/** Each preview reads the queue, so it waits for a pause in typing. */
const TYPING_MS = 400

/**
 * Which messages, in the fields of the API.
 * @typedef {Pick<Api.ActOnMessages, 'sequences' | 'text' | 'selector' | 'all'>} Which
 */

/**
 * @param {{ vhost: string, name: string }} queue
 * @param {() => Which} which
 * @param {() => void} onChange called when a job begins, and when it ends
 */
export function messageActions(queue, which, onChange) {
  const target = `${pathOf(queue)}/messages/act`
  const job = { done: '', then: (/** @type {Api.JobStatus[]} */ [answer]) => follow(answer, onChange) }

  function redrive() {
    /** @type {Api.ActOnMessages} */
    const body = { do: 'return', ...which() }
    ask({ title: 'Redrive messages?', action: 'Redrive', ...job,
      content: [el('p', {}, 'Each message returns to the queue, bridge or subscription that dead-lettered it.'), preview(target, body)],
      requests: () => [{ method: 'POST', path: target, body }] })
  }

  /** @param {'Move' | 'Copy'} action */
  function transfer(action) {
    const selected = which()
    const to = picker('Destination queue', () => `${path`queues/${queue.vhost}`}?without=internal`, { isRequired: true })
    /** @returns {Api.ActOnMessages} */
    const body = () => ({ do: action === 'Move' ? 'move' : 'copy', to: to.value(), ...selected })
    const selection = preview(target, { do: 'delete', ...selected })
    const shown = el('div', {}, selection)
    /** @type {number | undefined} */
    let typing
    to.input.addEventListener('input', () => {
      clearTimeout(typing)
      // Only the destination tells how many messages fit.
      typing = setTimeout(() => fill(shown, to.value() ? preview(target, body()) : selection), TYPING_MS)
    })
    ask({ title: `${action} messages`, action, ...job, content: [to.node, shown],
      requests: () => [{ method: 'POST', path: target, body: body() }] })
  }

  function remove() {
    /** @type {Api.ActOnMessages} */
    const body = { do: 'delete', ...which() }
    let shown = 0
    ask({ title: 'Delete messages?', action: 'Delete', isDangerous: true, ...job,
      typed: body.sequences ? undefined : queue.name,
      content: [el('p', {}, 'Deleted messages cannot be restored.'), preview(target, body, (messages) => { shown = messages })],
      requests: () => [{ method: 'POST', path: `${target}?permanent=true`, body, loss: body.sequences ? undefined : { messages: shown } }] })
  }

  async function save() {
    const { sequences } = which()
    if (!sequences) throw new Error('Select individual messages to download them.')
    const lines = []
    for (const sequence of sequences) lines.push(stringifyJson(mustBeWhole(await loadMessage(queue, sequence))))
    download(`${lines.join('\n')}\n`, `${queue.name}.jsonl`)
  }

  const needs = [need('read_queue', queue), needToPublish({ vhost: queue.vhost })]
  const back = button('Redrive', redrive, { kind: 'primary', icon: 'undo', needs })
  const node = actions(back, button('Move', () => transfer('Move'), { needs }), button('Copy', () => transfer('Copy'), { needs }),
    button('Download', save), button('Delete', remove, { kind: 'danger', name: 'Delete messages',
      needs: [need('read_queue', queue)] }))
  return { node, redrive: back }
}

/**
 * What a request would do.
 * @param {string} target
 * @param {Api.ActOnMessages} request
 * @param {(messages: number) => void} [onShown]
 */
function preview(target, request, onShown) {
  const node = el('div', { class: 'preview', role: 'status' }, 'Counting…')
  /** @type {Promise<Api.JobPreview>} */
  const dryRun = change('POST', target, /** @satisfies {Api.ActOnMessages} */ ({ ...request, dry_run: true }))
  dryRun.then(({ messages, to, left, complete }) => {
    onShown?.(messages)
    const targets = Object.entries(to)
    fill(node, el('p', {}, el('b', {}, `${complete ? '' : 'At least '}${counted(messages, 'message')}`),
      targets.length === 1 ? ` to ${sourceName(targets[0][0])}`
        : targets.length > 1 && `: ${targets.map(([name, n]) => `${count(n)} to ${sourceName(name)}`).join(', ')}`), skipped(left))
  }, (failure) => fill(node, el('p', { class: 'error' }, failure.message)))
  return node
}
