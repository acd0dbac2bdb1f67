// What concerns an old broker as a whole, and is repeated in the status of each of its moves.

import { el } from '../../dom.js'
import { notice } from '../../ui/card.js'

/** @typedef {import('./model.js').Move} Move */

const PUBLISHERS_SHOWN = 5

/** @param {import('./model.js').OldClient} client */
const describe = ({ name, user, address }) => [name, user && `user ${user}`, address !== name && address].filter(Boolean).join(', ')

/** @param {Move} move */
const surveyNotice = ({ from, survey_error: error }) => notice('warning',
  el('b', {}, `The clients of ${from} are unknown`), el('p', {}, error))

/** @param {Move} move */
function publishersNotice({ from, publishers }) {
  const all = (publishers ?? []).map(describe)
  return notice('info', el('b', {}, `Publishers still use ${from}`),
    el('p', {}, 'The old broker does not report which queues they send to.'),
    el('ul', {}, ...all.slice(0, PUBLISHERS_SHOWN).map((text) => el('li', {}, text))),
    all.length > PUBLISHERS_SHOWN && el('details', {}, el('summary', {}, 'More publishers'),
      el('ul', {}, ...all.slice(PUBLISHERS_SHOWN).map((text) => el('li', {}, text)))))
}

/** @param {Move[]} moves */
const onePerBroker = (moves) => [...new Map(moves.map((move) => [move.from, move])).values()]

/** @param {Move[]} moves */
export const oldBrokerNotices = (moves) => [
  ...onePerBroker(moves.filter((move) => move.survey_error)).map(surveyNotice),
  ...onePerBroker(moves.filter((move) => move.publishers?.length)).map(publishersNotice),
]
