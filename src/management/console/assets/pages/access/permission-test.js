// Tests whether a user may do something, and shows the rule that decides.

import { ApiError, get, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { actions } from '../../ui/button.js'
import { card, notice } from '../../ui/card.js'
import { picker, row } from '../../ui/form.js'
import { icon } from '../../ui/icons.js'

/** @type {[string, string][]} as the API names them */
const OPERATIONS = [['publish', 'Publish to an exchange'], ['consume', 'Consume from a queue'],
  ['declare_queue', 'Create or delete a queue'], ['declare_exchange', 'Create or delete an exchange'],
  ['bind_queue', 'Bind a queue'], ['bind_exchange', 'Bind to an exchange']]

/** @param {string} [fixed] the user to test @returns {import('../../ui/tabs.js').View} */
export function permissionTest(fixed) {
  const user = picker('User', () => 'users', { isRequired: true })
  const vhost = picker('Virtual host', () => 'vhosts', { value: '/', isRequired: true })
  const operation = select({ onchange: () => { keyField.hidden = !hasKey() } }, OPERATIONS)
  const name = el('input', { autocapitalize: 'none', spellcheck: 'false' })
  const key = el('input', { autocapitalize: 'none', spellcheck: 'false' })
  const keyField = field('Routing key', key)
  const hasKey = () => ['publish', 'bind_exchange'].includes(operation.value)
  const result = el('div', { role: 'status' })

  /** @param {SubmitEvent} event */
  async function test(event) {
    event.preventDefault()
    const who = fixed ?? user.value()
    const words = new URLSearchParams({ vhost: vhost.value(), what: operation.value, name: name.value,
      ...hasKey() && { key: key.value } })
    try {
      /** @type {Api.PermissionCheck} */
      const { allowed, reason } = await get(`${path`users/${who}`}/may?${words}`)
      fill(result, notice(allowed ? 'ok' : 'danger', el('b', {}, allowed ? 'Allowed' : 'Denied'), `: ${reason}.`))
    } catch (failure) {
      if (!(failure instanceof ApiError)) throw failure
      fill(result, notice('warning', failure.status === 404 ? `There is no local user “${who}”.` : failure.message))
    }
  }
  // A result must not stand beside other inputs than its own.
  const form = el('form', { class: 'permission-test', onsubmit: test, oninput: () => fill(result) },
    row(fixed === undefined && user.node, vhost.node, field('Operation', operation)),
    row(field('Queue or exchange', name), keyField),
    actions(el('button', {}, icon('test'), 'Test permission')), result)
  return { content: [card({ title: 'Permission test',
    description: 'Shows whether an operation is allowed, and which rule decides. Nothing is changed.' }, form)] }
}
