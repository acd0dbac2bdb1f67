// The SMS settings of a virtual host, and the phone numbers that have opted out.

import { get, path } from '../../api.js'
import { el, field, select } from '../../dom.js'
import { count } from '../../format.js'
import { need } from '../../permissions.js'
import { button } from '../../ui/button.js'
import { card, emptyState, properties } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { changesOf } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

/** @param {string} vhost */
export function sms(vhost) {
  const [own, optOuts] = [path`sns/${vhost}/sms`, path`sns/${vhost}/sms/opt-outs`]
  /** @type {Record<string, string>} */
  let attributes = {}
  const details = properties()
  const numbers = serverList({
    what: 'opt-outs', title: 'Opted-out phone numbers', sort: 'phone_number', path: () => optOuts,
    placeholder: 'Filter by number', key: (/** @type {Api.SmsOptOut} */ row) => row.phone_number,
    actions: [button('Add opt-out', () => optOut(optOuts), { icon: 'plus', needs: [need('sms', { vhost })] })],
    columns: [
      { label: 'Phone number', sort: 'phone_number', text: (row) => row.phone_number },
      { label: '', control: ({ phone_number: number }) =>
        button('Opt in', () => optIn(optOuts, number), { kind: 'quiet', name: `Opt in ${number}` }) },
    ],
    empty: emptyState({ icon: 'message', title: 'No opt-outs', text: 'Numbers listed here receive no SMS.' }),
  })

  async function refresh() {
    /** @type {Api.SmsStatus} */
    const found = await get(own)
    attributes = found.attributes
    details.update([
      ['Default sender ID', attributes.DefaultSenderID],
      ['Default message type', attributes.DefaultSMSType ?? 'Promotional'],
      ['Rate limit', `${count(found.messages_per_minute)} messages per minute`],
      ['Backlog of direct publishes', count(found.waiting)],
    ])
    await numbers.refresh()
  }
  const edit = button('Edit', () => editSettings(own, attributes), { name: 'Edit SMS settings',
    needs: [need('sms', { vhost })] })
  return { content: [card({ title: 'Settings', actions: [edit] }, details.node), numbers.node], refresh }
}

/** @param {string} target @param {Record<string, string>} attributes */
function editSettings(target, attributes) {
  const sender = el('input', { maxlength: 11, value: attributes.DefaultSenderID, spellcheck: 'false' })
  const type = select({}, ['Promotional', 'Transactional'], attributes.DefaultSMSType)
  const changes = changesOf(() => ({ DefaultSenderID: sender.value, DefaultSMSType: type.value }))
  ask({
    title: 'Edit SMS settings', action: 'Save', done: 'SMS settings saved.',
    content: [field('Default sender ID', sender, 'Optional. Up to 11 characters.'),
      field('Default message type', type)],
    requests: () => [{ method: 'PUT', path: target,
      body: /** @satisfies {Api.SetSmsAttributes} */ ({ attributes: changes() }) }],
  })
}

/** @param {string} target */
function optOut(target) {
  const number = el('input', { required: true, type: 'tel', placeholder: '+15555550123' })
  ask({
    title: 'Add opt-out', action: 'Add opt-out', done: 'Opt-out added.',
    content: [field('Phone number', number, 'With its country code. It will receive no more SMS.')],
    requests: () => [{ method: 'POST', path: target,
      body: /** @satisfies {Api.SetSmsOptOut} */ ({ phone_number: number.value.trim(), opted_out: true }) }],
  })
}

/** @param {string} target @param {string} number */
function optIn(target, number) {
  ask({
    title: `Opt in ${number}?`, action: 'Opt in', done: 'Opt-out removed.',
    content: [el('p', {}, 'Do this only if the recipient has asked to receive SMS again.')],
    requests: () => [{ method: 'POST', path: target,
      body: /** @satisfies {Api.SetSmsOptOut} */ ({ phone_number: number, opted_out: false }) }],
  })
}
