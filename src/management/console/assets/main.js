// Starts the console: the login, then the page that the address names.

import { whenLoggedOut, whoIs } from './api.js'
import { fill, link } from './dom.js'
import { showFrame, showPage, showRefreshed } from './frame/frame.js'
import { loginDialog, loginPage } from './frame/login.js'
import { waitForService } from './frame/outage.js'
import { returnFromProvider } from './frame/single-sign-on.js'
import { refreshGuards } from './permissions.js'
import { refreshNow, show, whenAsked } from './poll.js'
import { PAGES, route } from './routes.js'
import { linkButton } from './ui/button.js'
import { card, emptyState } from './ui/card.js'
import { setUser, userName } from './user.js'

/** @returns {import('./routes.js').Page} */
function notFound() {
  return { title: 'Page not found', content: [card({}, emptyState({ icon: 'search',
    title: 'There is no page at this address', actions: [linkButton('Go to the overview', link('overview'))] }))] }
}

function open() {
  // A dialog belongs to the page that opened it.
  for (const dialog of document.querySelectorAll('dialog')) if (!dialog.matches('.keep')) dialog.close()
  const asked = route()
  const page = PAGES.find(({ page }) => page === asked.page)?.open(asked) ?? notFound()
  showPage(asked, page)
  show(page.refresh ?? null)
}

/** @param {Api.LoggedInUser} user */
function enter(user) {
  setUser(user)
  showFrame()
  addEventListener('hashchange', open)
  whenAsked((state) => {
    showRefreshed(state)
    if (state.error === null) refreshGuards()
  })
  whenLoggedOut(() => loginDialog(userName(), (again) => {
    // What is on the screen was loaded for another user.
    if (again.name !== userName()) return location.reload()
    setUser(again)
    refreshNow()
  }))
  open()
}

/** @type {unknown} */
let failure
const user = await returnFromProvider().then((user) => user ?? waitForService().then(whoIs), (error) => { failure = error })
if (user) enter(user)
else fill(document.body, await loginPage(enter, failure))
