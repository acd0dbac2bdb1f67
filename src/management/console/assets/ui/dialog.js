// Dialogs that say what a change will do before it is made, and what became of it.

import { el, field, fill, setText } from '../dom.js'
import { stringifyJson } from '../json.js'
import { refreshNow } from '../poll.js'
import { conditionalPath, lossIn, lossOf, sendConditional, unconfirmedEffects } from './conditions.js'
import { checkbox } from './form.js'
import { icon } from './icons.js'
import { announce } from './toast.js'

/** After a warning, the button is disabled for longer than a double click takes. */
const WARNING_PAUSE_MS = 700

/** @typedef {PlainRequest & import('./conditions.js').Conditions} Request */

/**
 * @typedef {object} PlainRequest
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
function command(request) {
  const { method, body, redacted, file } = request
  const quoted = (/** @type {string} */ text) => `'${text.replaceAll("'", "'\\''")}'`
  const url = new URL(`api/${conditionalPath(request)}`, document.baseURI)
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
  // The first click of a double click may have opened this dialog, or raised its warning.
  const submit = el('button', { class: isDangerous ? 'danger' : 'primary',
    onclick: (/** @type {MouseEvent} */ event) => { if (event.detail > 1) event.preventDefault() } }, action)
  // A busy queue could otherwise outgrow every confirmation.
  const anyNumber = checkbox('Also delete the messages that arrive until I confirm')
  const growth = el('div', { class: 'slot' })
  const cancel = el('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel')
  const form = el('form', { oninput: update, onsubmit: send }, ...parts(title, [...content,
    typed !== undefined && field(`Type “${typed}” to confirm`, typing),
    el('details', { class: 'command' }, el('summary', {}, icon('code'), 'Show as a command'), commands),
  ], [cancel, submit], error))
  error.after(growth)
  form.addEventListener('keydown', (event) => {
    if (event.repeat && event.key === 'Enter' && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault()
  })
  // A field in a closed section cannot show why it is invalid.
  form.addEventListener('invalid', ({ target }) => {
    if (target instanceof Element) target.closest('details')?.setAttribute('open', '')
  }, true)

  /** The losses that the user was warned of, by request. @type {Map<string, import('./conditions.js').Loss>} */
  const warnedOf = new Map()
  /** The responses to the steps that completed before a later one failed. They are not repeated. @type {Map<string, T>} */
  const completed = new Map()
  const keyOf = (/** @type {Request} */ { method, path, body }) => stringifyJson([method, path, body ?? null])

  /** @param {Request} request @returns {Request} */
  function confirmed(request) {
    const loss = warnedOf.get(keyOf(request))
    return loss ? { ...request, loss: anyNumber.value() ? { targets: loss.targets } : loss } : request
  }

  /** @param {Request} request @param {Api.PolicyEffects} effects */
  function warn(request, effects) {
    const [shown, now] = [confirmed(request).loss?.messages, lossIn(effects)]
    const hasGrown = Boolean(shown) && now.messages > Number(shown)
    if (hasGrown) fill(growth, anyNumber.node)
    warnedOf.set(keyOf(request), now)
    return `${hasGrown ? 'The loss has grown. ' : ''}${lossOf(effects)} Select “${action}” again to confirm.`
  }

  function update() {
    submit.disabled = typed !== undefined && typing.value !== typed
    try {
      setText(commands, requests().map(confirmed).map(command).join('\n'))
    } catch {
      // What is wrong is said when it is sent: it may be half typed.
      setText(commands, '')
    }
  }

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
      for (const request of all) {
        if (isBatch && !dialog.open) break
        if (isBatch && all.length > 1) setText(submit, `${answers.length} of ${all.length} done`)
        answers.push(completed.has(keyOf(request)) ? completed.get(keyOf(request)) : await sendConditional(confirmed(request)).catch((failure) => {
          if (isBatch && [400, 404].includes(failure.status)) return failure
          // One of several may be gone, by an earlier try or by others. The rest is still to be deleted.
          if (all.length > 1 && request.method === 'DELETE' && failure.status === 404) return null
          throw failure
        }))
      }
      const problem = check?.(answers)
      if (problem) throw new Error(problem)
    } catch (failure) {
      const before = answers.length && answers.length < all.length
        ? `${answers.length} of ${all.length} steps completed. ` : ''
      completed.clear()
      if (before) answers.forEach((answer, at) => completed.set(keyOf(all[at]), answer))
      const effects = unconfirmedEffects(failure)
      fill(error, before + (effects ? warn(all[answers.length], effects)
        : reword(failure instanceof Error ? failure.message : String(failure))))
      setText(submit, action)
      if (effects) await new Promise((resolve) => setTimeout(resolve, WARNING_PAUSE_MS))
      update()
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
