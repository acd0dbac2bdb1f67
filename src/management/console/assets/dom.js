// Builds elements. Text only ever becomes text: there is no way from a string to markup here.

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>} Attributes */

/**
 * Names that take a URL or code, which a caller could fill with somebody's text by mistake.
 * @type {ReadonlySet<string>}
 */
const FORBIDDEN = new Set(['style', 'srcdoc', 'innerHTML'])

/**
 * An element. An attribute with a function listens to that event (`onclick`); one that is `true` has
 * no value; one that is `false`, `null` or `undefined` is absent.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function el(tag, attributes = {}, ...children) {
  const element = document.createElement(tag)
  decorate(element, attributes, children)
  return element
}

/**
 * An element of SVG.
 * @param {string} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, attributes = {}, ...children) {
  const element = /** @type {SVGElement} */ (
    document.createElementNS('http://www.w3.org/2000/svg', tag))
  decorate(element, attributes, children)
  return element
}

/** @param {Element} element @param {Attributes} attributes @param {Child[]} children */
function decorate(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (FORBIDDEN.has(name)) throw new Error(`${name} is not set here`)
    if (typeof value === 'function') element.addEventListener(name.slice(2), value)
    else if (value === true) element.setAttribute(name, '')
    else if (value !== false && value !== null && value !== undefined) {
      element.setAttribute(name, String(value))
    }
  }
  element.append(...present(children))
}

/** @param {Child[]} children @returns {(Node | string)[]} */
function present(children) {
  const shown = children.filter((child) => child !== null && child !== undefined && child !== false)
  return shown.map((child) => child instanceof Node ? child : String(child))
}

/**
 * Gives `element` other children.
 * @param {Element} element
 * @param {...Child} children
 */
export function fill(element, ...children) {
  element.replaceChildren(...present(children))
}

/**
 * Sets the text of `element` if it changed: a selection in text that stays the same is kept.
 * @param {Element} element
 * @param {string} text
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text
}

/**
 * Like `fill`, but children that are unchanged stay, and with them focus and selection. Listeners are
 * not compared, so they must depend only on what the child shows.
 * @param {Element} element
 * @param {...Child} children
 */
export function patch(element, ...children) {
  const next = present(children).map((child) => child instanceof Node ? child : new Text(child))
  const old = [...element.childNodes]
  const kept = next.map((child, i) => old[i]?.isEqualNode(child) && !next.includes(old[i]) ? old[i] : child)
  for (const child of old) if (!kept.includes(child)) child.remove()
  kept.forEach((child, i) => {
    if (element.childNodes[i] !== child) element.insertBefore(child, element.childNodes[i] ?? null)
  })
}

/**
 * Patches each item of a list by itself, so that a link keeps the focus while the text beside it changes.
 * @param {HTMLElement} list
 * @param {Child[][]} items
 */
export function patchItems(list, items) {
  while (list.children.length > items.length) list.lastElementChild?.remove()
  items.forEach((children, i) => patch(list.children[i] ?? list.appendChild(el('li')), ...children))
}

/** The broker writes commands in backquotes. @param {string} text */
export const withCommands = (text) => text.split('`').map((part, at) => at % 2 ? el('code', {}, part) : part)

let fields = 0

/**
 * A control with its label.
 * @param {string} label
 * @param {HTMLElement} control
 * @param {string} [hint]
 * @param {HTMLElement} [suffix] beside the control, such as a unit
 */
export function field(label, control, hint, suffix) {
  control.id ||= `field-${fields += 1}`
  if (hint) control.setAttribute('aria-describedby', `${control.id}-hint`)
  return el('div', { class: 'field' }, el('label', { for: control.id }, label),
    suffix ? el('div', { class: 'joined' }, control, suffix) : control,
    hint && el('small', { id: `${control.id}-hint` }, hint))
}

/**
 * A select of `options`, each a value or a value with its text.
 * @param {Attributes} attributes
 * @param {(string | [string, string])[]} options
 * @param {string} [chosen]
 */
export function select(attributes, options, chosen) {
  const entries = options.map((option) => {
    const [value, text] = typeof option === 'string' ? [option, option] : option
    return el('option', { value, selected: value === chosen }, text)
  })
  return el('select', attributes, ...entries)
}

/**
 * The address of a page within the console. Empty names are kept.
 * @param {string} page
 * @param {...string} names
 */
export function link(page, ...names) {
  return ['#', page, ...names.map(encodeURIComponent)].join('/')
}
