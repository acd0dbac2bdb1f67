// Access keys, with which AWS SDKs sign their requests.

import { path } from '../../api.js'
import { el, link } from '../../dom.js'
import { ago, date } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { status } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, notice, properties } from '../../ui/card.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { ask, inform } from '../../ui/dialog.js'
import { picker } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

/** @param {string} [user] only this user's keys @returns {import('../../ui/tabs.js').View} */
export function accessKeys(user) {
  const isForAll = user === undefined
  return serverList({
    what: 'access keys', sort: isForAll ? 'user' : 'id', placeholder: isForAll ? 'Filter by ID or user' : 'Filter by ID',
    path: () => isForAll ? 'access-keys' : path`access-keys?user=${user}`,
    // The buttons of a row are built once, and depend on its state.
    key: (/** @type {Api.AccessKey} */ key) => JSON.stringify([key.id, key.user, key.active]),
    kinds: isForAll ? [{ name: 'disabled', label: 'Disabled', query: 'without=active' }] : [],
    actions: [button('Create access key', () => create(user), { icon: 'key' })],
    empty: emptyState({ icon: 'key', title: 'No access keys',
      text: 'Applications that use SQS or SNS sign their requests with the access key of a local user.' }),
    columns: [
      { label: 'Access key ID', sort: 'id', content: identify },
      isForAll && { label: 'User', sort: 'user', isWide: true, text: (key) => key.user,
        href: (key) => link('users', key.user) },
      { label: 'Status', content: ({ active, usable }) => !active ? status('Disabled', 'neutral')
        : usable ? status('Active', 'ok') : status('Unusable', 'danger') },
      { label: 'Created', sort: 'created_at', isWide: true, text: ({ created_at: at }) => at ? date(at) : '–' },
      { label: 'Last used', sort: 'last_used_at', isWide: true, content: ({ last_used_at: at }) => at
        ? el('span', { title: date(at) }, ago(at)) : el('span', { class: 'muted',
          title: 'Not used since the last restart or failover' }, '–') },
      { label: '', control: (key) => {
        const toggle = key.active ? 'Disable' : 'Enable'
        return actions(
          !key.loopback_only && button(toggle, () => setActive(key), { kind: 'quiet', name: `${toggle} ${key.id}` }),
          button('Revoke', () => revoke(key), { kind: 'quiet danger', name: `Revoke ${key.id}` }))
      } },
    ],
  })
}

/** @param {Api.AccessKey} key */
function identify({ id, active, usable, loopback_only: isBuiltIn }) {
  const note = isBuiltIn ? 'Built in, localhost only' : active && !usable && 'Cannot be decrypted, or its user cannot log in'
  return el('div', {}, el('code', { class: 'key-id' }, id), note && el('small', { class: 'cell' }, note))
}

/** @param {string} [owner] without one, the dialog asks for a user */
function create(owner) {
  const user = picker('User', () => 'users', { isRequired: true })
  ask({
    title: 'Create access key', action: 'Create access key', done: 'Access key created.',
    content: [el('p', {}, `Requests that are signed with the key have the permissions of ${owner ?? 'its user'}.`),
      owner === undefined && user.node],
    requests: () => [{ method: 'POST', path: 'access-keys',
      body: /** @satisfies {Api.CreateAccessKey} */ ({ user: owner ?? user.value() }) }],
    then: (/** @type {Api.CreatedAccessKey[]} */ [key]) => {
      showSecret(key)
      refreshNow()
    },
  })
}

/** @param {Api.CreatedAccessKey} key */
function showSecret({ id, secret, user }) {
  inform({ title: `New access key of ${user}`, isWide: true, content: [
    notice('warning', 'Copy the secret now. It is not shown again.'),
    properties([['Access key ID', copyable(id, 'access key ID')],
      ['Secret access key', copyable(secret, 'secret access key')]], { isNarrow: true }).node,
    codeBlock(`export AWS_ACCESS_KEY_ID=${id}\nexport AWS_SECRET_ACCESS_KEY=${secret}`, 'environment variables')] })
}

/** @param {Api.AccessKey} key */
function setActive({ id, user, active }) {
  const action = active ? 'Disable' : 'Enable'
  ask({
    title: `${action} access key ${id}?`, action, done: `Access key ${action.toLowerCase()}d.`,
    content: [el('p', {}, `Requests that ${user} signs with it are `,
      active ? 'refused until it is enabled again.' : 'accepted again.')],
    requests: () => [{ method: 'PUT', path: path`access-keys/${id}`,
      body: /** @satisfies {Api.UpdateAccessKey} */ ({ active: !active }) }],
  })
}

/** @param {Api.AccessKey} key */
function revoke({ id, user }) {
  ask({
    title: `Revoke access key ${id}?`, action: 'Revoke', isDangerous: true, done: 'Access key revoked.',
    content: [el('p', {}, `Requests that ${user} signs with it are refused from now on.`)],
    requests: () => [{ method: 'DELETE', path: path`access-keys/${id}` }],
  })
}
