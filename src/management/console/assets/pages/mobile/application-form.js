// The dialog that creates or edits a platform application.

import { path } from '../../api.js'
import { el, field, fill, link, select } from '../../dom.js'
import { ask } from '../../ui/dialog.js'
import { changesOf, checkbox, row } from '../../ui/form.js'

/** @type {Record<string, string>} */
export const PLATFORMS = {
  GCM: 'Firebase (FCM)', APNS: 'Apple iOS', APNS_SANDBOX: 'Apple iOS sandbox', APNS_VOIP: 'Apple VoIP',
  APNS_VOIP_SANDBOX: 'Apple VoIP sandbox', MACOS: 'Apple macOS', MACOS_SANDBOX: 'Apple macOS sandbox',
  ADM: 'Amazon (ADM)',
}

/** @param {string} vhost @param {Api.PlatformApplication} [old] */
export function editApplication(vhost, old) {
  const name = el('input', { required: true, maxlength: 256, value: old?.name, autocapitalize: 'none',
    spellcheck: 'false' })
  const platform = select({ onchange: showCredentials }, Object.entries(PLATFORMS), old?.platform)
  const [principal, credential] = [2, 4].map((rows) =>
    el('textarea', { class: 'code', rows, spellcheck: 'false', placeholder: old && 'Unchanged' }))
  const [team, bundle] = ['ApplePlatformTeamID', 'ApplePlatformBundleID'].map((key) =>
    el('input', { value: old?.attributes[key], autocapitalize: 'none', spellcheck: 'false' }))
  const enabled = checkbox('Enabled', { value: old?.attributes.Enabled !== 'false' })
  const credentials = el('div', { class: 'stack' })

  function showCredentials() {
    credential.removeAttribute('aria-describedby')
    if (platform.value === 'GCM') {
      fill(credentials, field('Service account key', credential, 'The JSON key file of a Firebase service account.'))
    } else if (platform.value === 'ADM') {
      fill(credentials, field('Client ID', principal), field('Client secret', credential))
    } else {
      fill(credentials, field('Signing key ID or certificate', principal),
        field('Private key', credential, 'In PEM format, such as the content of the .p8 file.'),
        row(field('Team ID', team, 'Only with a signing key.'), field('Bundle ID', bundle, 'Only with a signing key.')))
    }
  }

  /** The fields of other platforms are not sent. @param {HTMLInputElement | HTMLTextAreaElement} input */
  const shown = (input) => credentials.contains(input) ? input.value.trim() : undefined
  showCredentials()
  const values = () => ({
    PlatformPrincipal: shown(principal) || undefined, PlatformCredential: shown(credential) || undefined,
    ApplePlatformTeamID: shown(team), ApplePlatformBundleID: shown(bundle), Enabled: enabled.value() })
  const attributes = old ? changesOf(values) : values
  ask({
    title: old ? `Edit ${old.name}` : 'Create platform application', action: old ? 'Save' : 'Create application',
    done: 'Application saved.',
    content: [!old && row(field('Name', name), field('Platform', platform)), credentials, enabled.node],
    requests: () => [{ method: 'PUT', path: path`sns/${vhost}/applications/${platform.value}/${name.value}`,
      only: old ? 'edit' : 'create', file: 'application.json',
      body: /** @satisfies {Api.PutPlatformApplication} */ ({ attributes: attributes() }) }],
    then: old ? undefined : () => { location.hash = link('mobile', vhost, platform.value, name.value) },
  })
}
