// Keyboard shortcuts.

import { el, link } from '../dom.js'
import { properties } from '../ui/card.js'
import { inform } from '../ui/dialog.js'
import { checkbox } from '../ui/form.js'

const PREFERENCE = 'isthmus.keys'

/** @type {Record<string, string>} */
const GOES_TO = { o: 'overview', s: 'overview', q: 'queues', e: 'exchanges', c: 'connections', p: 'policies',
  u: 'users' }

/** @param {() => void} search called for the key that searches */
export function listenToKeys(search) {
  let isGoing = false
  document.addEventListener('keydown', (event) => {
    const { key, target, ctrlKey, metaKey, altKey } = event
    const isTyping = target instanceof Element && target.closest(
      'input:not([type="checkbox"]), select, textarea, dialog')
    if (isTyping || ctrlKey || metaKey || altKey || localStorage.getItem(PREFERENCE) === 'off') return
    if (isGoing && GOES_TO[key]) location.hash = link(GOES_TO[key])
    else if (key === '/') search()
    else if (key === '?') showShortcuts()
    else if (key === 'j' || key === 'k') moveInList(key === 'j' ? 1 : -1)
    else if (key === 'x') toggleRow()
    else {
      isGoing = key === 'g'
      return
    }
    isGoing = false
    event.preventDefault()
  })
}

function toggleRow() {
  const box = document.activeElement?.closest('tr')?.querySelector('.tick input')
  if (box instanceof HTMLInputElement) box.click()
}

/** @param {1 | -1} step */
function moveInList(step) {
  const links = [...document.querySelectorAll('main tbody :is(td:first-child a, td.tick + td > :is(a, button))')]
    .filter((one) => one instanceof HTMLElement)
  const at = links.findIndex((one) => one === document.activeElement)
  links[Math.max(0, at + step)]?.focus()
}

const SHORTCUTS = [
  ['Search', '/'], ['Overview', 'g o'], ['Queues', 'g q'], ['Exchanges', 'g e'], ['Connections', 'g c'],
  ['Policies', 'g p'], ['Users and access', 'g u'], ['Next and previous row', 'j k'], ['Select the row', 'x'],
  ['Open the row', 'Enter'], ['Close a dialog', 'Esc'],
]

export function showShortcuts() {
  const isOn = checkbox('Enable single-key shortcuts', { value: localStorage.getItem(PREFERENCE) !== 'off' })
  isOn.input.addEventListener('change', () => localStorage.setItem(PREFERENCE, isOn.value() ? 'on' : 'off'))
  const list = properties(SHORTCUTS.map(([what, keys]) =>
    [what, el('span', { class: 'badges' }, ...keys.split(' ').map((key) => el('kbd', {}, key)))]), { isNarrow: true })
  inform({ title: 'Keyboard shortcuts', content: [list.node, isOn.node] })
}
