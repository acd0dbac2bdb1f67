// What surrounds every page: navigation, search, the user, and the page's heading.

import { get, logOut } from '../api.js'
import { el, fill, link, setText, withCommands } from '../dom.js'
import { time } from '../format.js'
import { PAGES } from '../routes.js'
import { badge } from '../ui/badge.js'
import { notice } from '../ui/card.js'
import { icon, logo } from '../ui/icons.js'
import { announce, announcements } from '../ui/toast.js'
import { userName } from '../user.js'
import { searchBox } from './search.js'
import { listenToKeys, showShortcuts } from './shortcuts.js'
import { themeButton } from './theme.js'

const main = el('main', { id: 'content', tabindex: '-1' })
const stale = el('div', { class: 'stale', role: 'status', hidden: true })
const clusterName = el('small')
const more = el('button', { type: 'button', 'aria-expanded': 'false', 'aria-controls': 'sidebar',
  onclick: () => setMenu(!sidebar.classList.contains('expanded')) }, icon('menu'), 'More')
const sidebar = el('nav', { class: 'sidebar', id: 'sidebar', 'aria-label': 'Pages', onclick: () => setMenu(false) })
const tabBar = el('nav', { class: 'tab-bar', 'aria-label': 'Main pages' })

/** @type {string | null} */
let shownError = null

/** Opens or closes the menu on phones. @param {boolean} isOpen */
function setMenu(isOpen) {
  sidebar.classList.toggle('expanded', isOpen)
  more.setAttribute('aria-expanded', String(isOpen))
}

/** @param {import('../routes.js').Entry} entry */
const pageLink = ({ page, label, icon: shape }) => el('a', { href: link(page) }, icon(shape), label)

/** @param {string} name */
export function setClusterName(name) {
  setText(clusterName, name)
  clusterName.title = name
}

export function showFrame() {
  const search = searchBox(PAGES)
  fill(sidebar, ...PAGES.flatMap((entry) => [entry.group && el('p', {}, entry.group), pageLink(entry)]))
  fill(tabBar, ...PAGES.filter(({ isMain }) => isMain).map(pageLink), more)
  const skip = el('a', { class: 'skip', href: '#content', onclick: (/** @type {Event} */ event) => {
    event.preventDefault()
    main.focus()
  } }, 'Skip to content')
  const brand = el('a', { class: 'brand', href: link('overview') }, logo(),
    el('span', {}, el('b', {}, 'Isthmus'), ' ', clusterName))
  const shortcuts = el('button', { type: 'button', class: 'icon-button wide', onclick: showShortcuts,
    'aria-label': 'Keyboard shortcuts', title: 'Keyboard shortcuts' }, icon('keyboard'))
  const leave = el('button', { type: 'button', class: 'icon-button', 'aria-label': 'Log out', title: 'Log out',
    onclick: () => logOut().then(() => location.reload(),
      (error) => announce(`You are still logged in: ${error.message}`)) }, icon('logout'))
  const tools = el('div', { class: 'tools' },
    themeButton(), shortcuts, el('span', { class: 'who wide' }, icon('user'), el('span', {}, userName())), leave)
  const header = el('header', { class: 'top-bar' }, brand, search.node, tools)
  fill(document.body, skip, header, sidebar, el('div', { class: 'page' }, stale, main), tabBar, announcements)
  listenToKeys(search.focus)
  // The pages report a broker that does not answer.
  /** @type {Promise<Api.ClusterName>} */
  const cluster = get('cluster-name')
  cluster.then(({ name }) => setClusterName(name), () => {})
  /** @type {Promise<Api.Overview>} */
  const overview = get('overview')
  overview.then((it) => it.test_mode && tools.prepend(badge('Test mode', 'warning')), () => {})
}

/** @param {import('../routes.js').Route} route @param {import('../routes.js').Page} page */
export function showPage(route, { title, description, badges, actions = [], content, refresh }) {
  document.title = `${title} · Isthmus`
  const parent = PAGES.find(({ page }) => page === route.page)
  const heading = el('h1', { tabindex: '-1' }, title)
  const head = el('div', { class: 'page-head' },
    el('div', {},
      parent && route.names.length > 0 && parent.label !== title && el('a',
        { class: 'breadcrumb', href: link(parent.page) }, icon('left'), parent.label),
      el('div', { class: 'page-title' }, heading, badges),
      description && el('p', { class: 'muted' }, description)),
    actions.length > 0 && el('div', { class: 'actions' }, ...actions))
  fill(main, head, ...content)
  setMenu(false)
  for (const one of [...sidebar.querySelectorAll('a'), ...tabBar.querySelectorAll('a')]) {
    if (one.hash === link(route.page)) one.setAttribute('aria-current', 'page')
    else one.removeAttribute('aria-current')
  }
  scrollTo(0, 0)
  heading.focus({ preventScroll: true })
  stale.hidden = true
  main.classList.remove('old')
  main.setAttribute('aria-busy', String(Boolean(refresh)))
}

/** @param {import('../poll.js').State} state */
export function showRefreshed({ answeredAt, error }) {
  const isFirst = main.getAttribute('aria-busy') === 'true'
  main.setAttribute('aria-busy', 'false')
  main.classList.toggle('old', error !== null)
  const text = isFirst ? `Could not load this page: ${error}` : `Not updated since ${time(answeredAt)}: ${error}`
  // The same error is not read out again and again.
  if (error !== null && (stale.hidden || error !== shownError)) fill(stale, notice('danger', ...withCommands(text)))
  shownError = error
  stale.hidden = error === null
}
