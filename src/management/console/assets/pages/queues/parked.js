// The Parked tab of a queue: the messages that the broker has given up on.

import { el, fill } from '../../dom.js'
import { card, emptyState } from '../../ui/card.js'
import { browser } from './browse.js'

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function parkedTab(context) {
  const body = el('div')
  const none = emptyState({ icon: 'inbox', title: 'No messages are parked',
    text: 'The broker parks a message that it can neither deliver nor dead-letter, unless you asked it to discard the message.' })
  /** @type {import('../../ui/tabs.js').View | undefined} */
  let view

  async function refresh() {
    const { parked } = context.latest()
    if (!parked) {
      view = undefined
      if (!none.isConnected) fill(body, none)
      return
    }
    if (!view) {
      const latest = () => ({ ...context.latest(), messages_ready: context.latest().parked?.messages ?? 0 })
      view = browser({ vhost: context.vhost, name: parked.queue, changes: 0, latest })
      fill(body, ...view.content)
    }
    await view.refresh?.()
  }
  return { content: [card({ isFlush: true }, body)], refresh }
}
