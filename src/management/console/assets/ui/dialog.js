// Dialogs that say what a change will do before it is made, and what became of it.

import { change } from '../api.js'
import { el, field, fill, setText } from '../dom.js'
import { stringifyJson } from '../json.js'
import { refreshNow } from '../poll.js'
import { icon } from './icons.js'
import { announce } from './toast.js'

/**
 * @typedef {object} Request
 * @property {'POST' | 'PUT' | 'DELETE'} method
 * @property {string} path
 * @property {unknown} [body]
 * @property {unknown} [redacted] the body without its secrets, for the command
 * @property {string} [file] where the body comes from, if it is too long for a command
 */

/**
 * @template T the response to each request
 * @typedef {object} Question
 * @property {string} title
 * @property {import('../dom.js').Child[]} content what will happen, and fields
 * @property {string} action the label of the button that does it
 * @property {string} [busy] its label while a slow request runs
 * @property {boolean} [isDangerous]
 * @property {boolean} [isWide]
 * @property {string} [typed] a name that must be typed first
 * @property {() => Request[]} requests what is sent, in order; read again whenever a field changes
 * @property {boolean} [isBatch] the requests are independent: a refusal becomes an answer, as an `ApiError`,
 *   and closing the dialog skips the rest
 * @property {() => Promise<string | null>} [warn] a harm that the user must confirm by submitting again
 * @property {string} done what is said afterwards; nothing if it is empty
 * @property {(answers: T[]) => string | null} [check] why it did not do what it was for, though the
 *   broker refused nothing
 * @property {(error: string) => string} [reword] adapts an error of the broker to this form
 * @property {(answers: T[]) => void} [then] opens another page, say; without it this one is refreshed
 */

/**
 * A command that sends `request`. The password is asked for by curl.
 * @param {Request} request
 */
function command({ method, path, body, redacted, file }) {
  const quoted = (/** @type {string} */ text) => `'${text.replaceAll("'", "'\\''")}'`
  const url = new URL(`api/${path}`, document.baseURI)
  const data = file !== undefined
    ? ` -H 'content-type: application/json' --data-binary ${quoted(`@${file}`)}`
    : body === undefined ? '' : ` -d ${quoted(stringifyJson(redacted ?? body))}`
  return `curl --fail-with-body -u USER -X ${method} ${quoted(url.href)}${data}`
}

/**
 * A dialog that only shows something.
 * @param {{ title: string, content: import('../dom.js').Child[], isWide?: boolean }} options
 */
export function inform({ title, content, isWide }) {
  const close = el('button', { type: 'button', autofocus: true, onclick: () => dialog.close() }, 'Close')
  const dialog = present(el('div', {}, ...parts(title, content, [close], el('p', { class: 'error', 'aria-live': 'polite' }))), isWide)
  return dialog
}

/** @param {string} title @param {import('../dom.js').Child[]} content @param {Node[]} buttons @param {Node} [error] */
const parts = (title, content, buttons, error) => [
  el('h2', { id: 'dialog-title', class: 'dialog-head' }, title),
  el('div', { class: 'dialog-body' }, ...content),
  el('div', { class: 'dialog-foot' }, error, el('div', { class: 'buttons' }, ...buttons))]

/** @param {HTMLElement} content @param {boolean | undefined} isWide */
function present(content, isWide) {
  const dialog = el('dialog', { class: isWide && 'large', 'aria-labelledby': 'dialog-title',
    onclose: () => dialog.remove() }, content)
  document.body.append(dialog)
  dialog.showModal()
  return dialog
}

/**
 * A dialog that makes a change.
 * @template [T=unknown]
 * @param {Question<T>} question
 */
export function ask(question) {
  const { title, content, action, isDangerous, isWide, isBatch, typed, requests, done, check, then, reword = String } = question
  const typing = el('input', { autocomplete: 'off', spellcheck: 'false', required: true })
  const error = el('p', { class: 'error', role: 'alert' })
  const commands = el('pre')
  const submit = el('button', { class: isDangerous ? 'danger' : 'primary' }, action)
  const cancel = el('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel')
  const form = el('form', { oninput: update, onsubmit: send }, ...parts(title, [...content,
    typed !== undefined && field(`Type “${typed}” to confirm`, typing),
    el('details', { class: 'command' }, el('summary', {}, icon('code'), 'Show as a command'), commands),
  ], [cancel, submit], error))
  // A field in a closed section cannot show why it is invalid.
  form.addEventListener('invalid', ({ target }) => {
    if (target instanceof Element) target.closest('details')?.setAttribute('open', '')
  }, true)

  function update() {
    submit.disabled = typed !== undefined && typing.value !== typed
    try {
      setText(commands, requests().map(command).join('\n'))
    } catch {
      // What is wrong is said when it is sent: it may be half typed.
      setText(commands, '')
    }
  }

  /** What the user was last warned about. */
  let warnedOf = ''

  /** @param {SubmitEvent} event */
  async function send(event) {
    event.preventDefault()
    submit.disabled = true
    if (question.busy) setText(submit, question.busy)
    fill(error)
    /** @type {Request[]} */
    let all = []
    /** @type {T[]} */
    const answers = []
    try {
      all = requests()
      const warning = warnedOf === stringifyJson(all) ? null : await question.warn?.()
      if (warning) {
        warnedOf = stringifyJson(all)
        throw new Error(`${warning} Select “${action}” again to confirm.`)
      }
      for (const { method, path, body } of all) {
        if (isBatch && !dialog.open) break
        if (isBatch && all.length > 1) setText(submit, `${answers.length} of ${all.length} done`)
        answers.push(await /** @type {Promise<T>} */ (change(method, path, body)).catch((failure) => {
          if (isBatch && [400, 404].includes(failure.status)) return failure
          // One of several may be gone, by an earlier try or by others. The rest is still to be deleted.
          if (all.length > 1 && method === 'DELETE' && failure.status === 404) return null
          throw failure
        }))
      }
      const problem = check?.(answers)
      if (problem) throw new Error(problem)
    } catch (failure) {
      const before = answers.length && answers.length < all.length
        ? `${answers.length} of ${all.length} steps completed. ` : ''
      fill(error, before + reword(failure instanceof Error ? failure.message : String(failure)))
      setText(submit, action)
      submit.disabled = false
      return
    }
    dialog.close()
    if (done) announce(done)
    if (then) then(answers)
    else refreshNow()
  }

  update()
  const dialog = present(form, isWide)
}
