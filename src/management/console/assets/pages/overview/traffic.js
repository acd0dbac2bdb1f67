// Traffic by protocol: a stacked chart, and a table that is also its legend.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { count, rate } from '../../format.js'
import { History } from '../../history.js'
import { protocolOf } from '../../ui/badge.js'
import { slot } from '../../ui/card.js'
import { Series, chart } from '../../ui/chart.js'
import { segments } from '../../ui/list.js'
import { table } from '../../ui/table.js'

/** About that of the table beside it. */
const CHART_HEIGHT = 318

/** @param {Api.ProtocolStats} one */
const isUsed = ({ connections, received, delivered }) => (connections ?? 0) + received + delivered > 0

/** @param {Api.ProtocolStats} one */
const lineOf = ({ protocol }) => ({ ...protocolOf(protocol), ...protocol === 'http' && { name: 'HTTP API' } })

export function trafficByProtocol() {
  const protocols = table({
    caption: 'Protocols', hasHeading: false, key: (/** @type {Api.ProtocolStats} */ one) => one.protocol,
    columns: [
      { label: 'Protocol', content: (one) => el('span', { class: `entry ${lineOf(one).colour}${isUsed(one) ? '' : ' unused'}` },
        el('span', {}, lineOf(one).name)) },
      { label: 'Connections', isNumber: true, text: (one) => one.connections === null ? '–' : count(one.connections) },
      { label: 'In', isNumber: true, text: (one) => `${rate(one.received_details.rate)}/s` },
      { label: 'Out', isNumber: true, text: (one) => `${rate(one.delivered_details.rate)}/s` },
    ],
  })
  const place = slot()
  const node = el('div', { class: 'traffic' }, place.node, protocols.node)
  const series = new Series()
  let direction = 'received'
  const directions = segments('Direction', [{ name: 'received', label: 'In' }, { name: 'delivered', label: 'Out' }],
    direction, (next) => {
      direction = next
      draw()
    })
  /** @type {{ history: History, chart: ReturnType<typeof chart>, key: string, lines: number } | undefined} */
  let shown

  function draw() {
    if (!shown) return
    const first = direction === 'received' ? 0 : shown.lines
    const end = first + shown.lines
    series.points = shown.history.rates.points.map(({ at, values }) => ({ at, values: values.slice(first, end) }))
    shown.chart.update()
  }

  /** @param {number} spanMs */
  async function refresh(spanMs) {
    /** @type {Api.ProtocolStats[]} */
    const all = await get('traffic')
    // It is empty for a user who may not see all virtual hosts.
    node.hidden = all.length === 0
    if (all.length === 0) return
    protocols.update(all.filter((one) => one.protocol !== 'http' || isUsed(one)))
    const used = all.some(isUsed) ? all.filter(isUsed) : all.slice(0, 1)
    const counts = ['received', 'delivered'].flatMap((name) => used.map(({ protocol }) => `${protocol}_${name}`))
    const key = `${spanMs} ${counts}`
    if (shown?.key !== key) {
      series.points = []
      shown = { key, lines: used.length, history: new History('traffic/history', counts, [], spanMs),
        chart: chart({ title: 'Traffic by protocol', lines: used.map(lineOf), format: rate, unit: '/s', series,
          isStacked: true, height: CHART_HEIGHT, actions: [directions.node] }) }
      place.node.replaceChildren(shown.chart.node)
    }
    await shown.history.refresh()
    draw()
  }
  return { node, refresh }
}
