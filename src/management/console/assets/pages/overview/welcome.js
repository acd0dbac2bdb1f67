// First steps, for a broker without queues and connections.

import { path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { need } from '../../permissions.js'
import { button, linkButton } from '../../ui/button.js'
import { card } from '../../ui/card.js'
import { copyable } from '../../ui/copy.js'
import { ask } from '../../ui/dialog.js'
import { vhostField } from '../../ui/form.js'
import { icon } from '../../ui/icons.js'
import { may } from '../../user.js'

/** @param {import('../../ui/icons.js').IconName} shape @param {string} title @param {string} text @param {HTMLElement} action */
const step = (shape, title, text, action) =>
  el('li', {}, icon(shape), el('h3', {}, title), el('p', { class: 'muted' }, text), action)

export function welcome() {
  return card({ title: 'Get started', description: 'Isthmus is running. It has no queues or clients yet.' },
    el('ul', { class: 'welcome' },
      step('send', 'Try a queue', 'Create a queue and publish a message to it, right here.',
        button('Send a first message', firstMessage, { kind: 'primary', needs: [need('configure_queue')] })),
      step('code', 'Use your own code', 'Copy an example for AMQP, MQTT, STOMP, JMS, SQS or SNS.',
        linkButton('Connect a client', link('connect'))),
      step('flow', 'Run the demo', 'Start sample applications in a terminal, and watch them on the flow map.',
        copyable('isthmus demo', 'command')),
      may('administrator') && step('upload', 'Move from RabbitMQ', 'Bring your queues, exchanges, users and policies.',
        linkButton('Import definitions', link('definitions'))),
      may('administrator') && step('users', 'Let others in', 'Give each application its own user and permissions.',
        linkButton('Create a user', link('users')))))
}

async function firstMessage() {
  const vhost = await vhostField()
  const text = el('input', { value: 'Hello, Isthmus', required: true })
  ask({
    title: 'Send a first message', action: 'Send', done: 'Message sent. Viewing it does not remove it.',
    content: [el('p', {}, 'This creates a queue named ', el('code', {}, 'hello'), ' and publishes a message to it.'),
      vhost.node, field('Message', text)],
    requests: () => [{ method: 'PUT', path: path`queues/${vhost.value()}/hello`,
      body: /** @satisfies {Api.DeclareQueue} */ ({ durable: true }) },
      { method: 'POST', path: path`exchanges/${vhost.value()}/amq.default/publish`,
        body: /** @satisfies {Api.PublishMessage} */ ({
          routing_key: 'hello', payload: text.value, payload_encoding: 'string',
          properties: { delivery_mode: 2, content_type: 'text/plain' } }) }],
    then: () => { location.hash = link('queues', vhost.value(), 'hello', 'messages') },
  })
}
