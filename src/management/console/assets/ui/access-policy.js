// The access policy of an SQS queue or an SNS topic, as a simple form or as JSON.
//
// The form owns only statements that it would write exactly so itself. All others stay as they are.

import { el, field, fill, select } from '../dom.js'
import { counted } from '../format.js'
import { parseJson, stringifyJson } from '../json.js'
import { notice } from './card.js'
import { jsonField } from './form.js'
import { segments } from './list.js'

/**
 * One question of the form, and the statement that answers it.
 * @typedef {object} Grant
 * @property {string} sid
 * @property {string} label
 * @property {string[]} actions
 * @property {boolean} [isForTopics] it names topics instead of principals
 * @property {string} [hint]
 */

/** @type {Record<'sqs' | 'sns', Grant[]>} */
const GRANTS = {
  sqs: [
    { sid: 'AllowSend', label: 'Who can send messages', actions: ['sqs:SendMessage'] },
    { sid: 'AllowReceive', label: 'Who can receive messages',
      actions: ['sqs:ReceiveMessage', 'sqs:DeleteMessage', 'sqs:ChangeMessageVisibility'] },
    { sid: 'AllowTopics', label: 'Which SNS topics can deliver', actions: ['sqs:SendMessage'], isForTopics: true,
      hint: 'As soon as the queue has any policy, only the topics that it allows can deliver.' },
  ],
  sns: [
    { sid: 'AllowPublish', label: 'Who can publish', actions: ['sns:Publish'] },
    { sid: 'AllowSubscribe', label: 'Who can subscribe', actions: ['sns:Subscribe'] },
  ],
}

/** @param {unknown} value @returns {any[]} */
const listOf = (value) => value === undefined ? [] : Array.isArray(value) ? value : [value]

/** @param {string[]} all */
const oneOrAll = (all) => all.length === 1 ? all[0] : all

/** JSON with sorted keys: the broker may have reordered them. @param {unknown} value */
const canonical = (value) => stringifyJson(value, (_, inner) => inner?.constructor === Object
  ? Object.fromEntries(Object.entries(inner).sort(([a], [b]) => a < b ? -1 : 1)) : inner)

/** @param {Grant} grant @param {string[]} names @param {string} resource */
function statementOf({ sid, actions, isForTopics }, names, resource) {
  const Principal = isForTopics ? { Service: 'sns.amazonaws.com' } : { AWS: oneOrAll(names) }
  const isLimited = isForTopics && names.join() !== '*'
  return { Sid: sid, Effect: 'Allow', Principal, Action: oneOrAll(actions), Resource: resource,
    ...isLimited && { Condition: { ArnLike: { 'aws:SourceArn': oneOrAll(names) } } } }
}

/** Whom `statement` allows, if it is the form's own. @param {Grant} grant @param {any} statement @param {string} arn */
function namesIn(grant, statement, arn) {
  const names = listOf(grant.isForTopics ? statement?.Condition?.ArnLike?.['aws:SourceArn'] ?? '*'
    : statement?.Principal?.AWS)
  const isPlain = names.length > 0 && names.every((name) => typeof name === 'string' && /^[^\s,]+$/.test(name))
  const isOwn = [arn, '*'].some((resource) => canonical(statementOf(grant, names, resource)) === canonical(statement))
  return isPlain && isOwn ? /** @type {string[]} */ (names) : null
}

/** @param {Grant} grant @param {string[]} initial */
function grantField({ label, isForTopics, hint }, initial) {
  const isEveryone = initial.join() === '*'
  const who = select({ onchange: update }, [['', isForTopics ? 'Not specified' : 'No additional access'],
    ['named', isForTopics ? 'Specified topics' : 'Specified accounts, users and roles'],
    ['*', isForTopics ? 'All topics' : 'Everyone']], isEveryone ? '*' : initial.length > 0 ? 'named' : '')
  const names = el('textarea', { class: 'code', rows: 2, spellcheck: 'false',
    'aria-label': `${label}: ${isForTopics ? 'topic ARNs' : 'account IDs or ARNs'}, one per line`,
    placeholder: isForTopics ? 'arn:aws:sns:us-east-1:000000000000:orders'
      : '123456789012\narn:aws:iam::000000000000:user/billing' }, isEveryone ? '' : initial.join('\n'))
  const warning = notice('warning', 'This includes unsigned requests, where the broker accepts them.')
  const node = field(label, who, hint)
  who.after(names, warning)

  function update() {
    names.hidden = who.value !== 'named'
    warning.hidden = who.value !== '*' || Boolean(isForTopics)
  }

  function value() {
    if (who.value !== 'named') return who.value ? ['*'] : []
    const all = names.value.split(/[\s,]+/).filter(Boolean)
    if (all.length === 0) throw new Error(`${label}: enter at least one ${isForTopics ? '' : 'account ID or '}ARN.`)
    return all
  }
  update()
  return { node, value }
}

/**
 * The form for the policy `text`. Its value is that very text until an answer changes.
 * @param {Grant[]} grants
 * @param {string} text valid JSON, or empty
 * @param {() => string} arn
 */
function simpleForm(grants, text, arn) {
  const policy = text ? parseJson(text) : { Version: '2012-10-17' }
  const others = listOf(policy?.Statement)
  const initial = grants.map((grant) => {
    const at = others.findIndex((statement) => namesIn(grant, statement, arn()))
    return at < 0 ? [] : namesIn(grant, others.splice(at, 1)[0], arn()) ?? []
  })
  const fields = grants.map((grant, i) => grantField(grant, initial[i]))
  const node = el('div', { class: 'stack' }, ...fields.map((one) => one.node),
    others.length > 0 && notice('info', `The policy has ${counted(others.length, 'other statement')} that this form `,
      `cannot show. ${others.length === 1 ? 'It is' : 'They are'} kept; choose JSON to see the whole policy.`))

  function value() {
    const answers = fields.map((one) => one.value())
    if (canonical(answers) === canonical(initial)) return text
    const own = grants.flatMap((grant, i) => answers[i].length > 0 ? [statementOf(grant, answers[i], arn())] : [])
    const Statement = [...others, ...own]
    return Statement.length > 0 ? stringifyJson({ ...policy, Statement }, null, 2) : ''
  }
  return { node, value }
}

/** Indents a policy that is on one line. @param {string} text */
const readable = (text) => !text || text.includes('\n') ? text : stringifyJson(parseJson(text), null, 2)

/**
 * `value()` is the text of the attribute `Policy`: empty for none, and the initial text if nothing was changed.
 * @param {object} options
 * @param {'sqs' | 'sns'} options.service
 * @param {string} [options.value] the attribute `Policy`
 * @param {string} [options.arn] of the queue or topic; leave it out for one that does not exist yet
 */
export function accessPolicyField({ service, value: initial = '', arn }) {
  const resource = () => arn || '*'
  const json = jsonField('Access policy', { rows: 14, hint: 'An IAM resource policy. Leave it empty for none.' })
  const body = el('div')
  const error = el('p', { class: 'error', role: 'alert' })
  const modes = segments('Policy editor', [{ name: 'simple', label: 'Simple' }, { name: 'json', label: 'JSON' }],
    'simple', switchTo)
  let mode = 'simple'
  /** @type {{ node: HTMLElement, value: () => string }} */
  let editor = simpleForm(GRANTS[service], initial, resource)

  /** @param {string} text */
  function jsonEditor(text) {
    const shown = readable(text)
    json.input.value = shown
    const value = () => {
      const parsed = json.value()
      if (parsed !== undefined && parsed?.constructor !== Object) throw new Error('Access policy must be a JSON object.')
      return json.input.value === shown ? text : json.input.value.trim()
    }
    return { node: json.node, value }
  }

  /** @param {string} next */
  function switchTo(next) {
    fill(error)
    if (next === mode) return
    try {
      const text = editor.value()
      editor = next === 'json' ? jsonEditor(text) : simpleForm(GRANTS[service], text, resource)
      mode = next
      fill(body, editor.node)
    } catch (failure) {
      // Switching now would lose what was typed.
      modes.mark(mode)
      fill(error, failure instanceof Error ? failure.message : String(failure))
    }
  }

  fill(body, editor.node)
  const node = el('div', { class: 'stack' }, el('div', { class: 'actions' }, modes.node), error, body,
    el('small', {}, 'The policy applies to requests of AWS SDKs. It never grants more than a user’s permissions.'))
  return { node, value: () => editor.value() }
}
