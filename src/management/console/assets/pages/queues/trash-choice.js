// Tells a dialog what the trash would keep of a deletion, and lets the user skip the trash.

import { get, path } from '../../api.js'
import { el } from '../../dom.js'
import { counted, duration } from '../../format.js'
import { checkbox } from '../../ui/form.js'
import { isTeam } from '../../user.js'

/**
 * @param {string[]} paths the preview of each object
 * @param {string} what what can be restored
 */
export async function trashChoice(paths, what) {
  /** @type {(Api.TrashPreview | null)[]} */
  const previews = await Promise.all(paths.map((one) => /** @type {Promise<Api.TrashPreview>} */ (get(one)).catch(() => null)))
  const kept = previews.flatMap((one) => one?.kept ? [one] : [])
  const reason = previews.find((one) => one?.reason)?.reason
  const lost = paths.length - kept.length
  const sum = (/** @type {(one: Api.TrashPreview) => number} */ amount) =>
    previews.reduce((total, one) => total + (one ? amount(one) : 0), 0)
  const [transient, retained] = [sum((one) => one.kept ? one.transient_messages : 0), sum((one) => one.retained_messages)]
  const permanent = checkbox('Delete permanently', { hint: 'Nothing is kept in the trash, and parked messages are erased too.' })
  const losesRetained = checkbox(`Delete ${counted(retained, 'retained message')} permanently`,
    { hint: 'The trash does not keep retained messages.' })
  losesRetained.input.required = true
  const retainedChoice = retained > 0 && losesRetained.node
  return {
    messages: sum((one) => one.messages),
    retainedChoice,
    content: [
      kept.length > 0 && el('p', {}, `For ${duration(kept[0].retention_seconds)}, ${isTeam() ? 'you' : 'an administrator'} can restore ${what} from the trash.`,
        transient > 0 && ` ${counted(transient, 'message')} in memory will be lost.`),
      lost > 0 && el('p', {}, el('b', {}, `The messages${kept.length > 0 ? ` of ${counted(lost, 'queue')}` : ''} cannot be restored`),
        reason ? `: ${reason}.` : '.'),
      retainedChoice, permanent.node],
    // The request fails rather than break the promise above.
    query: (at = 0) => permanent.value() ? '?permanent=true'
      : previews[at]?.kept && previews[at].retained_messages === 0 ? '?permanent=false' : '',
  }
}

/**
 * For an object other than a queue. The trash keeps it only if it has messages.
 * @param {Api.TrashKind} kind
 * @param {{ vhost: string, name: string }} object
 */
export async function trashChoiceOf(kind, { vhost, name }) {
  const choice = await trashChoice([path`trash-preview/${vhost}?kind=${kind}&name=${name}`], 'it with its messages')
  if (choice.messages > 0) return choice
  return { ...choice, content: [choice.retainedChoice], query: () => '' }
}
