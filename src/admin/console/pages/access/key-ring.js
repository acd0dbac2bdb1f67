// The key ring, with which the broker encrypts access keys and logins.

import { get } from '../../api.js'
import { el, setText } from '../../dom.js'
import { date } from '../../format.js'
import { button } from '../../ui/button.js'
import { ask } from '../../ui/dialog.js'

/** @typedef {{ state: 'open' | 'locked' | 'missing', reason: string | null, keys: { number: number, created_at: number }[] }} Ring */

export function keyRing() {
  const words = el('p', { class: 'muted' })
  const change = button('Change the key', rotate)
  const discard = button('Begin a new ring', beginAnew, { kind: 'danger' })
  return {
    node: el('section', {}, words, el('div', { class: 'actions' }, change, discard)),
    async refresh() {
      /** @type {Ring} */
      const ring = await get('keys')
      setText(words, sentence(ring))
      words.classList.toggle('error', ring.state === 'locked')
      change.hidden = ring.state !== 'open'
      discard.hidden = ring.state !== 'locked'
    },
  }
}

/** @param {Ring} ring */
function sentence({ reason, keys }) {
  if (reason) return `Access keys do not work: ${reason}.`
  if (keys.length === 0) return 'The broker has no key for access keys yet.'
  const [{ number, created_at: at }] = keys
  return `The broker encrypts access keys and logins with key ${number}, made ${date(at)}.`
}

function rotate() {
  ask({
    title: 'Change the key?', action: 'Change',
    content: [el('p', {}, 'All access keys are encrypted again and go on working. Logins at the ' +
      'console hold until the second change from now.')],
    requests: () => [{ method: 'POST', path: 'keys/rotate' }], done: 'The key is changed.',
  })
}

function beginAnew() {
  ask({
    title: 'Begin a new ring?', action: 'Begin', isDangerous: true, typed: 'discard',
    content: [el('p', {}, 'The access keys that cannot be read now will never work again, also if ' +
      'the secret is found. Make new ones, and revoke the old.')],
    requests: () => [{ method: 'POST', path: 'keys/rotate', body: { discard: true } }],
    done: 'There is a new ring.',
  })
}
