// Differences between the definitions of an old broker and those of this one.

import { el } from '../../dom.js'
import { count } from '../../format.js'
import { notice } from '../../ui/card.js'
import { withoutOptions } from './model.js'

/** @param {Api.Drift} drift */
export function driftNotice({ broker, vhost, count: total, blocking, items, error }) {
  const more = total - items.length
  return notice(blocking > 0 || error ? 'warning' : 'info',
    el('b', {}, `The definitions of virtual host ${vhost} ${total > 0 ? 'differ from' : 'could not all be compared with'} those at ${broker}`),
    blocking > 0 && el('p', {}, 'Make each change at both brokers before you switch the old one off.'),
    total > 0 && el('ul', {}, ...items.map(({ text, blocks }) => el('li', {}, blocks ? text : `${text} (optional)`)),
      more > 0 && el('li', {}, `and ${count(more)} more`)),
    error && el('p', {}, `Not compared: ${withoutOptions(error)}`))
}
