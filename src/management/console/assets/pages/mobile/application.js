// The page of one platform application, with its endpoints.

import { path } from '../../api.js'
import { el, field, link } from '../../dom.js'
import { count, date } from '../../format.js'
import { badge } from '../../ui/badge.js'
import { actions, button } from '../../ui/button.js'
import { card, emptyState, notice, properties, slot } from '../../ui/card.js'
import { copyable } from '../../ui/copy.js'
import { ask } from '../../ui/dialog.js'
import { changesOf, checkbox } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'
import { objectPage } from '../../ui/object-page.js'
import { PLATFORMS, editApplication } from './application-form.js'
import { enabledStatus } from './mobile.js'

const TOKEN_LENGTH_SHOWN = 24

/** @param {import('../../routes.js').Route} route @returns {import('../../routes.js').Page} */
export function application({ names: [vhost, platform, name] }) {
  const own = path`sns/${vhost}/applications/${platform}/${name}`

  /** @param {() => Api.PlatformApplication} current */
  function build(current) {
    const [notices, details, list] = [slot(), properties(), endpoints(own)]

    async function refresh() {
      const { arn, attributes, waiting, problem } = current()
      const expiry = attributes.AppleCertificateExpiryDate
      notices.update(problem !== null &&
        notice('danger', el('b', {}, 'Notifications cannot be sent'), el('p', {}, problem)))
      details.update([
        ['ARN', copyable(arn, 'ARN')],
        ['Backlog', count(waiting)],
        Boolean(attributes.AuthenticationMethod) && ['Authentication', attributes.AuthenticationMethod],
        Boolean(attributes.ApplePlatformTeamID) && ['Team ID', attributes.ApplePlatformTeamID],
        Boolean(attributes.ApplePlatformBundleID) && ['Bundle ID', attributes.ApplePlatformBundleID],
        Boolean(expiry) && ['Certificate expiry', date(Date.parse(expiry))],
      ])
      await list.refresh()
    }
    return { content: [notices.node, card({ title: 'Details' }, details.node), list.node], refresh }
  }

  const remove = () => ask({
    title: `Delete ${name}?`, action: 'Delete', isDangerous: true, typed: name,
    content: [el('p', {}, 'Its endpoints will be deleted too, and its backlog will be dropped.')],
    requests: () => [{ method: 'DELETE', path: own }],
    done: 'Application deleted.', then: () => { location.hash = link('mobile', vhost) },
  })
  return { title: name, description: `Platform application in virtual host ${vhost}`, ...objectPage({
    what: 'Application', path: own, back: ['View applications', link('mobile', vhost)], build,
    badges: (/** @type {Api.PlatformApplication} */ now) => [badge(PLATFORMS[platform] ?? platform), enabledStatus(now)],
    actions: (current) => [button('Delete', remove, { kind: 'danger', icon: 'trash' }),
      button('Edit', () => editApplication(vhost, current()), { icon: 'edit' }),
      button('Create endpoint', () => editEndpoint(own), { kind: 'primary', icon: 'plus' })],
  }) }
}

/** @param {string} own the application's path */
function endpoints(own) {
  return serverList({
    what: 'endpoints', title: 'Endpoints', sort: 'id', path: () => `${own}/endpoints`,
    placeholder: 'Filter by token, user data or ID', key: (/** @type {Api.PlatformEndpoint} */ e) => e.id,
    columns: [
      { label: 'Device token', sort: 'attributes.Token', text: ({ attributes: { Token: token } }) =>
        token.length > TOKEN_LENGTH_SHOWN ? `${token.slice(0, TOKEN_LENGTH_SHOWN)}…` : token },
      { label: 'ID', sort: 'id', isWide: true, content: (e) => el('code', {}, e.id) },
      { label: 'User data', sort: 'attributes.CustomUserData', isWide: true,
        text: (e) => e.attributes.CustomUserData ?? '–' },
      { label: 'Status', sort: 'attributes.Enabled', content: (e) => enabledStatus(e) },
      { label: '', control: ({ id }, latest) => actions(
        button('Edit', () => editEndpoint(own, latest()), { kind: 'quiet', name: `Edit ${id}` }),
        button('Delete', () => deleteEndpoint(own, id), { kind: 'quiet danger', name: `Delete ${id}` })) },
    ],
    empty: emptyState({ icon: 'phone', title: 'No endpoints yet',
      text: 'Each device that receives notifications has an endpoint. Apps usually call CreatePlatformEndpoint.' }),
  })
}

/** @param {string} own @param {Api.PlatformEndpoint} [old] */
function editEndpoint(own, old) {
  const token = el('textarea', { class: 'code', rows: 3, required: true, spellcheck: 'false' }, old?.attributes.Token)
  const data = el('input', { maxlength: 2048, value: old?.attributes.CustomUserData })
  const enabled = checkbox('Enabled', { value: old?.attributes.Enabled !== 'false' })
  const values = () => ({ Token: token.value.trim(), CustomUserData: data.value, Enabled: enabled.value() })
  const attributes = old ? changesOf(values) : values
  ask({
    title: old ? 'Edit endpoint' : 'Create endpoint', action: old ? 'Save' : 'Create endpoint', done: 'Endpoint saved.',
    content: [old && properties([['ARN', copyable(old.arn, 'ARN')]]).node, field('Device token', token),
      field('User data', data, 'Optional. Any text, such as a user ID.'), enabled.node],
    requests: () => [{ method: old ? 'PUT' : 'POST', path: `${own}/endpoints${old ? `/${old.id}` : ''}`,
      body: /** @satisfies {Api.SetEndpoint} */ ({ attributes: attributes() }) }],
  })
}

/** @param {string} own @param {string} id */
function deleteEndpoint(own, id) {
  ask({
    title: 'Delete the endpoint?', action: 'Delete', isDangerous: true, done: 'Endpoint deleted.',
    content: [el('p', {}, 'Its subscriptions will remain, and their deliveries will fail.')],
    requests: () => [{ method: 'DELETE', path: `${own}/endpoints/${id}` }],
  })
}
