// A mock of APNs by its published contract: HTTP/2 over TLS, with token or certificate authentication.
// Arguments: the directory of the server's certificate, and the public key of team TEAM in PEM.
// It prints its port, and then a line of JSON for each request. It throttles while that directory has a
// file `throttled`.

import { verify } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { createSecureServer } from 'node:http2'

const [directory, publicKey] = process.argv.slice(2)
const decode = (part) => JSON.parse(Buffer.from(part, 'base64url'))

function isValid(authorization = '') {
  const [header, claims, signature] = authorization.replace(/^bearer /i, '').split('.')
  if (!signature) return false
  const key = { key: readFileSync(publicKey), dsaEncoding: 'ieee-p1363' }
  const [{ alg, kid }, { iss, iat }] = [header, claims].map(decode)
  return alg === 'ES256' && kid === 'KEY' && iss === 'TEAM' && Math.abs(Date.now() / 1000 - iat) < 3600
    && verify('sha256', Buffer.from(`${header}.${claims}`), key, Buffer.from(signature, 'base64url'))
}

function refusal(headers, body, hasCertificate) {
  const token = /^(?:\/sandbox)?\/3\/device\/([0-9a-f]+)$/.exec(headers[':path'])?.[1]
  if (!token) return [404, 'BadPath']
  if (!hasCertificate && !isValid(headers.authorization)) return [403, 'InvalidProviderToken']
  if (!headers['apns-topic']) return [400, 'MissingTopic']
  if (headers['apns-push-type'] === 'background' && headers['apns-priority'] !== '5') return [400, 'BadPriority']
  if (token.startsWith('dead')) return [410, 'Unregistered']
  if (existsSync(`${directory}/throttled`)) return [429, 'TooManyRequests']
  if (Buffer.byteLength(body) > 5120) return [413, 'PayloadTooLarge']
  return [200]
}

const server = createSecureServer({
  cert: readFileSync(`${directory}/server.pem`), key: readFileSync(`${directory}/server.key`),
  requestCert: true, rejectUnauthorized: false,
}, async (request, response) => {
  let body = ''
  for await (const chunk of request) body += chunk
  const subject = request.socket.getPeerCertificate().subject
  const [status, reason] = refusal(request.headers, body, Boolean(subject))
  console.log(JSON.stringify({ headers: request.headers, body, status, subject }))
  response.writeHead(status).end(reason && JSON.stringify({ reason }))
})
server.listen(0, '127.0.0.1', () => console.log(server.address().port))
process.stdin.on('end', () => process.exit()).resume()
