// The dialog that starts the migration of a whole broker.

import { change } from '../../api.js'
import { el, field } from '../../dom.js'
import { counted } from '../../format.js'
import { notice } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { choice, optional, row, section } from '../../ui/form.js'
import { withoutSecrets } from '../../ui/secrets.js'
import { bridgeOptions, input, lines, passwordFields, previewSection } from './fields.js'
import { routeList, withoutOptions } from './model.js'

/** @param {Api.MigrationPreview} preview */
const previewNotices = ({ from, vhosts, queues, relay, warnings }) => [
  notice('ok', el('b', {}, `${from} has ${counted(queues, 'queue')} in ${counted(vhosts, 'virtual host')}`),
    el('p', {}, relay.length > 0 ? 'Clients would be relayed as follows:' : 'Clients would be refused until the cutover.'), routeList(relay)),
  ...warnings.map((text) => notice('warning', withoutOptions(text))),
]

/** @param {Api.MigrationStatus} [running] the migration whose settings are replaced */
export function startMigration(running) {
  const from = input({ required: true, placeholder: 'amqp://admin@old-broker' })
  const management = input({ required: true, placeholder: 'http://admin@old-broker:15672' })
  const passwords = passwordFields()
  const vhost = input({ placeholder: '/' })
  const listeners = el('textarea', { rows: 2, autocapitalize: 'none', spellcheck: 'false', placeholder: 'mqtts://old-broker:18883' })
  const clients = choice('Clients until the cutover', [
    { name: 'relay', label: 'Relay them', hint: 'Applications change their connection strings in any order.' },
    { name: 'refuse', label: 'Refuse them', hint: 'You switch them at a load balancer.' },
  ], running?.relay.length === 0 ? 'refuse' : 'relay', (chosen) => { listeners.disabled = chosen === 'refuse' })
  listeners.disabled = clients.value() === 'refuse'
  const options = bridgeOptions('More keys for the bridges that move the backlogs.')

  /** @param {(password: string) => string} secret */
  const body = (secret) => /** @satisfies {Api.StartMigration} */ ({
    from: from.value.trim().split(/\s+/), management: management.value.trim(), ...passwords.value(secret),
    vhost: vhost.value.trim() || undefined,
    ...clients.value() === 'relay' ? { relay: lines(listeners) } : { no_relay: true },
    options: options.value(),
  })
  const preview = previewSection('Checks the old broker and lists its listeners, without changing anything.',
    async () => previewNotices(await change('POST', 'migration/preview', body((text) => text))))

  ask({
    ...running
      ? { title: `Connect to ${running.from} again`, action: running.paused ? 'Resume' : 'Save', done: 'The migration continues with these settings.' }
      : { title: 'Migrate RabbitMQ or ActiveMQ', action: 'Start migration', done: 'The migration has started.' },
    busy: 'Connecting…', isWide: true, reword: withoutOptions,
    content: [
      el('p', {}, running
        ? 'This replaces all settings of the migration. The same broker stays in charge.'
        : 'The old broker stays in charge, and no messages move until you cut over. Until then, this broker serves only its management API and AWS clients itself.'),
      section('Old broker',
        row(field('URI', from, 'amqp(s):// for RabbitMQ, without a virtual host; tcp:// or ssl:// for ActiveMQ. Separate several nodes with spaces.'),
          field('Management URL', management, 'RabbitMQ’s management API or ActiveMQ’s Jolokia.')),
        passwords.node),
      clients.node,
      optional('Listeners and virtual host', false,
        field('Listeners of the old broker', listeners, 'One per line. Only those that are not at the ports that it reports.'),
        field('Virtual host', vhost, 'Only for ActiveMQ: the virtual host that it moves to.')),
      options.node, preview.node,
    ],
    requests: () => [{ method: 'POST', path: 'migration', body: body((text) => text), redacted: withoutSecrets(body(() => 'PASSWORD')) }],
  })
}
