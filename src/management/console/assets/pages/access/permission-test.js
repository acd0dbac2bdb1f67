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
  ['bind_queue', 'Bind a queue'], ['bind_exchange', 'Bind to an exchange'],
  ['mqtt_publish', 'Publish to an MQTT topic'], ['mqtt_subscribe', 'Subscribe to an MQTT topic']]

const textInput = () => el('input', { autocapitalize: 'none', spellcheck: 'false' })

/** @param {string} [fixed] the user to test @returns {import('../../ui/tabs.js').View} */
export function permissionTest(fixed) {
  const user = picker('User', () => 'users', { isRequired: true })
  const vhost = picker('Virtual host', () => 'vhosts', { value: '/', isRequired: true })
  const operation = select({ onchange: showFields }, OPERATIONS)
  const [name, key, topic, client] = [textInput(), textInput(), textInput(), textInput()]
  const keyField = field('Routing key', key)
  const amqpFields = row(field('Queue or exchange', name), keyField)
  const mqttFields = row(field('MQTT topic', topic, 'A subscription may contain + and #.'),
    field('Client ID', client, 'Optional. Blocks and {client_id} depend on it.'))
  const isMqtt = () => operation.value.startsWith('mqtt_')
  const hasKey = () => ['publish', 'bind_exchange'].includes(operation.value)
  const result = el('div', { role: 'status' })

  function showFields() {
    keyField.hidden = !hasKey()
    amqpFields.hidden = isMqtt()
    mqttFields.hidden = !isMqtt()
    topic.required = isMqtt()
  }

  /** @param {SubmitEvent} event */
  async function test(event) {
    event.preventDefault()
    const who = fixed ?? user.value().trim()
    const words = new URLSearchParams({ vhost: vhost.value(), what: operation.value,
      name: isMqtt() ? topic.value.trim() : name.value, ...hasKey() && { key: key.value },
      ...isMqtt() && client.value.trim() && { client: client.value.trim() } })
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
    amqpFields, mqttFields, actions(el('button', {}, icon('test'), 'Test permission')), result)
  showFields()
  return { content: [card({ title: 'Permission test',
    description: 'Shows whether an operation is allowed, and which rule decides. Nothing is changed.' }, form)] }
}
