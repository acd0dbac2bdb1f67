// Whether the other broker could take over: the obstacles, the pause and the backlogs.

import { el } from '../../dom.js'
import { count, counted, duration } from '../../format.js'
import { notice } from '../../ui/card.js'
import { rowsOf } from '../../ui/table.js'
import { withoutOptions } from './model.js'

/**
 * The broker's own advice names command-line options.
 * @type {Record<Api.ObstacleKind, [title: string, advice: string]>}
 */
const OBSTACLES = {
  client: ['Clients connect to the old broker directly', 'Point them at this broker, or stop them.'],
  login: ['Users would be refused', 'Create them, and give them the permissions that they have at the other broker.'],
  drift: ['Definitions differ', 'Make the same change at both brokers. Users, permissions, policies and virtual hosts are not copied.'],
  busy: ['Queues must be empty', 'Let their consumers catch up, or stop their publishers briefly.'],
  pause: ['The pause would be too long', 'Let the consumers catch up, raise the limit, or name queues whose backlog can follow after the pause.'],
  loss: ['Some state cannot move', 'Let its clients empty and remove it, or accept the loss when you switch.'],
  setup: ['Other problems', 'Fix these first.'],
}

/** @param {string[]} texts */
const list = (texts) => el('ul', {}, ...texts.map((text) => el('li', {}, withoutOptions(text))))

/** @param {Api.Obstacle[]} obstacles @param {boolean} areAccepted */
const obstacleNotices = (obstacles, areAccepted) => [...Map.groupBy(obstacles, ({ kind }) => kind)].map(([kind, all]) => {
  const [title, advice] = OBSTACLES[kind]
  return notice(areAccepted ? 'info' : 'warning', el('b', {}, areAccepted ? `${title} (accepted)` : title),
    list(all.map(({ text }) => text)), !areAccepted && el('p', {}, advice))
})

/** @param {Api.Backlog[]} backlogs */
function backlogTable(backlogs) {
  const rows = rowsOf({ caption: 'Largest backlogs', key: (/** @type {Api.Backlog} */ one) => JSON.stringify([one.vhost, one.name]), columns: [
    { label: 'Largest backlogs', text: (one) => one.name, note: ({ vhost }) => vhost === '/' ? '' : `in ${vhost}` },
    { label: 'Messages', text: (one) => count(one.messages), isNumber: true },
    { label: 'Moved', text: (one) => one.first ? 'During the pause' : 'Afterwards' },
  ] })
  rows.update(backlogs)
  return rows.node
}

/** @param {Api.SwitchCheck} check */
export const checkReport = (check) => [
  notice(check.ready ? 'ok' : 'danger', el('b', {}, check.ready ? 'Ready' : `Not ready: ${counted(check.obstacles.length, 'obstacle')}`),
    el('p', {}, `Clients would wait about ${duration(check.pause_seconds)}. ` +
      `Messages to move: ${count(check.messages_first)} during the pause, and ${count(check.messages_later)} afterwards.`)),
  ...obstacleNotices(check.obstacles, false), ...obstacleNotices(check.accepted, true),
  check.unchecked.length > 0 && notice('info', el('b', {}, 'Not checked'), list(check.unchecked)),
  check.backlogs.length > 0 && backlogTable(check.backlogs),
]
