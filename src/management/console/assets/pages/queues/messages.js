// The Messages tab of a queue: browsing, which changes nothing, or polling as an SQS client does.

import { query, setQuery } from '../../address.js'
import { el, fill, setText } from '../../dom.js'
import { refreshNow } from '../../poll.js'
import { card } from '../../ui/card.js'
import { segments } from '../../ui/list.js'
import { browser } from './browse.js'
import { poller } from './poll.js'

/** @param {import('./queue.js').Context} context @returns {import('../../ui/tabs.js').View} */
export function messagesTab(context) {
  const modes = {
    browse: { view: browser(context), about: 'Shows ready messages without receiving or changing them.' },
    poll: { view: poller(context), about: 'Receives as an SQS client does. This hides the messages and raises their receive count.' },
  }
  let mode = query().get('mode') === 'poll' ? modes.poll : modes.browse
  const [about, body] = [el('span', { class: 'muted' }), el('div')]
  const switcher = segments('Mode', [{ name: 'browse', label: 'Browse' }, { name: 'poll', label: 'Poll' }],
    mode === modes.poll ? 'poll' : 'browse', (name) => {
      mode = name === 'poll' ? modes.poll : modes.browse
      setQuery({ mode: name === 'poll' ? name : '' })
      show()
      refreshNow()
    })

  function show() {
    setText(about, mode.about)
    fill(body, ...mode.view.content)
  }
  show()
  return { content: [card({ isFlush: true }, el('div', { class: 'toolbar message-modes' }, switcher.node, about), body)],
    refresh: async () => { await mode.view.refresh?.() } }
}
