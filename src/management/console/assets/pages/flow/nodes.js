// What each node of the flow map says, and where it leads.

import { link } from '../../dom.js'
import { count, counted } from '../../format.js'
import { protocolOf } from '../../ui/badge.js'
import { stateOf } from '../bridges/status.js'
import { deliveryState, destinationName } from '../firehose/model.js'

/**
 * @typedef {object} Look
 * @property {string} title
 * @property {string} detail
 * @property {import('../../ui/icons.js').IconName} icon
 * @property {string} href empty for the summary of omitted nodes
 * @property {number} [times] how many it stands for
 * @property {string} [tone]
 */

/** @type {Record<string, [string, import('../../ui/icons.js').IconName]>} */
const ENDPOINTS = {
  http: ['HTTP webhook', 'globe'], https: ['HTTPS webhook', 'globe'], email: ['Email', 'message'],
  'email-json': ['Email (JSON)', 'message'], sms: ['SMS', 'phone'], application: ['Mobile push', 'phone'],
  lambda: ['Lambda', 'cloud'], firehose: ['Firehose', 'cloud'], sqs: ['SQS queue', 'queue'],
}

/** @type {Record<string, string>} */
const PROTOCOL_NAMES = { http: 'HTTP API', jms: 'JMS', lambda: 'Lambda' }

/** The queue in which a link of another broker buffers an exchange's messages. A virtual host may follow the peer. */
const LINK_BUFFER = /^(?:mesh|federation): (.+) -> ([^:]+)/

/** @param {string} protocol */
export const protocolName = (protocol) => PROTOCOL_NAMES[protocol] ?? protocolOf(protocol).name

/** @param {Api.FlowNode} node @param {string} vhost @returns {Look} */
export function lookOf(node, vhost) {
  const { name, messages, protocol } = node
  const backlog = messages > 0 ? counted(messages, 'message') : ''
  switch (node.kind) {
    case 'exchange':
      if (node.super_stream) return { title: name, detail: 'Data stream', icon: 'shards', href: link('data-streams', vhost, name) }
      return { title: name, detail: `Exchange · ${node.type}`, icon: 'exchange', href: link('exchanges', vhost, name) }
    case 'topic':
      return { title: name, detail: 'SNS topic', icon: 'topic', href: link('topics', vhost, name) }
    case 'queue': {
      if (node.state === 'paused') {
        return { title: name, detail: `Paused · ${backlog || 'empty'}`, icon: 'pause', tone: 'warning', href: link('queues', vhost, name) }
      }
      const [, exchange, peer] = LINK_BUFFER.exec(name) ?? []
      if (peer) {
        const what = exchange === '(replies)' ? 'Replies' : `Link of ${exchange}`
        return { title: `To ${peer}`, detail: backlog || what, icon: 'mesh', href: link('queues', vhost, name) }
      }
      if (typeof node.stream_messages === 'number') {
        return { title: name, detail: `Stream · ${counted(node.stream_messages, 'message')}`,
          icon: 'stream', href: link('streams', vhost, name) }
      }
      return { title: name, detail: backlog || 'Empty', icon: 'queue', href: link('queues', vhost, name) }
    }
    case 'bridge': {
      const { label, tone } = stateOf({ state: /** @type {Api.BridgeState} */ (node.state) })
      const way = node.remote ? `${node.column ? 'To' : 'From'} ${protocolName(node.remote)}` : 'Local bridge'
      return { title: name, detail: tone === 'ok' ? backlog || way : label, icon: 'bridge',
        href: link('bridges', node.vhost ?? vhost, name), tone: tone === 'ok' ? undefined : tone }
    }
    case 'delivery_stream': {
      const { label, tone } = deliveryState(node.state ?? '')
      return { title: name, detail: tone === 'ok' ? `To ${destinationName(node.destination ?? '')}` : label, icon: 'cloud',
        href: link('delivery-streams', vhost, name), tone: tone === 'ok' ? undefined : tone }
    }
    case 'subscription': {
      const [title, icon] = ENDPOINTS[node.endpoint ?? ''] ?? [node.endpoint ?? '', 'globe']
      return { title, detail: backlog || 'SNS subscription', icon, times: node.count,
        href: link('topics', vhost, name, ...node.subscription ? [node.subscription] : []) }
    }
    case 'offline':
      return { title: 'Offline clients', detail: `${protocolName(protocol ?? '')} · ${backlog || 'no messages'}`, icon: 'clock',
        times: node.count, href: protocol === 'mqtt' ? link('mqtt') : `${link('queues')}?all=true` }
    case 'more':
      return { title: `and ${count(node.count)} more`, detail: backlog, icon: 'plus', href: '' }
    default:
      if (protocol === 'federation') return { title: 'Federation links', detail: 'From other brokers', icon: 'mesh', href: link('federation') }
      return client(node, vhost)
  }
}

/** @param {Api.FlowNode} node @param {string} vhost @returns {Look} */
function client({ name, protocol, grouped_by: by, connection, count: times, messages }, vhost) {
  const speaks = protocolName(protocol ?? '')
  // A fan-out consumer’s name is not that of a connection.
  const filter = new URLSearchParams({ vhost, name: protocol === 'kinesis' && by !== 'user' ? '' : name.replace(/\*$/, '') })
  return {
    title: name || `${speaks} clients`, times,
    detail: messages > 0 ? `${speaks} · ${counted(messages, 'message')}` : by === 'user' ? `${speaks} user` : speaks,
    icon: protocol === 'mqtt' ? 'device' : by === 'user' ? 'user' : 'application',
    href: connection ? link('connections', connection) : `${link('connections')}?${filter}`,
  }
}
