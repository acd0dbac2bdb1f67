// What can be done with chosen messages: each is said with its numbers first.

import { change, get, path } from '../../api.js'
import { el, field, fill } from '../../dom.js'
import { count, counted } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { follow, leftOver } from '../../ui/jobs.js'
import { announce } from '../../ui/toast.js'
import { whole } from './message-list.js'
import { download } from './message.js'

/**
 * Which messages: in the fields of the API.
 * @typedef {{ sequences?: number[], text?: string, selector?: string, all?: boolean }} Which
 */

/**
 * @param {string} vhost
 * @param {string} queue
 * @param {() => Which} which
 * @param {() => void} then called once it is done, or under way
 */
export function errands(vhost, queue, which, then) {
  const target = `${path`queues/${vhost}/${queue}`}/messages/act`

  /** The job that the broker answers with. @param {any[]} answers */
  const done = ([job]) => {
    then()
    follow(job)
  }

  function sendBack() {
    const request = { do: 'return', ...which() }
    ask({ title: 'Send dead letters back?', action: 'Send back', done: '', then: done,
      content: [el('p', {}, 'Each returns to the queue in which it died, as it had come there.'),
        preview(target, request)],
      requests: () => [{ method: 'POST', path: target, body: request }] })
  }

  /** @param {'move' | 'copy'} what */
  async function transfer(what) {
    const chosen = which()
    const { items } = await get(`${path`queues/${vhost}`}?page=1&page_size=500&sort=name&columns=name`)
    /** @type {string[]} */
    const names = items.map((/** @type {{ name: string }} */ one) => one.name)
    const to = el('input', { required: true, list: 'targets', autocomplete: 'off', spellcheck: 'false' })
    const label = what === 'move' ? 'Move' : 'Copy'
    ask({ title: `${label} messages`, action: label, done: '', then: done,
      content: [preview(target, { do: 'delete', ...chosen }), field('To queue', to),
        el('datalist', { id: 'targets' }, ...names.filter((name) => name !== queue).map(
          (name) => el('option', { value: name })))],
      requests: () => [{ method: 'POST', path: target, body: { do: what, to: to.value, ...chosen } }] })
  }

  function remove() {
    const request = { do: 'delete', ...which() }
    ask({ title: 'Delete messages?', action: 'Delete', isDangerous: true, done: '', then: done,
      typed: request.sequences ? undefined : queue,
      content: [preview(target, request), el('p', {}, 'They cannot be brought back.')],
      requests: () => [{ method: 'POST', path: target, body: request }] })
  }

  async function save() {
    const { sequences } = which()
    if (!sequences) return announce('Tick the messages to download: there may be too many otherwise.')
    const lines = []
    for (const sequence of sequences) lines.push(JSON.stringify(await whole(vhost, queue, sequence)))
    download(`${lines.join('\n')}\n`, `${queue}.jsonl`)
  }

  const back = button('Send back', sendBack, { kind: 'primary' })
  const node = el('div', { class: 'actions' }, back, button('Move', () => transfer('move')),
    button('Copy', () => transfer('copy')), button('Download', save),
    button('Delete', remove, { kind: 'danger' }))
  return { node, back }
}

/** What a request would do. @param {string} target @param {{ do: string } & Which} request */
function preview(target, request) {
  const node = el('div', { role: 'status' }, 'Counting …')
  change('POST', target, { ...request, dry_run: true }).then(({ messages, to, left, complete }) => {
    const goals = Object.entries(to).map(([name, n]) => `${count(n)} to ${name}`)
    const more = complete ? '' : ' at least: there are too many to count them first'
    fill(node, el('p', {}, `${counted(messages, 'message')}${more}${
      goals.length ? `: ${goals.join(', ')}` : ''}.`), leftOver(left))
  }, (failure) => fill(node, el('p', { class: 'error' }, failure.message)))
  return node
}
