// Explains why the broker cannot be used. It comes before the login, so it shows only what anybody may ask for.

import { health, whyUnavailable } from '../api.js'
import { el, fill, patch, withCommands } from '../dom.js'
import { sentence } from '../format.js'
import { actions, button } from '../ui/button.js'
import { notice } from '../ui/card.js'
import { logo } from '../ui/icons.js'

const RETRY_MS = 2_000

/** @param {string[]} advice */
export const adviceList = (advice) => el('ol', { class: 'advice' }, ...advice.map((step) => el('li', {}, ...withCommands(step))))

/** @returns {Promise<{ title: string, reason: string, advice: string[], canLogIn: boolean } | null>} */
async function findOutage() {
  const [own, refusal] = await Promise.all([health().catch(() => null), whyUnavailable()])
  const canLogIn = refusal === null
  if (own?.no_majority) return { title: 'No majority', reason: own.reason ?? '', advice: own.advice ?? [], canLogIn }
  return canLogIn ? null : { title: 'Not available', reason: refusal, advice: [], canLogIn }
}

/** Fills the window for as long as an outage lasts, or until the user goes on to the console. */
export async function waitForService() {
  let outage = await findOutage()
  if (!outage) return
  const [heading, explanation] = [el('h1'), el('div', { class: 'stack' })]
  const { promise: skipped, resolve: skip } = Promise.withResolvers()
  const proceed = actions(button('Continue to this node’s diagnostics', () => {
    location.hash = '#/cluster'
    skip(null)
  }))
  fill(document.body, el('main', { class: 'login-page outage-page' }, el('div', { class: 'card login-card' },
    el('div', { class: 'login-head' }, logo(), heading), el('div', { role: 'alert' }, explanation), proceed,
    el('p', { class: 'muted' }, 'The console opens automatically when the service is back.'))))
  while (outage) {
    const { title, reason, advice, canLogIn } = outage
    document.title = `${title} · Isthmus`
    patch(heading, title)
    patch(explanation, notice('danger', el('b', {}, 'This node is not serving clients'), el('p', {}, ...withCommands(sentence(reason)))),
      advice.length > 0 && el('h2', {}, 'What to do'), advice.length > 0 && adviceList(advice))
    proceed.hidden = !canLogIn
    const next = new Promise((resolve) => setTimeout(resolve, RETRY_MS)).then(findOutage)
    outage = await Promise.race([next, skipped.then(() => null)])
  }
}
