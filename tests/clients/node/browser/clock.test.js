// Corrects the log time of the broker at ISTHMUS_TEST_CONSOLE, which is ahead.

import { test } from 'node:test'

import { checkPage, open, session } from './console.js'

const s = session()

test('log time is corrected from its finding', async () => {
  await open(s.page, 'cluster')
  const correct = s.page.getByRole('button', { name: 'Correct log time' })
  await correct.click()
  await s.dialog.getByText('Log time changes from').waitFor()
  await checkPage(s.page)
  await s.dialog.getByRole('button', { name: 'Correct', exact: true }).click()
  await s.dialog.waitFor({ state: 'detached' })
  await correct.waitFor({ state: 'detached' })
})
