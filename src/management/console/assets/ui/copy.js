// Text with a button that copies it.

import { el } from '../dom.js'
import { icon } from './icons.js'
import { announce } from './toast.js'

/** @param {Element} source */
async function copy(source) {
  try {
    await navigator.clipboard.writeText(source.textContent)
  } catch {
    // Browsers have no clipboard API on plain HTTP, except on loopback.
    getSelection()?.selectAllChildren(source)
    if (!document.execCommand('copy')) return announce('Selected. Press Ctrl+C to copy.')
    getSelection()?.removeAllRanges()
  }
  announce('Copied.')
}

/** @param {Element} source @param {string} what */
const copyButton = (source, what) => el('button', { type: 'button', class: 'icon-button',
  'aria-label': `Copy ${what}`, title: 'Copy', onclick: () => copy(source) }, icon('copy'))

/** One line, such as a URL. @param {string} text @param {string} what such as "URL" */
export function copyable(text, what) {
  const code = el('code', {}, text)
  return el('span', { class: 'copyable' }, code, copyButton(code, what))
}

/** Several lines, such as a program or JSON. @param {string} text @param {string} what */
export function codeBlock(text, what) {
  const pre = el('pre', { tabindex: '0', role: 'group', 'aria-label': what }, text)
  return el('div', { class: 'code-block' }, pre, copyButton(pre, what))
}
