// SMS and mobile push: platform applications, SMS settings and captured messages of one virtual host.

import { path, vhostNames } from '../../api.js'
import { el, fill, link, select } from '../../dom.js'
import { count } from '../../format.js'
import { need } from '../../permissions.js'
import { status } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { emptyState, stack } from '../../ui/card.js'
import { serverList } from '../../ui/list.js'
import { explained } from '../../ui/object-page.js'
import { tabs } from '../../ui/tabs.js'
import { PLATFORMS, editApplication } from './application-form.js'
import { captured } from './captured.js'
import { sms } from './sms.js'

/** @param {(Api.PlatformApplication | Api.PlatformEndpoint) & Partial<Pick<Api.PlatformApplication, 'problem'>>} object */
export const enabledStatus = ({ attributes, problem }) => problem ? status('Failing', 'danger')
  : attributes.Enabled === 'true' ? status('Enabled', 'ok') : status('Disabled', 'neutral')

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function mobile({ names: [named] }) {
  const [body, buttons] = [stack(), actions()]
  /** @type {(() => Promise<void>) | undefined} */
  let refreshTabs

  /** @param {string} vhost */
  function show(vhost) {
    const { node, refresh } = tabs([
      { name: 'applications', label: 'Push applications', open: () => explained(applications(vhost)) },
      { name: 'sms', label: 'SMS', open: () => explained(sms(vhost)) },
      { name: 'captured', label: 'Captured messages', open: () => explained(captured(vhost)) },
    ])
    fill(body, node)
    fill(buttons, vhostChooser(vhost), button('Create application', () => editApplication(vhost),
      { kind: 'primary', icon: 'plus', needs: [need('push', { vhost })] }))
    return refresh
  }

  async function refresh() {
    refreshTabs ??= show(named ?? await defaultVhost())
    await refreshTabs()
  }
  return { title: 'SMS and push', description: 'SNS sends text messages to phones and push notifications to apps.',
    content: [body], refresh, actions: [buttons] }
}

/** A team's user may have no access to `/`. */
async function defaultVhost() {
  const names = (await vhostNames()).map(({ name }) => name)
  return names.includes('/') ? '/' : names.at(0) ?? '/'
}

/** Hidden while there is nothing to choose. @param {string} vhost */
function vhostChooser(vhost) {
  const node = select({ 'aria-label': 'Virtual host', hidden: true, onchange: () => {
    location.hash = link('mobile', node.value)
  } }, [[vhost, `Virtual host ${vhost}`]])
  vhostNames().then((all) => {
    const others = all.filter(({ name }) => name !== vhost)
    for (const { name } of others) node.append(el('option', { value: name }, `Virtual host ${name}`))
    node.hidden = others.length === 0
  }, () => {})
  return node
}

/** @param {string} vhost */
function applications(vhost) {
  return serverList({
    what: 'applications', sort: 'name', path: () => path`sns/${vhost}/applications`,
    key: (/** @type {Api.PlatformApplication} */ a) => a.arn,
    columns: [
      { label: 'Name', sort: 'name', text: (a) => a.name, href: (a) => link('mobile', vhost, a.platform, a.name) },
      { label: 'Platform', sort: 'platform', text: (a) => PLATFORMS[a.platform] ?? a.platform },
      { label: 'Status', content: enabledStatus },
      { label: 'Backlog', isNumber: true, isWide: true, text: (a) => count(a.waiting) },
    ],
    empty: emptyState({ icon: 'phone', title: 'No platform applications yet',
      text: 'A platform application holds the credentials with which Apple, Google or Amazon accepts your notifications.',
      actions: [button('Create application', () => editApplication(vhost), { icon: 'plus',
        needs: [need('push', { vhost })] })] }),
  })
}
