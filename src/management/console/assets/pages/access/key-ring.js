// The key ring, with which the broker encrypts access keys and logins.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { date } from '../../format.js'
import { status } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { notice, slot } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { table } from '../../ui/table.js'

/** @typedef {Api.KeyRingKey & { isCurrent?: boolean }} Key */

/** @returns {import('../../ui/tabs.js').View} */
export function keyRing() {
  const notices = slot()
  const rotating = button('Rotate key', rotate, { icon: 'refresh' })
  const discarding = button('Discard key ring', discard, { kind: 'danger' })
  discarding.hidden = true
  const keys = table({
    caption: 'Encryption keys', empty: 'No readable keys', actions: [discarding, rotating],
    description: 'The broker encrypts the secrets of access keys and console sessions with these keys.',
    key: (/** @type {Key} */ { number }) => String(number),
    columns: [{ label: 'Key', text: ({ number }) => `Key ${number}` },
      { label: 'Status', content: ({ isCurrent }) => isCurrent ? status('Current', 'ok') : status('Decrypts only', 'neutral') },
      { label: 'Created', text: (key) => date(key.created_at) }],
  })
  async function refresh() {
    /** @type {Api.KeyRingStatus} */
    const ring = await get('keys')
    notices.update(ring.reason && notice('danger', `Access keys do not work: ${ring.reason}.`))
    keys.update(ring.keys.map((key, i) => ({ ...key, isCurrent: i === 0 })))
    rotating.hidden = ring.state !== 'open'
    discarding.hidden = ring.state !== 'locked'
  }
  return { content: [notices.node, keys.node], refresh }
}

function rotate() {
  ask({
    title: 'Rotate the key?', action: 'Rotate', done: 'Key rotated.',
    content: [el('p', {}, 'All access keys are encrypted again and keep working. Console sessions stay valid ',
      'until the rotation after this one.')],
    requests: () => [{ method: 'POST', path: 'keys/rotate' }],
  })
}

function discard() {
  ask({
    title: 'Discard the key ring?', action: 'Discard', isDangerous: true, typed: 'discard', done: 'New key ring created.',
    content: [el('p', {}, 'Access keys that cannot be decrypted now will never work again, even if the secret is ',
      'found. Create new ones, and revoke the old ones.')],
    requests: () => [{ method: 'POST', path: 'keys/rotate',
      body: /** @satisfies {Api.RotateKeyRing} */ ({ discard: true }) }],
  })
}
