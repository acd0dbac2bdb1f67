// The dialog that creates or edits an upstream.

import { path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { notice } from '../../ui/card.js'
import { createOrEdit } from '../../ui/conditions.js'
import { ask } from '../../ui/dialog.js'
import { argumentsField, optional, row, vhostField } from '../../ui/form.js'
import { getWithoutSecrets, passwordField, withoutSecrets } from '../../ui/secrets.js'
import { inputFor } from '../policies/form.js'

/** @typedef {import('../policies/keys.js').Key} Key */

/** @type {Record<string, Key[]>} */
const GROUPS = {
  'Federated exchanges': [
    { name: 'exchange', label: 'Upstream exchange', type: 'text', hint: 'By default, the same name as here.' },
    { name: 'max-hops', label: 'Maximum hops', type: 'count', hint: 'Links that a message may cross. The default is 1.' },
    { name: 'max-length-bytes', label: 'Maximum buffer size', type: 'bytes', hint: 'The buffer is a queue on the upstream.' },
    { name: 'overflow', label: 'Overflow', type: { 'drop-head': 'Drop oldest', 'reject-publish': 'Reject new' } },
    { name: 'message-ttl', label: 'Message TTL', type: 'time', hint: 'For messages in the buffer.' },
    { name: 'expires', label: 'Buffer TTL', type: 'time', hint: 'The buffer is deleted if its link is down this long.' },
  ],
  'Federated queues': [
    { name: 'queue', label: 'Upstream queue', type: 'text', hint: 'By default, the same name as here.' },
  ],
  'Link settings': [
    { name: 'prefetch-count', label: 'Prefetch count', type: 'count', hint: 'Unacknowledged messages per link. The default is 1,000.' },
    { name: 'reconnect-delay', label: 'Reconnect delay', type: 'count', hint: 'In seconds. By default, exponential backoff.' },
    { name: 'trust-user-id', label: 'Trust the user-id property', type: 'flag', hint: 'Requires the administrator tag.' },
  ],
}

/** @param {string} vhost @param {string} name */
export const upstreamPath = (vhost, name) => path`parameters/federation-upstream/${vhost}/${name}`

/**
 * @param {Api.Parameter & { value: Record<string, any> }} [stored] the upstream to edit
 * @param {boolean} [isPaused]
 */
export async function editUpstream(stored, isPaused) {
  const place = stored ? null : await vhostField()
  const vhost = () => stored?.vhost ?? place?.value() ?? '/'
  const name = el('input', { required: true, value: stored?.name, autocapitalize: 'none', spellcheck: 'false',
    autocomplete: 'off' })
  const { uri = [], ...before } = stored?.value ?? {}
  const uris = el('textarea', { required: true, rows: 2, class: 'code', spellcheck: 'false',
    placeholder: 'amqps://user@host/vhost' }, [uri].flat().join('\n'))
  const password = passwordField()
  const groups = Object.entries(GROUPS).map(([title, keys]) => {
    const inputs = keys.map((key) => ({ name: key.name, ...inputFor(key, before[key.name] ?? undefined, vhost) }))
    const rows = inputs.flatMap((_, i) => i % 2 ? [] : [row(...inputs.slice(i, i + 2).map(({ node }) => node))])
    return { inputs, node: optional(title, keys.some((key) => before[key.name]), ...rows) }
  })
  const inputs = groups.flatMap((group) => group.inputs)
  const unlabelled = Object.entries(before).filter(([key]) => !inputs.some((input) => input.name === key))
  const others = argumentsField('key', Object.fromEntries(unlabelled))

  function value() {
    const lines = uris.value.split('\n').map((line) => line.trim()).filter(Boolean).map(password.addTo)
    const keys = inputs.map((input) => [input.name, input.value()]).filter(([, given]) => given !== null)
    return { ...others.value(), uri: lines.length === 1 ? lines[0] : lines, ...Object.fromEntries(keys) }
  }
  ask({
    title: stored ? `Edit upstream ${stored.name}` : 'Create upstream', action: stored ? 'Save' : 'Create upstream', isWide: true,
    content: [
      isPaused && notice('warning', 'This upstream is paused. Saving it also resumes it.'),
      place && row(field('Name', name), place.node),
      field('URIs', uris, 'One per line, for the nodes of one broker.'), password.node,
      ...groups.map((group) => group.node), optional('Other keys', unlabelled.length > 0, others.node),
      el('small', {}, 'Its links run with your permissions on this broker.'),
    ],
    requests: () => [{ method: 'PUT', path: upstreamPath(vhost(), name.value), ...createOrEdit(stored), read: getWithoutSecrets,
      body: /** @satisfies {Api.SetParameter} */ ({ value: value() }), redacted: withoutSecrets({ value: value() }) }],
    done: stored ? 'Upstream saved.' : 'Upstream created. Select it in a policy to start its links.',
    then: stored ? undefined : () => { location.hash = `${link('federation')}?tab=upstreams` },
  })
}
