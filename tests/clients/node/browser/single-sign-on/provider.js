// An OpenID provider on loopback: the library oidc-provider, with a login form that asks for a name only.
// The client `confidential` gets opaque access tokens and rotating refresh tokens; the client `public`
// gets JWT access tokens with roles, as Keycloak issues them.

import { generateKeyPairSync, randomUUID, sign } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'

import Provider from 'oidc-provider'
import { createMemoryAdapter } from 'oidc-provider/lib/adapters/memory_adapter.js'

const API = 'urn:isthmus'
const API_SCOPE = 'isthmus.read:*/*'
const FORM = `<!doctype html><link rel="icon" href="data:,"><form><label>Account <input name="account"></label>
  <button>Sign in</button><button name="deny" value="yes">Deny</button></form>`

export const newKey = () => generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey

/** `token` with other claims, signed by `key`. */
export function forged(token, changes, key) {
  const [header, payload] = token.split('.')
  const claims = { ...JSON.parse(Buffer.from(payload, 'base64url')), ...changes }
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString('base64url')}`
  return `${signed}.${sign('sha256', Buffer.from(signed), key).toString('base64url')}`
}

function configuration(state, { secret, redirectUris }) {
  const client = { redirect_uris: redirectUris, grant_types: ['authorization_code', 'refresh_token'] }
  return {
    clients: [{ ...client, client_id: 'confidential', client_secret: secret },
      { ...client, client_id: 'public', token_endpoint_auth_method: 'none' }],
    jwks: { keys: [{ ...state.key.export({ format: 'jwk' }), kid: randomUUID() }] },
    cookies: { keys: ['test'], long: { sameSite: 'lax' } },
    pkce: { required: () => true },
    claims: { profile: ['preferred_username', 'groups'], email: ['email'] },
    findAccount: (_, sub) => ({ accountId: sub,
      claims: () => ({ sub, preferred_username: sub, groups: state.groups[sub] ?? [] }) }),
    extraTokenClaims: (_, { accountId }) => ({ realm_access: { roles: state.groups[accountId] ?? [] } }),
    issueRefreshToken: (_, { clientId }) => clientId === 'confidential',
    rotateRefreshToken: true,
    ttl: { AccessToken: () => state.lifetime, IdToken: 600, RefreshToken: 600, Interaction: 600, Session: 600, Grant: 600 },
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      resourceIndicators: {
        defaultResource: (_, { clientId }) => clientId === 'public' ? API : undefined,
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: API_SCOPE, audience: 'isthmus', accessTokenFormat: 'jwt' }),
      },
    },
    async loadExistingGrant({ oidc }) {
      const grant = new oidc.provider.Grant({ clientId: oidc.client.clientId, accountId: oidc.session.accountId })
      grant.addOIDCScope('openid profile email')
      grant.addResourceScope(API, API_SCOPE)
      await grant.save()
      return grant
    },
    renderError: (context, { error }) => { context.body = error },
  }
}

/** Tests change `groups`, `lifetime`, `isDown` and `tamper` of the result, and read `responses` and `revoked`. */
export async function startProvider(issuer, options) {
  const state = { groups: {}, lifetime: 600, isDown: false, tamper: null, responses: [], revoked: 0 }
  // A key rotation replaces the provider, which must keep the refresh tokens.
  const adapter = createMemoryAdapter()
  let provider

  state.rotateKey = () => {
    state.key = newKey()
    provider = new Provider(issuer, { ...configuration(state, options), adapter })
    provider.use(async (context, next) => {
      await next()
      if (context.oidc?.route === 'revocation' && context.status === 200) state.revoked += 1
      if (context.oidc?.route !== 'token') return
      if (state.tamper) context.body.id_token = state.tamper(context.body.id_token)
      state.responses.push(context.body)
    })
  }

  const server = createServer((request, response) => {
    const { pathname, searchParams: form } = new URL(request.url, issuer)
    if (state.isDown) return request.socket.destroy()
    if (!pathname.startsWith('/interaction/')) return provider.callback()(request, response)
    if (form.size === 0) return response.setHeader('content-type', 'text/html').end(FORM)
    return provider.interactionFinished(request, response, form.has('deny')
      ? { error: 'access_denied', error_description: options.denial } : { login: { accountId: form.get('account') } })
  })
  state.rotateKey()
  await once(server.listen(new URL(issuer).port, '127.0.0.1'), 'listening')
  state.close = () => server.close().closeAllConnections()
  return state
}
