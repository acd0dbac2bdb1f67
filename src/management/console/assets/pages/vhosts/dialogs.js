// Creating, editing and deleting virtual hosts.

import { get, path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { counted } from '../../format.js'
import { ask, inform } from '../../ui/dialog.js'
import { changesOf, checkbox, choice } from '../../ui/form.js'
import { total } from '../access/lookup.js'
import { trashChoiceOf } from '../queues/trash-choice.js'

/** @param {Api.Vhost} [vhost] the one to edit */
export function editVhost(vhost) {
  const name = el('input', { value: vhost?.name, required: true, maxlength: 255, autocapitalize: 'none', spellcheck: 'false' })
  const description = el('input', { value: vhost?.description })
  const tags = el('input', { value: vhost?.tags.join(', '), autocapitalize: 'none', spellcheck: 'false' })
  const type = choice('Default queue type', [
    { name: 'classic', label: 'Classic', hint: 'For queues declared without a type.' },
    { name: 'quorum', label: 'Quorum', hint: 'For applications that expect RabbitMQ’s quorum queues.' },
    { name: 'stream', label: 'Stream', hint: 'Messages stay after they are consumed.' },
  ], vhost?.default_queue_type ?? 'classic')
  const protection = checkbox('Deletion protection', { value: vhost?.protected_from_deletion,
    hint: 'The virtual host cannot be deleted while this is on.' })
  const values = () => /** @satisfies {Api.PutVhost} */ ({ description: description.value, tags: tags.value,
    default_queue_type: type.value(), protected_from_deletion: protection.value() })
  const body = vhost ? changesOf(values) : values
  ask({
    title: vhost ? `Edit virtual host ${vhost.name}` : 'Create virtual host',
    action: vhost ? 'Save' : 'Create virtual host', done: vhost ? 'Virtual host saved.' : 'Virtual host created.',
    content: [!vhost && field('Name', name), field('Description', description),
      field('Tags', tags, 'Separated by commas.'), type.node, protection.node],
    requests: () => [{ method: 'PUT', path: path`vhosts/${name.value}`, only: vhost ? 'edit' : 'create', body: body() }],
    then: vhost ? undefined : () => { location.hash = link('vhosts', name.value) },
  })
}

/** @param {string} name @param {() => void} [then] */
export async function deleteVhost(name, then) {
  const [vhost, queues] = await Promise.all([/** @type {Promise<Api.Vhost>} */ (get(path`vhosts/${name}`)),
    total(path`queues/${name}`)])
  if (vhost.protected_from_deletion) {
    inform({ title: `${name} is protected from deletion`,
      content: [el('p', {}, 'To delete this virtual host, edit it and turn off deletion protection first.')] })
    return
  }
  const trash = await trashChoiceOf('vhost', { vhost: name, name })
  ask({
    title: `Delete virtual host ${name}?`, action: 'Delete', isDangerous: true, typed: name, then,
    content: [el('p', {}, 'This deletes ', el('b', {}, `${counted(queues, 'queue')} with ${counted(vhost.messages, 'message')}`),
      ', and all exchanges, topics, policies and permissions in it. Its connections are closed.',
      trash.messages === 0 && ' This cannot be undone.'), ...trash.content],
    requests: () => [{ method: 'DELETE', path: path`vhosts/${name}` + trash.query(), loss: { messages: vhost.messages } }],
    done: 'Virtual host deleted.',
  })
}
