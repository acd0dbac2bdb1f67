// Light or dark: as the system prefers, unless the user selects the other.

import { el, fill } from '../dom.js'
import { icon } from '../ui/icons.js'

const PREFERENCE = 'isthmus.theme'
const system = matchMedia('(prefers-color-scheme: dark)')

const systemTheme = () => system.matches ? 'dark' : 'light'
const theme = () => localStorage.getItem(PREFERENCE) ?? systemTheme()
const other = () => theme() === 'dark' ? 'light' : 'dark'

function apply() {
  document.documentElement.dataset.theme = localStorage.getItem(PREFERENCE) ?? ''
}

export function themeButton() {
  const button = el('button', { type: 'button', class: 'icon-button', onclick: () => {
    if (other() === systemTheme()) localStorage.removeItem(PREFERENCE)
    else localStorage.setItem(PREFERENCE, other())
    apply()
    label()
  } })
  function label() {
    button.title = button.ariaLabel = `Switch to the ${other()} theme`
    fill(button, icon(other() === 'dark' ? 'moon' : 'sun'))
  }
  system.addEventListener('change', label)
  label()
  return button
}

apply()
