// The login form: a page of its own at first, and a dialog over the page once a session has ended.

import { ApiError, logIn, loginSettings } from '../api.js'
import { el, field, fill } from '../dom.js'
import { sentence } from '../format.js'
import { notice } from '../ui/card.js'
import { icon, logo } from '../ui/icons.js'
import { goToProvider } from './single-sign-on.js'

/** @typedef {(user: Api.LoggedInUser) => void} OnLogin */
/** @typedef {import('../dom.js').Child} Child */

const isOnThisMachine = /^(localhost|127(\.\d+){3}|\[::1\])$/i.test(location.hostname)

/** Whether the first user is the only one, and may log in from here. */
const isNew = isOnThisMachine && document.documentElement.dataset.isNew === 'true'

/** What to do if `guest` is refused: that user may log in from the broker's own machine only. */
function guestHelp() {
  const local = `${location.protocol}//127.0.0.1${location.port && `:${location.port}`}/`
  return el('div', { class: 'login-help' },
    el('p', {}, 'The user ', el('b', {}, 'guest'), ' may log in only on the broker’s own machine. Open ',
      el('code', {}, local), ' there, or create an administrator there:'),
    el('pre', {}, 'isthmus users create NAME --tags administrator'))
}

/**
 * @param {OnLogin} then
 * @param {(problem?: Child) => void} report
 * @param {{ user?: string, isPrimary: boolean }} options `user` was logged in before
 */
function passwordForm(then, report, { user, isPrimary }) {
  const isFirst = isNew && isPrimary && user === undefined
  const name = el('input', { name: 'username', autocomplete: 'username', required: true,
    autocapitalize: 'none', spellcheck: 'false', value: isFirst ? 'guest' : user })
  const password = el('input', { name: 'password', type: 'password', autofocus: Boolean(user),
    autocomplete: 'current-password', value: isFirst ? 'guest' : null })
  const submit = el('button', { class: isPrimary && 'primary' }, 'Log in')

  /** @param {SubmitEvent} event */
  async function send(event) {
    event.preventDefault()
    submit.disabled = true
    report()
    try {
      then(await logIn(name.value, password.value))
    } catch (failure) {
      if (!(failure instanceof ApiError && failure.status === 401)) report(sentence(failure))
      else report(name.value === 'guest' && !isOnThisMachine ? guestHelp() : 'Unknown user or wrong password.')
    }
    submit.disabled = false
  }

  return el('form', { onsubmit: send },
    isFirst && notice('info', 'This broker is new. On this machine, log in as ', el('b', {}, 'guest'),
      ' with the password ', el('b', {}, 'guest'), '.'),
    field('User', name), field('Password', password), submit)
}

/**
 * Every way to log in that the broker offers.
 * @param {OnLogin} then
 * @param {{ user?: string, failure?: unknown }} options
 */
async function methods(then, { user, failure }) {
  const { oauth_enabled: hasProvider, provider_name: provider, password_login: hasPasswords = true } =
    await loginSettings()
  const alert = el('div', { role: 'alert' })
  const report = (/** @type {Child} */ problem) => fill(alert, problem && notice('danger', problem))
  if (failure) report(sentence(failure))
  const singleSignOn = () => {
    report(null)
    goToProvider().catch((failure) => report(sentence(failure)))
  }
  return el('div', { class: 'login-methods' }, alert,
    hasProvider && el('button', { type: 'button', class: 'primary', onclick: singleSignOn },
      icon('key'), `Continue with ${provider}`),
    hasProvider && hasPasswords && el('p', { class: 'login-divider' }, 'or'),
    hasPasswords && passwordForm(then, report, { user, isPrimary: !hasProvider }))
}

/** @param {OnLogin} then @param {unknown} [failure] of single sign-on */
export async function loginPage(then, failure) {
  document.title = 'Log in · Isthmus'
  return el('main', { class: 'login-page' }, el('div', { class: 'card login-card' },
    el('div', { class: 'login-head' }, logo(), el('h1', {}, 'Isthmus'),
      el('p', { class: 'muted' }, 'Management console')),
    await methods(then, { failure })))
}

/**
 * @param {string} user who was logged in
 * @param {OnLogin} then
 */
export async function loginDialog(user, then) {
  // Several requests may find out at once.
  if (document.querySelector('dialog.keep')) return
  const dialog = el('dialog', { class: 'keep login-dialog', 'aria-labelledby': 'login-title',
    // Without a login there is nothing to go back to.
    oncancel: (/** @type {Event} */ event) => event.preventDefault(),
    // Browsers close it on the second Escape anyway. The next request opens another one.
    onclose: () => dialog.remove() })
  document.body.append(dialog)
  const ways = await methods((again) => {
    dialog.remove()
    then(again)
  }, { user: user.startsWith('oidc:') ? '' : user })
  fill(dialog, el('section', { class: 'login-card' },
    el('div', { class: 'login-head' }, logo(), el('h2', { id: 'login-title' }, 'Log in again'),
      el('p', { class: 'muted' }, 'Your session has ended.')), ways))
  dialog.showModal()
}
