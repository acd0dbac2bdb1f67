// A button is disabled exactly if the API denies its request.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { open, session, visit } from '../console.js'

const s = session()
const MESSAGE = { routing_key: 'jobs', payload: 'x' }

/** Pages with their buttons, and the method, path and body of each. A path that is empty or begins with / is below the page's. */
const ACTIONS = {
  queues: { 'Create queue': ['PUT', '/%2F/new', { durable: true }] },
  'queues/%2F/jobs': { Purge: ['DELETE', '/contents'], 'Send message': ['POST', '/send', { body: 'x' }], 'Delete queue': ['DELETE', ''] },
  'streams/%2F/log': { 'Publish message': ['POST', 'exchanges/%2F/amq.default/publish', MESSAGE],
    'Edit retention': ['PUT', 'policies/%2F/log', { pattern: '^log$', definition: { 'max-age': '1D' } }], 'Delete stream': ['DELETE', 'queues/%2F/log'] },
  'topics/%2F/news': { 'Publish message': ['POST', '/publish', { message: 'x' }], Delete: ['DELETE', ''] },
  'data-streams/%2F/clicks': { 'Put record': ['POST', '/records', { partition_key: 'a', data: 'x' }],
    'Split shard 0': ['POST', '/split', { shard: 0 }], 'Delete data stream': ['DELETE', ''] },
  'delivery-streams/%2F/archive': { 'Put test record': ['POST', '/records', { data: 'x' }], 'Delete delivery stream': ['DELETE', ''] },
  'bridges/%2F/copy': { Restart: ['POST', '/restart'] },
}

async function createObjects() {
  await s.api('PUT', 'queues/%2F/jobs', { durable: true })
  await s.api('PUT', 'queues/%2F/log', { durable: true, arguments: { 'x-queue-type': 'stream' } })
  await s.api('PUT', 'topics/%2F/news', {})
  await s.api('PUT', 'data-streams/%2F/clicks', { shards: 1 })
  await s.api('PUT', 'delivery-streams/%2F/archive', { ExtendedS3DestinationConfiguration: { RoleARN: 'role', BucketARN: 'arn:aws:s3:::fleet' } })
  await s.api('PUT', 'parameters/shovel/%2F/copy', { value: { 'src-queue': 'from', 'dest-queue': 'to' } })
}

/** Returns the number of actions that are allowed. */
async function compare(user, tags, permissions) {
  await s.api('PUT', `users/${user}`, { password: 'secret', tags })
  await s.api('PUT', `permissions/%2F/${user}`, { configure: '', write: '', read: '', ...permissions })
  const page = await visit(s.browser, s.base)
  await page.getByLabel('User', { exact: true }).fill(user)
  await page.getByLabel('Password').fill('secret')
  await page.keyboard.press('Enter')
  await page.getByRole('button', { name: 'Log out' }).waitFor()
  let allowed = 0
  for (const [address, buttons] of Object.entries(ACTIONS)) {
    await open(page, address)
    const enabled = []
    for (const [name, [method, path, body]] of Object.entries(buttons)) {
      const response = await fetch(`${s.base}api/${/^\w/.test(path) ? path : address + path}`,
        { method, body: body && JSON.stringify(body), headers: { authorization: `Basic ${btoa(`${user}:secret`)}` } })
      assert.ok(response.ok || response.status === 403, `${name}: ${await response.text()}`)
      const button = page.getByRole('button', { name, exact: true, disabled: !response.ok })
      if (response.ok) enabled.push(button)
      else assert.match(await button.getAttribute('title'), /permission|tag/)
    }
    // The disabled buttons show that the broker has answered.
    for (const button of enabled) await button.waitFor()
    allowed += enabled.length
  }
  await open(page, 'queues/%2F/jobs')
  await page.getByRole('button', { name: 'Delete queue', disabled: true }).press('Enter')
  await page.getByText(/You do not have permission: .*'jobs'/).waitFor()
  assert.equal(await page.locator('dialog').count(), 0)
  await page.context().close()
  return allowed
}

test('buttons agree with the API', async () => {
  await createObjects()
  assert.equal(await compare('reader', 'monitoring', { read: '.*' }), 1)
  assert.equal(await compare('writer', 'policymaker', { configure: '^new$', write: '.*' }), 6)
})

test('the sidebar fits a height of 900 px', async () => {
  await s.page.setViewportSize({ width: 1360, height: 900 })
  assert.equal(await s.page.locator('.sidebar').evaluate((bar) => bar.scrollHeight - bar.clientHeight), 0)
})
