// One delivery stream: its state, lag and last error, and its configuration.

import { get } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { ago, bytes, count, counted, date, duration, rate } from '../../format.js'
import { History } from '../../history.js'
import { stringifyJson } from '../../json.js'
import { need } from '../../permissions.js'
import { actions, button, linkButton } from '../../ui/button.js'
import { card, grid, notice, properties, slot, stats } from '../../ui/card.js'
import { chart } from '../../ui/chart.js'
import { codeBlock, copyable } from '../../ui/copy.js'
import { ask } from '../../ui/dialog.js'
import { explained, objectPage } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { tagBadges, tagsField } from '../../ui/tags.js'
import { announce } from '../../ui/toast.js'
import { dataField } from '../kinesis/dialogs.js'
import { dataStreamLink } from '../kinesis/model.js'
import { findingNotices, getFindings } from '../overview/findings.js'
import { trashChoiceOf } from '../queues/trash-choice.js'
import { errorQueueTab } from './error-queue.js'
import { editDeliveryStream } from './form.js'
import { DESTINATIONS, bufferOf, deliveryPath, deliveryState, destinationName, oldestOf } from './model.js'

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function deliveryStream({ names: [vhost, name] }) {
  return { title: name, description: `Delivery stream in virtual host ${vhost}`, ...objectPage({
    what: 'Delivery stream', path: deliveryPath({ vhost, name }), back: ['All delivery streams', link('delivery-streams')],
    badges: (/** @type {Api.DeliveryStreamStatus} */ now) => [deliveryState(now.state).badge], build: content,
    actions: (latest) => [
      button('Delete', () => deleteStream(latest()), { kind: 'danger', icon: 'trash', name: 'Delete delivery stream',
        needs: [need('configure_queue', { vhost, name })] }),
      button('Edit', () => editDeliveryStream(latest()), { icon: 'edit', needs: [need('configure_queue', { vhost, name })] }),
      button('Replay', () => replay(latest()), { needs: [need('configure_queue', { vhost, name }), need('read_queue', { vhost, name })] }),
      button('Put test record', () => putRecord(latest()), { kind: 'primary', icon: 'send',
        needs: () => [need('write_queue', { vhost, name }),
          latest().source !== null && `This delivery stream reads the data stream ${latest().source}. Put the record there.`] }),
    ],
  }) }
}

/** @param {() => Api.DeliveryStreamStatus} latest */
function content(latest) {
  const { vhost, name } = latest()
  const [notices, numbers] = [slot(), stats()]
  const losses = actions(button('Acknowledge losses', () => acknowledgeLosses(latest()),
    { needs: [need('configure_queue', { vhost, name }), need('read_queue', { vhost, name })] }))
  const views = tabs([
    { name: 'overview', label: 'Overview', open: () => overviewTab(latest) },
    { name: 'errors', label: 'Error queue', open: () => explained(errorQueueTab(latest)) },
    { name: 'configuration', label: 'Configuration', open: () => explained(configurationTab(latest)) },
  ])

  async function refresh() {
    const now = latest()
    numbers.update(statistics(now))
    losses.hidden = !now.expired_records && !mayLackRows(now.database)
    const about = { kind: 'delivery_stream', vhost, name }
    const [findings] = await Promise.all([getFindings(about).catch(() => []), views.refresh()])
    const found = findingNotices(findings, about)
    // A finding waits for its grace period, but whoever has just saved a wrong address should see it now.
    notices.update(...found, found.length === 0 && now.failing_since !== null &&
      notice('warning', el('b', {}, 'Deliveries are failing'), el('p', {}, now.last_error)))
  }
  return { content: [notices.node, losses, numbers.node, views.node], refresh }
}

/** @param {Api.DatabaseStatus | null} database */
function mayLackRows(database) {
  return database !== null && Boolean(database.missing_records || database.lost_replay_from ||
    database.positions_missing_at || database.positions_outdated_at || database.table_replaced_at)
}

/** @param {Api.DeliveryStreamStatus} stream */
function acknowledgeLosses(stream) {
  ask({
    title: `Acknowledge the losses of ${stream.name}?`, action: 'Acknowledge', done: 'Losses acknowledged.',
    content: [el('p', {}, `This ends the finding about records that ${stream.target} may lack. It does not restore them.`)],
    requests: () => [{ method: 'DELETE', path: `${deliveryPath(stream)}/losses` }],
  })
}

/** @param {Api.DeliveryStreamStatus} stream @returns {(import('../../ui/card.js').Stat | false)[]} */
function statistics(stream) {
  const { delivered, delivered_bytes: size, error_records: errors, lost } = stream.counts
  return [
    { label: 'Incoming', value: rate(stream.receive_rate), unit: '/s' },
    { label: 'Lag', value: count(stream.lag),
      note: bytes(stream.lag_bytes) + (stream.lag_bytes_max === null ? '' : ` of ${bytes(stream.lag_bytes_max)}`) },
    stream.counts.throttled > 0 && { label: 'Throttled records', value: count(stream.counts.throttled), tone: 'warning' },
    { label: 'Oldest record', value: oldestOf(stream), note: `Buffer interval ${duration(stream.buffer_seconds)}` },
    { label: 'Delivered', value: count(delivered), note: bytes(size) },
    { label: 'Error records', value: count(errors), note: `${count(stream.error_queue.records)} in the error queue`,
      tone: errors > 0 && 'warning' },
    lost > 0 && { label: 'Lost', value: count(lost), tone: 'danger' },
  ]
}

/** @param {() => Api.DeliveryStreamStatus} latest */
function overviewTab(latest) {
  const { vhost, name } = latest()
  const history = new History(`${deliveryPath(latest())}/history`, ['received', 'delivered', 'errors'], ['lag'])
  const charts = [
    chart({ title: 'Record rates', lines: ['Received', 'Delivered', 'Errors'], format: rate, unit: '/s', series: history.rates }),
    chart({ title: 'Lag', lines: ['Undelivered records'], format: count, series: history.amounts }),
  ]
  const [list, error] = [properties(), slot()]
  const focus = new URLSearchParams({ vhost, focus: `delivery_stream:${name}` })
  const flow = linkButton('Show in flow map', `${link('flow')}?${focus}`, { kind: 'quiet', icon: 'flow' })

  async function refresh() {
    const { last_error: message, last_error_at: at } = latest()
    list.update(details(latest()))
    error.update(at !== null && card({ title: 'Last error', description: date(at) }, el('p', {}, message)))
    await history.refresh()
    charts.forEach((one) => one.update())
  }
  return { refresh, content: [grid(...charts.map(({ node }) => node)), card({ title: 'Details', actions: [flow],
    description: 'Counts start again when another node becomes the leader.' }, list.node), error.node] }
}

/** @param {Api.DeliveryStreamStatus} stream @returns {import('../../ui/card.js').Property[]} */
function details(stream) {
  const { vhost, source, counts, retention_seconds: kept, last_delivery_at: last } = stream
  return [
    ['ARN', copyable(stream.arn, 'ARN')],
    ['Source', source === null ? 'Direct PUT' : el('a', { href: dataStreamLink(vhost, source) }, source)],
    ['Destination', `${destinationName(stream.destination)}: ${stream.target}`],
    ['Buffer', bufferOf(stream)],
    [stream.keeps_undelivered ? 'Retention of delivered records' : 'Retention of the source', kept === null ? 'No age limit' : duration(kept)],
    ['Last delivery', last !== null && ago(last)],
    [stream.destination === 's3' ? 'Objects written' : 'Successful requests', count(counts.deliveries)],
    ['Failed attempts', count(counts.failed_attempts)],
    stream.waiting_for !== null && ['Waiting for', stream.waiting_for],
    counts.deaggregated > 0 && ['Added by deaggregation', count(counts.deaggregated)],
    counts.redriven > 0 && ['Redriven', count(counts.redriven)],
    counts.purged > 0 && ['Purged from the error queue', count(counts.purged)],
    counts.skipped > 0 && ['Skipped', count(counts.skipped)],
    counts.reloaded > 0 && ['Reloaded after a database rollback', count(counts.reloaded)],
    counts.dropped > 0 && ['Dropped by a processor', count(counts.dropped)],
  ]
}

/** @param {() => Api.DeliveryStreamStatus} latest */
function configurationTab(latest) {
  const [destination, tagList] = [slot(), slot()]
  /** @type {Record<string, string>} */
  let tags = {}

  async function refresh() {
    /** @type {import('./model.js').Description} */
    const { Destinations: [described], Tags: pairs } = await get(`${deliveryPath(latest())}/configuration`)
    const own = described[`${DESTINATIONS[latest().destination]?.member}DestinationDescription`] ?? described
    destination.update(codeBlock(stringifyJson(own, null, 2), 'destination settings'))
    tags = Object.fromEntries(pairs.map(({ Key, Value }) => [Key, Value ?? '']))
    tagList.update(tagBadges(tags) || el('p', { class: 'muted' }, 'No tags.'))
  }
  return { refresh, content: [
    card({ title: 'Destination', description: 'As DescribeDeliveryStream returns it, without secrets.' }, destination.node),
    card({ title: 'Tags', actions: [button('Edit tags', () => editTags(latest(), tags),
      { needs: [need('configure_queue', latest())] })] }, tagList.node)] }
}

/** @param {Api.DeliveryStreamStatus} stream @param {Record<string, string>} initial */
function editTags(stream, initial) {
  const tags = tagsField(initial)
  ask({
    title: `Tags of ${stream.name}`, action: 'Save', done: 'Tags saved.', content: [tags.node],
    requests: () => [{ method: 'PUT', path: `${deliveryPath(stream)}/tags`,
      body: /** @satisfies {Api.TagDeliveryStream} */ ({ tags: tags.value() }) }],
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
function putRecord(stream) {
  const data = dataField()
  data.input.autofocus = true
  ask({
    title: `Put a record into ${stream.name}`, action: 'Put record', done: 'Record put.',
    content: [data.node, el('p', { class: 'muted' }, `It is delivered when the buffer reaches ${bufferOf(stream)}.`)],
    requests: () => [{ method: 'POST', path: `${deliveryPath(stream)}/records`,
      body: /** @satisfies {Api.PutFirehoseRecord} */ ({ data: data.input.value }) }],
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
function replay(stream) {
  const from = el('input', { required: true, autofocus: true, autocomplete: 'off', spellcheck: 'false', placeholder: '1h' })
  ask({
    title: `Replay ${stream.name}?`, action: 'Replay', isDangerous: true, done: '',
    content: [field('From', from, 'An age such as 1h, a time such as 2026-01-31T12:00:00Z, or first.'),
      notice('warning', `The records since then are sent to ${stream.target} again, which can duplicate them.`)],
    requests: () => [{ method: 'POST', path: `${deliveryPath(stream)}/replay`,
      body: /** @satisfies {Api.ReplayDeliveryStream} */ ({ from: from.value.trim() }) }],
    check: (/** @type {Api.ReplayStarted[]} */ [{ records }]) => records === 0 ? 'No records were delivered since then.' : null,
    then: ([{ records }]) => announce(`Replay of ${counted(records, 'record')} started.`),
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
async function deleteStream(stream) {
  const { name, lag, source } = stream
  const trash = await trashChoiceOf('delivery_stream', stream)
  ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name, done: 'Delivery stream deleted.',
    content: [lag > 0 && notice('warning', `Undelivered records: ${count(lag)}. `,
      source === null ? 'They will be deleted.' : `They stay in the data stream ${source}.`),
    stream.error_queue.records > 0 && notice('warning', `Records in the error queue: ${count(stream.error_queue.records)}. They will be deleted.`),
    el('p', {}, 'What was delivered stays at the destination.'), ...trash.content],
    requests: () => [{ method: 'DELETE', path: deliveryPath(stream) + trash.query(),
      loss: { messages: stream.error_queue.records + (source === null ? lag : 0) } }],
    then: () => { location.hash = link('delivery-streams') },
  })
}
