// Access keys, with which programs sign their requests as AWS' SDKs do.

import { get, path } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { date } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'
import { may, userName } from '../../user.js'

/**
 * @typedef {object} AccessKey
 * @property {string} id
 * @property {string} user
 * @property {boolean} active
 * @property {boolean} usable
 * @property {number | null} created_at
 * @property {number | null} last_used_at
 * @property {boolean} [loopback_only] the key that everybody knows
 */

/** The keys of this user, or of all for an administrator. */
export function accessKeys() {
  const made = el('div', { role: 'status' })
  const rows = table({
    caption: 'Access keys', empty: 'No access keys. Programs that use AWS’ SDKs need one.',
    key: (/** @type {AccessKey} */ key) => JSON.stringify([key.id, key.user, key.active]),
    columns: [
      { label: 'Id', text: (key) => key.id },
      { label: 'User', text: (key) => key.user },
      { label: 'Works', text: works },
      { label: 'Made', text: (key) => key.created_at ? date(key.created_at) : '', isWide: true },
      { label: 'Last used', text: (key) => key.last_used_at ? date(key.last_used_at) : 'not lately',
        isWide: true },
      { label: '', control: (key) => el('span', { class: 'controls' },
        !key.loopback_only && button(key.active ? 'Disable' : 'Enable', () => turn(key),
          { kind: 'quiet', name: `${key.active ? 'Disable' : 'Enable'} ${key.id}` }),
        button('Revoke', () => revoke(key), { kind: 'quiet', name: `Revoke ${key.id}` })) },
    ],
  })
  const add = button('New access key', () => newKey((key) => fill(made, secret(key))))
  return {
    node: el('section', {}, rows.node, made, el('div', { class: 'actions' }, add)),
    refresh: async () => rows.update(await get('access-keys')),
  }
}

/** @param {AccessKey} key */
function works({ active, usable, loopback_only: isLocal }) {
  if (!active) return 'disabled'
  if (!usable) return 'no: it cannot be decrypted, or its user cannot log in'
  return isLocal ? 'on the broker’s machine' : 'yes'
}

/** @param {{ id: string, secret: string, user: string }} key */
const secret = ({ id, secret, user }) => el('div', { class: 'first' },
  el('p', {}, `The new key of ${user}. Copy the secret now: it is not shown again.`),
  el('pre', { tabindex: '0', 'aria-label': 'The new access key' },
    `AWS_ACCESS_KEY_ID=${id}\nAWS_SECRET_ACCESS_KEY=${secret}`))

/** @param {(key: { id: string, secret: string, user: string }) => void} show */
async function newKey(show) {
  /** @type {{ name: string }[]} */
  const users = may('administrator') ? await get('users') : [{ name: userName() }]
  const user = select({}, users.map(({ name }) => name), userName())
  ask({
    title: 'New access key', action: 'Make key',
    content: [el('p', {}, 'Programs that sign their requests with it may do what the user may do.'),
      field('User', user)],
    requests: () => [{ method: 'POST', path: 'access-keys', body: { user: user.value } }],
    done: 'Access key made.',
    then: ([key]) => {
      show(key)
      refreshNow()
    },
  })
}

/** @param {AccessKey} key */
function turn({ id, user, active }) {
  ask({
    title: `${active ? 'Disable' : 'Enable'} ${id}?`, action: active ? 'Disable' : 'Enable',
    content: [el('p', {}, active
      ? `Requests that ${user} signs with it are refused until it is enabled again.`
      : `Requests that ${user} signs with it are accepted again.`)],
    requests: () => [{ method: 'PUT', path: path`access-keys/${id}`, body: { active: !active } }],
    done: active ? 'Access key disabled.' : 'Access key enabled.',
  })
}

/** @param {AccessKey} key */
function revoke({ id, user }) {
  ask({
    title: `Revoke ${id}?`, action: 'Revoke', isDangerous: true,
    content: [el('p', {}, `Requests that ${user} signs with it are refused from now on.`)],
    requests: () => [{ method: 'DELETE', path: path`access-keys/${id}` }], done: 'Access key revoked.',
  })
}
