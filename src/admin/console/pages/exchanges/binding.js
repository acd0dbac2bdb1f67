// Bindings: what they say, making and removing them.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { plain } from '../../format.js'
import { ask } from '../../ui/dialog.js'

/**
 * @typedef {object} Binding
 * @property {string} source
 * @property {string} vhost
 * @property {string} destination
 * @property {'queue' | 'exchange'} destination_type
 * @property {string} routing_key
 * @property {Record<string, unknown>} arguments
 * @property {string} properties_key
 */

const KEY_HINT = 'In a topic exchange * stands for a word and # for any number of them.'

/** @param {Binding} binding */
export const argumentsOf = (binding) =>
  Object.entries(binding.arguments).map(([key, value]) => `${key}=${plain(value)}`).join(', ')

/** @param {Binding} binding */
export function unbind(binding) {
  const { vhost, source, destination_type: type, destination, properties_key: key } = binding
  ask({
    title: `Unbind ${destination} from ${source}?`, action: 'Unbind',
    content: [el('p', {}, `Messages with the key “${binding.routing_key}” no longer go there by this `,
      'binding. Messages that are there stay.')],
    requests: () => [{ method: 'DELETE', path:
      `${path`bindings/${vhost}/e/${source}/`}${type === 'queue' ? 'q' : 'e'}/${path`${destination}/${key}`}` }],
    done: 'Unbound.',
  })
}

/** @param {string} vhost @param {string} queue */
export async function bindQueue(vhost, queue) {
  /** @type {{ name: string }[]} */
  const all = await get(path`exchanges/${vhost}`)
  const source = select({}, all.filter((one) => one.name).map((one) => one.name))
  const key = el('input', { spellcheck: 'false' })
  ask({
    title: `Bind ${queue}`, action: 'Bind',
    content: [field('To exchange', source), field('Routing key', key, KEY_HINT)],
    requests: () => [{ method: 'POST', path: path`bindings/${vhost}/e/${source.value}/q/${queue}`,
      body: { routing_key: key.value } }],
    done: 'Bound.',
  })
}

/** @param {string} vhost @param {string} source */
export function bindTo(vhost, source) {
  const kind = select({}, [['q', 'Queue'], ['e', 'Exchange']])
  const name = el('input', { required: true, spellcheck: 'false' })
  const key = el('input', { spellcheck: 'false' })
  ask({
    title: `Bind to ${source}`, action: 'Bind',
    content: [field('What', kind), field('Name', name), field('Routing key', key, KEY_HINT)],
    requests: () => [{ method: 'POST', body: { routing_key: key.value },
      path: `${path`bindings/${vhost}/e/${source}/`}${kind.value}/${encodeURIComponent(name.value)}` }],
    done: 'Bound.',
  })
}
