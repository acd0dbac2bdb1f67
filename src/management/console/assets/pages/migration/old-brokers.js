// What concerns an old broker as a whole, and is repeated in the status of each of its moves.

import { el, link } from '../../dom.js'
import { notice } from '../../ui/card.js'
import { driftNotice } from './drift.js'
import { withoutOptions } from './model.js'

/** @param {Api.OldClient} client */
const describe = ({ name, user, address }) => [name, user && `user ${user}`, address !== name && address].filter(Boolean).join(', ')

/** @param {Api.MoveStatus} move */
const surveyNotice = ({ from, survey_error: error }) => notice('warning',
  el('b', {}, `The clients of ${from} are unknown`), el('p', {}, error))

/** @param {Api.MoveStatus} move @param {number} limit */
function publishersNotice({ vhost, name, from, publishers }, limit) {
  const all = (publishers ?? []).map(describe)
  return notice('info', el('b', {}, `Publishers still use ${from}`),
    el('p', {}, 'The old broker does not report which queues they send to.'),
    el('ul', {}, ...all.slice(0, limit).map((text) => el('li', {}, text))),
    all.length > limit && el('a', { href: link('migration', vhost, name) }, 'More publishers'))
}

/** @param {Api.MoveStatus} move */
const strandedNotice = ({ from, stranded }) => notice('warning', el('b', {}, `Messages are waiting here for consumers at ${from}`),
  el('p', {}, `Prepare the moves of these queues to forward them: ${stranded?.join(', ')}.`))

/** @param {Api.MoveStatus[]} moves */
const onePerBroker = (moves) => [...new Map(moves.map((move) => [move.from, move])).values()]

/** @param {Api.Drift[]} all */
const onePerVhost = (all) => [...new Map(all.map((drift) => [`${drift.broker} ${drift.vhost}`, drift])).values()]

/** @param {Api.MoveStatus[]} moves @param {number} [limit] of the publishers listed for each old broker */
export const oldBrokerNotices = (moves, limit = Infinity) => [
  ...[...new Set(moves.flatMap((move) => move.losses))].map((text) => notice('danger', el('b', {}, 'Messages may be lost'), el('p', {}, text))),
  ...onePerVhost(moves.flatMap((move) => move.drift ?? [])).map(driftNotice),
  ...onePerBroker(moves.filter((move) => move.stranded.length > 0)).map(strandedNotice),
  ...[...new Set(moves.flatMap((move) => move.warnings))].map((text) => notice('warning', el('p', {}, withoutOptions(text)))),
  ...onePerBroker(moves.filter((move) => move.survey_error)).map(surveyNotice),
  ...onePerBroker(moves.filter((move) => move.publishers?.length)).map((move) => publishersNotice(move, limit)),
]
