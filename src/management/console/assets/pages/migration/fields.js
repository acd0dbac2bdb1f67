// Fields and previews that the dialogs of migrations and of moves share.

import { el, field, fill } from '../../dom.js'
import { actions, button } from '../../ui/button.js'
import { notice } from '../../ui/card.js'
import { optional, pairsField, row, section } from '../../ui/form.js'
import { withoutOptions } from './model.js'
import { working } from './switch-off.js'

/** @param {import('../../dom.js').Attributes} attributes */
export const input = (attributes) => el('input', { autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false', ...attributes })

/** The lines of a text area that are not empty. @param {HTMLTextAreaElement} area */
export const lines = (area) => area.value.split('\n').map((line) => line.trim()).filter(Boolean)

export function passwordFields() {
  const [password, management] = [0, 1].map(() => input({ type: 'password', autocomplete: 'new-password' }))
  return {
    node: row(field('Password', password, 'For the user in the URI.'),
      field('Management password', management, 'Only if it differs from the password.')),
    /** @param {(password: string) => string} secret */
    value: (secret) => ({
      password: password.value ? secret(password.value) : undefined,
      management_password: management.value ? secret(management.value) : undefined,
    }),
  }
}

/** @param {string} hint */
export function bridgeOptions(hint) {
  const pairs = pairsField('bridge option')
  function value() {
    const all = pairs.value().map(({ name, value }) => [name, ['true', 'false'].includes(value) ? value === 'true' : value])
    return all.length > 0 ? Object.fromEntries(all) : undefined
  }
  return { node: optional('Bridge options', false, el('p', { class: 'muted' }, hint), pairs.node), value }
}

/** A place for the result of a slow request. A newer result replaces one that is still awaited. */
export function resultArea() {
  const node = el('div', { class: 'slot stack', 'aria-live': 'polite' })
  /** @param {...import('../../dom.js').Child} content */
  const show = (...content) => fill(node, ...content)
  /** @param {() => Promise<import('../../dom.js').Child[]>} request */
  async function load(request) {
    const progress = working('Checking both brokers')
    show(progress)
    const content = await request().catch((error) => [notice('danger', withoutOptions(error.message))])
    if (progress.parentNode) show(...content)
  }
  return { node, show, load }
}

/**
 * Shows what a form would do, until one of its fields changes.
 * @param {string} hint
 * @param {() => Promise<import('../../dom.js').Child[]>} request
 */
export function previewSection(hint, request) {
  const result = resultArea()
  const reveal = () => {
    start.form?.addEventListener('input', () => result.show(), { once: true })
    result.node.scrollIntoView({ block: 'start' })
  }
  const start = button('Preview', async () => {
    if (!start.form?.reportValidity()) return
    const loaded = result.load(request)
    reveal()
    await loaded
    reveal()
  })
  /** @param {Node} content */
  function show(content) {
    result.show(content)
    reveal()
  }
  return { node: section('Preview', el('p', { class: 'muted' }, hint), actions(start), result.node), show }
}
