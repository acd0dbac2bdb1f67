// The Records tab of a data stream: the pages of one shard at a time.

import { query, setQuery } from '../../address.js'
import { get } from '../../api.js'
import { el, field, fill, select } from '../../dom.js'
import { counted } from '../../format.js'
import { refreshNow } from '../../poll.js'
import { card, emptyState } from '../../ui/card.js'
import { explained } from '../../ui/object-page.js'
import { messagesTab } from '../streams/browse.js'
import { streamPath } from '../streams/model.js'
import { dataStreamPath, shardName } from './model.js'

/** @typedef {{ changes: number }} Puts counts the records that this page has put */

/** @param {Api.DataStreamDetails} stream @param {Puts} puts @returns {import('../../ui/tabs.js').View} */
export function recordsTab(stream, puts) {
  const choice = select({ onchange: () => {
    // Offsets belong to one shard.
    setQuery({ shard: choice.value, from: '' })
    refreshNow()
  } }, [])
  const [chooser, body] = [field('Shard', choice), el('div')]
  /** @type {{ shard: string, refresh: () => Promise<void> } | undefined} */
  let shown

  /** @param {Api.DataStreamShard} shard */
  function open(shard) {
    /** @type {Required<Api.Stream>} */
    let status
    let putsSeen = puts.changes
    const context = { vhost: stream.vhost, name: shard.stream, shard: shardName(shard.name), latest: () => status, changes: 0 }
    const view = messagesTab(context, { what: 'record', chooser })
    const hadFocus = document.activeElement === choice
    fill(body, ...view.content)
    if (hadFocus) choice.focus()
    return { shard: shard.name, refresh: async () => {
      const putsBefore = puts.changes
      status = await get(streamPath(context))
      context.changes += putsBefore - putsSeen
      putsSeen = putsBefore
      await view.refresh?.()
    } }
  }

  /** @param {Api.DataStreamShard[]} shards */
  function offer(shards) {
    const options = shards.map(({ name, open: isOpen, messages }) =>
      el('option', { value: name }, `${shardName(name)} (${isOpen ? '' : 'closed, '}${counted(messages, 'record')})`))
    // Replacing the options would close the list while the user chooses.
    if (document.activeElement !== choice || choice.length !== options.length) fill(choice, ...options)
  }

  async function refresh() {
    /** @type {Api.DataStreamShard[]} */
    const shards = await get(`${dataStreamPath(stream)}/shards`)
    const wanted = query().get('shard') ?? shown?.shard
    const shard = shards.find(({ name }) => name === wanted) ?? shards.find((one) => one.open && one.messages > 0) ??
      shards.find((one) => one.messages > 0) ?? shards.at(0)
    if (!shard) {
      shown = undefined
      return fill(body, card({}, emptyState({ icon: 'shards', title: 'No shards' })))
    }
    offer(shards)
    choice.value = shard.name
    if (shown?.shard !== shard.name) shown = open(shard)
    await shown.refresh()
  }
  return explained({ content: [body], refresh })
}
