// May a user do this? And which rule says so?

import { get, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'

/** @type {[string, string][]} what is asked, as the API calls it */
const ACTIONS = [['publish', 'publish to the exchange'], ['consume', 'consume from the queue'],
  ['declare_queue', 'declare or delete the queue'], ['declare_exchange', 'declare or delete the exchange'],
  ['bind_queue', 'bind the queue'], ['bind_exchange', 'bind something to the exchange']]

/** @param {string[]} users @param {string[]} vhosts */
export function mayTest(users, vhosts) {
  const user = select({}, users)
  const what = select({ onchange: adapt }, ACTIONS)
  const name = el('input', { required: true, spellcheck: 'false', placeholder: 'orders' })
  const key = el('input', { spellcheck: 'false', placeholder: 'eu.new' })
  const keyField = field('With routing key', key)
  const vhost = select({}, vhosts)
  const answer = el('div', { class: 'answer', role: 'status' })

  function adapt() {
    keyField.hidden = what.value !== 'publish'
  }

  async function ask() {
    const words = new URLSearchParams({ vhost: vhost.value, what: what.value, name: name.value,
      ...what.value === 'publish' && { key: key.value } })
    try {
      const { allowed, reason } = await get(`${path`users/${user.value}`}/may?${words}`)
      fill(answer, el('p', { class: allowed ? 'verdict' : 'verdict bad' }, `${allowed ? 'Yes' : 'No'}: ${reason}.`))
    } catch (failure) {
      fill(answer, el('p', { class: 'error' }, failure instanceof Error ? failure.message : String(failure)))
    }
  }
  return el('section', {}, el('h2', {}, 'May a user do this?'),
    el('form', { class: 'bar', onsubmit: (/** @type {Event} */ event) => {
      event.preventDefault()
      void ask()
    } }, field('May', user), field('do what', what), field('Name', name), keyField,
    field('In virtual host', vhost), el('button', {}, 'Test')), answer)
}
