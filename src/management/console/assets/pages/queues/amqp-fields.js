// The fields for what RabbitMQ declares a queue with.

import { path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { argumentsField, bytesField, checkbox, millisecondsField, numberField, picker, row } from '../../ui/form.js'

/** @type {[string, string][]} */
export const OVERFLOWS = [['drop-head', 'Drop the oldest message'], ['reject-publish', 'Reject new messages'],
  ['reject-publish-dlx', 'Reject and dead-letter new messages']]

/** @param {() => string} vhost */
export function amqpFields(vhost) {
  const type = select({}, [['', 'Default'], ['classic', 'Classic'], ['quorum', 'Quorum']])
  const durable = checkbox('Durable', { value: true, hint: 'The queue survives a restart.' })
  const autoDelete = checkbox('Auto-delete', { hint: 'It is deleted when its last consumer leaves.' })
  const length = numberField('Maximum length', { placeholder: 'Unlimited' })
  const size = bytesField('Maximum size', { placeholder: 'Unlimited' })
  const overflow = select({}, [['', OVERFLOWS[0][1]], ...OVERFLOWS.slice(1)])
  const ttl = millisecondsField('Message TTL', { placeholder: 'None' })
  const priority = numberField('Maximum priority', { placeholder: 'No priorities', min: 1, max: 255 })
  const exchange = picker('Dead-letter exchange', () => path`exchanges/${vhost()}`,
    { placeholder: 'None', hint: 'Gets rejected, expired and dropped messages.' })
  const key = el('input', { placeholder: 'Unchanged', autocapitalize: 'none', spellcheck: 'false' })
  const others = argumentsField('argument')

  function value() {
    const named = Object.entries({
      'x-queue-type': type.value || null, 'x-max-length': length.value(), 'x-max-length-bytes': size.value(),
      'x-overflow': overflow.value || null, 'x-message-ttl': ttl.value(), 'x-max-priority': priority.value(),
      // The empty name is that of the default exchange.
      'x-dead-letter-exchange': exchange.value() || (key.value ? '' : null), 'x-dead-letter-routing-key': key.value || null,
    }).filter(([, value]) => value !== null)
    const free = others.value()
    const twice = named.find(([name]) => Object.hasOwn(free, name))
    if (twice) throw new Error(`The argument “${twice[0]}” is also set by a field above.`)
    return { durable: durable.value(), auto_delete: autoDelete.value(), arguments: { ...Object.fromEntries(named), ...free } }
  }

  const content = [row(durable.node, autoDelete.node),
    row(length.node, size.node, field('Overflow', overflow)),
    row(ttl.node, priority.node, field('Queue type', type)),
    row(exchange.node, field('Dead-letter routing key', key, 'Without an exchange, the name of a queue.')),
    others.node]
  return { content, value }
}
