// The frame around every page: navigation, login, and which page an address means.

import { logOut, whenLoggedOut, whoIs } from './api.js'
import { announce, announcements } from './dialog.js'
import { el, fill, link, setText } from './dom.js'
import { time } from './format.js'
import { loginDialog, loginPage } from './login.js'
import { access } from './pages/access.js'
import { activity } from './pages/activity.js'
import { bridge, bridges } from './pages/bridges.js'
import { cluster } from './pages/cluster.js'
import { connect } from './pages/connect.js'
import { connection, connections } from './pages/connections.js'
import { definitions } from './pages/definitions.js'
import { messages } from './pages/messages.js'
import { application, mobile } from './pages/mobile.js'
import { mqtt } from './pages/mqtt.js'
import { policies } from './pages/policies.js'
import { queue } from './pages/queue.js'
import { queues } from './pages/queues.js'
import { exchange, exchanges } from './pages/routing.js'
import { scheduled } from './pages/scheduled.js'
import { start } from './pages/start.js'
import { topic, topics } from './pages/topics.js'
import { transactions } from './pages/transactions.js'
import { refreshNow, show, whenAsked } from './poll.js'
import { listenToKeys, searchBox, showKeys } from './search.js'
import { setUser, userName } from './user.js'

/** @typedef {{ page: string, names: string[], query: URLSearchParams }} Route */

/**
 * @typedef {object} Page
 * @property {string} title
 * @property {import('./dom.js').Child[]} content
 * @property {() => Promise<void>} [refresh] called again and again while the page is visible
 */

/**
 * Addresses are those of RabbitMQ's console, so that bookmarks work.
 * `isMain` is in reach of the thumb on phones; `begins` a group.
 * @type {{ page: string, label: string, isMain?: boolean, begins?: boolean, open: (route: Route) => Page }[]}
 */
const PAGES = [
  { page: 'start', label: 'Start', isMain: true, open: start },
  { page: 'queues', label: 'Queues', isMain: true, open: (r) => r.names[2] === 'messages' ? messages(r)
    : r.names.length > 1 ? queue(r) : queues(r) },
  { page: 'exchanges', label: 'Exchanges', open: (r) => r.names.length > 1 ? exchange(r) : exchanges(r) },
  { page: 'connections', label: 'Connections', isMain: true,
    open: (r) => r.names.length ? connection(r) : connections(r) },
  { page: 'mqtt', label: 'MQTT', open: mqtt },
  { page: 'topics', label: 'SNS topics', open: (r) => r.names.length > 1 ? topic(r) : topics(r) },
  { page: 'mobile', label: 'SMS and push', open: (r) => r.names.length > 2 ? application(r) : mobile(r) },
  { page: 'scheduled', label: 'Scheduled', open: scheduled },
  { page: 'transactions', label: 'Transactions', open: transactions },
  { page: 'bridges', label: 'Bridges', open: (r) => r.names.length > 1 ? bridge(r) : bridges() },
  { page: 'policies', label: 'Policies', begins: true, open: policies },
  { page: 'users', label: 'Access', open: access },
  { page: 'cluster', label: 'Cluster', open: cluster },
  { page: 'activity', label: 'Activity', open: activity },
  { page: 'definitions', label: 'Definitions', open: definitions },
  { page: 'connect', label: 'Connect an application', begins: true, open: connect },
]

/**
 * Pages of RabbitMQ's console that are parts of others here.
 * @type {Record<string, string>}
 */
const ALIASES = { '': 'start', channels: 'connections', nodes: 'cluster', vhosts: 'users',
  shovels: 'bridges', 'dynamic-shovels': 'bridges' }

const main = el('main', { id: 'content', tabindex: '-1' })
const stale = el('p', { class: 'stale', role: 'status', hidden: true })
const navigation = el('nav', { 'aria-label': 'Pages' })

/** @returns {Route} */
function route() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?')
  const [page, ...names] = path.split('/').map(decoded)
  return { page: ALIASES[page] ?? page, names, query: new URLSearchParams(query) }
}

/** @param {string} part */
function decoded(part) {
  try {
    return decodeURIComponent(part)
  } catch {
    return part
  }
}

function open() {
  // A dialog belongs to the page that opened it.
  for (const dialog of document.querySelectorAll('dialog')) if (!dialog.matches('.keep')) dialog.close()
  const asked = route()
  const entry = PAGES.find(({ page }) => page === asked.page)
  const { title, content, refresh } = entry?.open(asked) ??
    { title: 'No such page', content: [el('p', {}, 'The address names no page of the console.')] }
  document.title = `${title} · Isthmus`
  const heading = el('h1', { tabindex: '-1' }, title)
  fill(main, heading, ...content)
  navigation.classList.remove('open')
  for (const one of navigation.querySelectorAll('a')) {
    if (one.hash === link(asked.page)) one.setAttribute('aria-current', 'page')
    else one.removeAttribute('aria-current')
  }
  scrollTo(0, 0)
  heading.focus({ preventScroll: true })
  stale.hidden = true
  main.classList.remove('old')
  main.setAttribute('aria-busy', String(Boolean(refresh)))
  show(refresh ?? null)
}

function frame() {
  const pages = PAGES.map(({ page, label }) => ({ kind: 'page', text: label, href: link(page) }))
  const search = searchBox(pages)
  const more = el('button', { type: 'button', class: 'more', 'aria-expanded': 'false', onclick: () => {
    more.setAttribute('aria-expanded', String(navigation.classList.toggle('open')))
  } }, 'More')
  fill(navigation, ...PAGES.map(({ page, label, isMain, begins }) =>
    el('a', { href: link(page), class: isMain ? 'main' : begins ? 'begins' : null }, label)), more)
  const leave = el('button', { type: 'button', class: 'quiet', onclick: () => {
    logOut().then(() => location.reload(), (error) => announce(`You are still logged in: ${error.message}`))
  } }, 'Log out')
  const keys = el('button', { type: 'button', class: 'quiet keys-button', onclick: showKeys }, 'Keys')
  const skip = el('a', { class: 'skip', href: '#content', onclick: (/** @type {Event} */ event) => {
    event.preventDefault()
    main.focus()
  } }, 'Skip to the content')
  fill(document.body, skip, el('header', {}, el('a', { class: 'name', href: link('start') }, 'Isthmus'),
    search.node, el('span', { class: 'who' }, userName()), keys, leave),
  navigation, el('div', { class: 'page' }, stale, main), announcements)
  listenToKeys(search.focus)
}

whenAsked(({ answeredAt, error }) => {
  main.setAttribute('aria-busy', 'false')
  main.classList.toggle('old', error !== null)
  stale.hidden = error === null
  if (error !== null) setText(stale, `No new figures since ${time(answeredAt)}: ${error}`)
})

/** @param {import('./api.js').User} user */
async function enter(user) {
  setUser(user)
  frame()
  addEventListener('hashchange', open)
  whenLoggedOut(() => loginDialog(userName(), (again) => {
    // What is on the screen was made for somebody else.
    if (again.name !== userName()) return location.reload()
    setUser(again)
    refreshNow()
  }))
  open()
}

async function begin() {
  const user = await whoIs()
  if (user) await enter(user)
  else fill(document.body, loginPage(enter))
}

await begin()
