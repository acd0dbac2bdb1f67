// The login form: a page of its own at first, and a dialog over the page once a login has ended.

import { ApiError, logIn } from '../api.js'
import { el, field, fill } from '../dom.js'

const isOnThisMachine = /^(localhost|127(\.\d+){3}|\[::1\])$/i.test(location.hostname)

/** Whether the first user is the only one, and may log in from here. */
const isNew = isOnThisMachine && document.documentElement.dataset.isNew === 'true'

/** What to do if `guest` is refused: that user may log in from the broker's own machine only. */
function guestHelp() {
  const local = `${location.protocol}//127.0.0.1${location.port && `:${location.port}`}/`
  return el('div', { class: 'help' },
    el('p', {}, 'The user ', el('b', {}, 'guest'), ' may log in only on the broker’s own machine, ',
      'by its address. Open ', el('code', {}, local), ' there, or make a user there:'),
    el('pre', {}, [
      `api=${local}api`,
      `curl -u guest -X PUT $api/users/anna -d '{"password": "a good one", "tags": "administrator"}'`,
      `curl -u guest -X PUT $api/permissions/%2F/anna \\`,
      `  -d '{"configure": ".*", "write": ".*", "read": ".*"}'`,
    ].join('\n')))
}

/**
 * @param {(user: import('../api.js').User) => void} then
 * @param {string} [user] who was logged in before
 */
function form(then, user) {
  const isFirst = isNew && !user
  const name = el('input', { name: 'username', autocomplete: 'username', required: true,
    autocapitalize: 'none', spellcheck: 'false', value: isFirst ? 'guest' : user })
  const password = el('input', { name: 'password', type: 'password',
    autocomplete: 'current-password', value: isFirst ? 'guest' : null })
  const error = el('div', { class: 'error', role: 'alert' })
  const submit = el('button', { class: 'primary' }, 'Log in')
  return el('form', { class: 'login', onsubmit: send },
    isFirst && el('p', {}, 'This broker is new. On this machine, log in as ', el('b', {}, 'guest'),
      ' with the password ', el('b', {}, 'guest'), '.'),
    field('User', name), field('Password', password), submit, error)

  /** @param {SubmitEvent} event */
  async function send(event) {
    event.preventDefault()
    submit.disabled = true
    fill(error)
    try {
      then(await logIn(name.value, password.value))
    } catch (failure) {
      fill(error, ...reasons(failure))
    }
    submit.disabled = false
  }

  /** @param {unknown} failure */
  function reasons(failure) {
    if (!(failure instanceof ApiError)) return [String(failure)]
    if (failure.status !== 401) return [failure.message]
    if (name.value === 'guest' && !isOnThisMachine) return [guestHelp()]
    return ['Unknown user or wrong password.']
  }
}

/** @param {(user: import('../api.js').User) => void} then */
export function loginPage(then) {
  return el('main', { class: 'entrance' }, el('h1', {}, 'Isthmus'), form(then))
}

/**
 * @param {string} user who was logged in
 * @param {(user: import('../api.js').User) => void} then
 */
export function loginDialog(user, then) {
  // Several requests may find out at once.
  if (document.querySelector('dialog.keep')) return
  const dialog = el('dialog', { class: 'keep', 'aria-labelledby': 'login-title', oncancel: keep,
    // Browsers let nobody be kept in a dialog. The next request opens another one.
    onclose: () => dialog.remove() },
    el('h2', { id: 'login-title' }, 'Log in again'),
    el('p', {}, 'The broker no longer accepts this login. What you typed stays.'),
    form((again) => {
      dialog.remove()
      then(again)
    }, user))
  document.body.append(dialog)
  dialog.showModal()
}

/** Without a login there is nothing to go back to. @param {Event} event */
function keep(event) {
  event.preventDefault()
}
