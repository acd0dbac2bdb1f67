// The dialog that starts moves.

import { change, path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { count, counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { ask, inform } from '../../ui/dialog.js'
import { checkbox, choice, optional, picker, row, section, vhostField } from '../../ui/form.js'
import { withoutSecrets } from '../../ui/secrets.js'
import { bridgeOptions, input, lines, passwordFields, previewSection } from './fields.js'
import { withoutOptions } from './model.js'
import { isAccepted, resultsTable } from './results.js'

/** @typedef {import('./results.js').Result} Result */

/** @param {Result[]} results @param {string} done */
function showResults(results, done) {
  const started = results.filter(isAccepted).length
  inform({ title: `${done} ${count(started)} of ${counted(results.length, 'move')}`, isWide: true, content: [resultsTable(results, done)] })
  refreshNow()
}

export async function startMoves() {
  const vhost = await vhostField()
  const from = input({ required: true, placeholder: 'tcp://admin@old-broker:61616' })
  const management = input({ placeholder: 'http://admin@old-broker:8161' })
  const passwords = passwordFields()
  const names = el('textarea', { rows: 3, required: true, autocapitalize: 'none', spellcheck: 'false' })
  const namesField = field('Names', names, 'One per line: queues or MQTT topic filters. From ActiveMQ also topic://NAME, ' +
    'client://CLIENT_ID for durable subscriptions, and scheduler:// for scheduled messages.')
  const scope = choice('Scope', [
    { name: 'names', label: 'Selected names', hint: 'Move a few at a time.' },
    { name: 'all', label: 'Everything', hint: 'ActiveMQ and RabbitMQ need the management URL.' },
  ], 'names', (chosen) => { namesField.hidden = names.disabled = chosen === 'all' })
  const mode = choice('Mode', [
    { name: 'move', label: 'Move now', hint: 'The consumers are at this broker.' },
    { name: 'prepare', label: 'Prepare', hint: 'Forward to the old broker until you start each move.' },
  ], 'move')
  const owner = picker('Subscription owner', () => 'users', { hint: 'The user that durable subscribers log in as on this broker.' })
  const [streamPort, streamConsumers] = [input({ type: 'number', min: 1, max: 65_535 }), input({})]
  const force = checkbox('Also create moves that are known to do harm', { hint: 'Messages may be lost, reordered or duplicated.' })
  const options = bridgeOptions('More keys for the bridges, such as aws-credentials.')

  /** @param {(password: string) => string} secret */
  function body(secret) {
    const all = scope.value() === 'all'
    return {
      from: from.value.trim().split(/\s+/),
      management: management.value.trim() || undefined,
      ...passwords.value(secret),
      ...all ? { all } : { names: lines(names) },
      prepare: mode.value() === 'prepare' || undefined,
      force: force.value() || undefined,
      owner: owner.value() || undefined,
      stream_port: Number(streamPort.value) || undefined,
      stream_consumers: streamConsumers.value.match(/\S+/g) ?? undefined,
      options: options.value(),
    }
  }

  const preview = previewSection('Tests the connection and lists the moves, without changing anything.',
    async () => [resultsTable(await change('POST', path`migrations/${vhost.value()}/preview`, body((text) => text)), 'Ready')])

  /** If nothing has started, the form stays open to be corrected. @param {Result[]} results */
  function whyNoneStarted(results) {
    if (results.some(isAccepted)) return null
    if (results.length === 0) return 'The old broker has nothing to move.'
    preview.show(resultsTable(results))
    return 'No move was created. The table shows the reasons.'
  }

  ask({
    title: 'Move from an old broker', action: 'Create moves', busy: 'Creating…', isWide: true, done: '', reword: withoutOptions,
    content: [
      el('p', {}, 'Messages are removed from the old broker as they are stored here. New messages are forwarded until you finish the move.'),
      el('p', { class: 'muted' }, 'Create the queues here first, for example by ', el('a', { href: link('definitions') }, 'importing RabbitMQ’s definitions'), '.'),
      section('Old broker',
        row(field('URI', from, 'tcp:// or ssl:// for ActiveMQ, amqp(s):// for RabbitMQ, mqtt(s):// for Mosquitto, or an SQS ' +
          'queue URL without the queue’s name. Separate a failover pair with a space.'),
        field('Management URL', management, 'Optional: RabbitMQ’s management API or ActiveMQ’s Jolokia, to list queues and clients.')),
        passwords.node),
      section('What to move', scope.node, namesField, mode.node, row(owner.node, vhost.node), force.node),
      optional('RabbitMQ streams', false, row(
        field('Stream port', streamPort, 'Keeps timestamps. By default the one that RabbitMQ reports.'),
        field('Stream consumers', streamConsumers, 'Their stored offsets are copied. Separate them with spaces.'))),
      options.node,
      preview.node,
    ],
    requests: () => [{ method: 'POST', path: path`migrations/${vhost.value()}`, body: body((text) => text),
      redacted: withoutSecrets(body(() => 'PASSWORD')) }],
    check: (/** @type {Api.StartMoveResult[][]} */ [results]) => whyNoneStarted(results),
    then: ([results]) => showResults(results, mode.value() === 'prepare' ? 'Prepared' : 'Started'),
  })
}
