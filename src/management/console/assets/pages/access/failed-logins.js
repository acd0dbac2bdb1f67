// Failed logins on all protocols. The broker keeps the last 1,000 sources.

import { get } from '../../api.js'
import { el } from '../../dom.js'
import { ago, count } from '../../format.js'
import { protocolBadge } from '../../ui/badge.js'
import { button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { localList } from '../../ui/list.js'

/** @typedef {import('../../api.js').With<Api.LoginAttemptsBySource, 'last_failed'>} Failure */

/** The leader answers for any node name. */
const PATH = 'auth/attempts/leader/source'

/** @returns {import('../../ui/tabs.js').View} */
export function failedLogins() {
  return localList({
    what: 'failed logins', sort: 'last_failed', isReverse: true, placeholder: 'Filter by user or address',
    load: () => /** @type {Promise<Failure[]>} */ (get(PATH)),
    key: (/** @type {Failure} */ one) => JSON.stringify([one.username, one.remote_address, one.protocol]),
    actions: [button('Reset counters', reset, { icon: 'eraser', tag: 'administrator' })],
    empty: emptyState({ icon: 'shield', title: 'No failed logins', text: 'Counted since the leader started.' }),
    columns: [
      { label: 'User', sort: 'username', text: (one) => one.username || 'Unknown',
        // The broker does not trust the address of a proxy on its own machine.
        note: (one) => one.remote_address === '0.0.0.0' ? 'Through a local proxy' : one.remote_address },
      { label: 'Protocol', sort: 'protocol', isWide: true,
        content: ({ protocol }) => protocolBadge(protocol, protocol === 'http' ? 'HTTP' : undefined) },
      { label: 'Failed', sort: 'auth_attempts_failed', isNumber: true, text: (one) => count(one.auth_attempts_failed) },
      { label: 'Succeeded since', isNumber: true, isWide: true, text: (one) => count(one.auth_attempts_succeeded) },
      { label: 'Last failure', sort: 'last_failed', text: (one) => ago(one.last_failed) },
    ],
  })
}

function reset() {
  ask({
    title: 'Reset the login counters?', action: 'Reset', done: 'Counters reset.',
    content: [el('p', {}, 'This clears the list. The broker’s log keeps the failures.')],
    requests: () => [{ method: 'DELETE', path: PATH }],
  })
}
