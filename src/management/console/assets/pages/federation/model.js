// Links and peers as the API shows them, and the words for their states.

import { link } from '../../dom.js'
import { count, counted } from '../../format.js'

/** @typedef {import('../../ui/badge.js').Tone} Tone */

/**
 * One direction between this broker and a peer.
 * @typedef {object} Direction
 * @property {string} label of its state
 * @property {Tone} tone
 * @property {boolean} isUp
 * @property {string} detail
 * @property {string | null} cause why it is not running
 * @property {number} rate
 * @property {number | null} backlog
 */

/**
 * Another broker: a mesh member, an upstream or a downstream.
 * @typedef {object} Peer
 * @property {string} key
 * @property {string} name
 * @property {string} role
 * @property {boolean} isMember
 * @property {string} href
 * @property {Direction} [incoming]
 * @property {Direction} [outgoing]
 */

/** @type {Record<string, [label: string, tone: Tone]>} */
const STATES = {
  starting: ['Starting', 'info'], running: ['Running', 'ok'], paused: ['Paused', 'neutral'],
  retrying: ['Retrying', 'warning'], refused: ['Refused', 'danger'], full: ['Queue full', 'warning'],
  blocked: ['Blocked', 'warning'], unused: ['No links', 'neutral'],
}

/** @param {string} state */
export function stateOf(state) {
  const [label, tone] = STATES[state] ?? [state, 'neutral']
  return { label, tone }
}

/** @param {{ tone: Tone } | undefined} state */
export const isFailing = (state) => state?.tone === 'warning' || state?.tone === 'danger'

/** Capitalises the broker's text, unless it begins with a URI or a host. @param {string} text */
export const sentence = (text) => text.replace(/^[a-z](?=[a-z]*( |$))/, (first) => first.toUpperCase())

/** @param {string} vhost */
export const inVhost = (vhost) => vhost === '/' ? '' : `in ${vhost}`

/** The list of links, filtered by an upstream or a member. @param {string} name @param {string} [vhost] */
export const linksOf = (name, vhost = '/') =>
  `${link('federation')}?${new URLSearchParams({ tab: 'links', name, ...vhost !== '/' && { vhost } })}`

/** @param {number} part @param {number} all @param {string} noun */
const share = (part, all, noun) => part < all ? `${count(part)} of ${counted(all, noun)}` : counted(all, noun)

/** @param {Api.IncomingLinkTotals} sum @returns {Direction} */
function incomingOf({ links, states, state, error, rate, backlog }) {
  return { ...stateOf(state), isUp: state === 'running', cause: error && sentence(error), rate, backlog,
    detail: links > 0 ? share(states[state] ?? links, links, 'link') : '' }
}

/** @param {Api.OutgoingLinkTotals} sum @returns {Direction} */
function outgoingOf({ queues, queues_without_consumer: unread, rate, backlog }) {
  if (queues === 0) return { label: 'No exchange links', tone: 'neutral', isUp: false, detail: '', cause: null, rate, backlog: null }
  const state = unread > 0 ? { label: 'Disconnected', tone: /** @type {Tone} */ ('warning') } : stateOf('running')
  return { ...state, isUp: unread === 0, detail: share(unread || queues, queues, 'link'), cause: null, rate, backlog }
}

/** Members first. @param {Api.MeshOverview} mesh @returns {Peer[]} */
export function peersOf({ members, upstreams, downstreams }) {
  /** @param {string} role @param {{ vhost?: string, name: string }} peer */
  const named = (role, { vhost = '/', name }) =>
    ({ key: JSON.stringify([role, vhost, name]), name, role: `${role} ${inVhost(vhost)}`.trim(), isMember: false })
  const buffersOf = (/** @type {string} */ name) =>
    `${link('queues')}?${new URLSearchParams({ name: `-> ${name}`, all: 'true' })}`
  return [
    ...members.map((one) => ({ ...named('Mesh member', one), isMember: true, href: linksOf(one.name),
      incoming: incomingOf(one.incoming), outgoing: outgoingOf(one.outgoing) })),
    ...upstreams.map((one) => ({ ...named('Upstream', one), href: linksOf(one.name, one.vhost),
      incoming: upstreamState(one) })),
    ...downstreams.map((one) => ({ ...named(one.mesh ? 'Former member' : 'Downstream', one), href: buffersOf(one.name),
      outgoing: outgoingOf(one.outgoing) })),
  ]
}

/** An imported upstream is paused even if it has no links. @param {Api.FederationUpstream} upstream @returns {Direction} */
export function upstreamState({ paused, incoming }) {
  const direction = incomingOf(incoming)
  return paused ? { ...direction, ...stateOf('paused'), isUp: false, cause: 'Imported, and waiting to be resumed.' } : direction
}
