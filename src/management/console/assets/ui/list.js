// Tables with a filter, sorting and paging. The broker does that work, or the browser for short lists.

import { query, setQuery } from '../address.js'
import { get, vhostNames } from '../api.js'
import { el, select, setText } from '../dom.js'
import { count } from '../format.js'
import { refreshNow } from '../poll.js'
import { card, emptyState } from './card.js'
import { icon } from './icons.js'
import { rowsOf } from './table.js'

const PAGE_SIZE = 50
/** Typing is not sent key by key. */
const TYPING_MS = 150

/** @typedef {import('../dom.js').Child} Child */

/**
 * @typedef {object} Filter
 * @property {string} name in the address
 * @property {string} label
 * @property {string} query added to the request
 */

/**
 * What the user has selected.
 * @typedef {object} Selection
 * @property {string} name the text of the filter
 * @property {string} vhost empty for all
 * @property {string} kind the name of a filter in `kinds`, or empty
 * @property {boolean} isToggled
 * @property {string} sort
 * @property {boolean} isReverse
 * @property {number} page from 1
 */

/**
 * One page, as the API answers it.
 * @template Row
 * @typedef {Pick<Api.Page<Row>, 'items' | 'total_count' | 'filtered_count' | 'page_count'> & { matches?: Row[] }} Paged
 */

/**
 * @template Row
 * @typedef {object} Options
 * @property {string} what the rows, in the plural: "queues"
 * @property {(import('./table.js').Column<Row> | false)[]} columns
 * @property {(row: Row) => string} key
 * @property {import('./table.js').Field<Row>} sort
 * @property {boolean} [isReverse]
 * @property {HTMLElement} empty shown if there are no rows at all; see `emptyState`
 * @property {string} [title] of the card, if the page or the tab does not say it
 * @property {Child} [description]
 * @property {string} [placeholder] what the filter looks at; by default the name
 * @property {boolean} [hasVhosts] offers a filter by virtual host, if there are several
 * @property {Filter[]} [kinds] one of them can be selected instead of "All"
 * @property {{ label: string, off: string }} [toggle] a checkbox; `off` is added to the request while it is clear
 * @property {Child[]} [actions] beside the filter
 * @property {HTMLElement} [above] between the filter and the rows
 * @property {(rows: Row[]) => void} [prepare] called with the rows before they are shown
 * @property {(rows: Row[]) => void} [onMatches] called with the matching rows of all pages; only in a `localList`
 * @property {string} [prefix] for its keys in the address, if the view has more than one list
 */

/**
 * A list that the broker filters, sorts and pages, by the parameters of RabbitMQ's API.
 * @template [Row=unknown]
 * @param {Options<Row> & { path: (vhost: string) => string }} options `path` may have a query
 */
export function serverList(options) {
  return list(options, (selection) => {
    const { page, name, sort, isReverse } = selection
    const words = new URLSearchParams({ page: String(page), page_size: String(PAGE_SIZE), name, sort,
      sort_reverse: String(isReverse) })
    const [path, own] = options.path(selection.vhost).split('?')
    const kind = options.kinds?.find((one) => one.name === selection.kind)
    const all = [own, words, kind?.query, !selection.isToggled && options.toggle?.off]
    const merged = new URLSearchParams(all.filter(Boolean).join('&'))
    // The API takes each of these once, with commas.
    for (const key of ['having', 'without']) if (merged.has(key)) merged.set(key, merged.getAll(key).join())
    return /** @type {Promise<Api.Page<Row>>} */ (get(`${path}?${merged}`))
  })
}

/**
 * A list whose rows come all at once. Only for what cannot grow to many thousands.
 * @template [Row=unknown]
 * @param {Options<Row> & { load: (selection: Selection) => Row[] | Promise<Row[]> }} options
 */
export function localList(options) {
  return list(options, async (selection) => pageOf(await options.load(selection), options, selection))
}

/**
 * @template Row
 * @param {Row[]} all
 * @param {Options<Row>} options
 * @param {Selection} selection
 * @returns {Paged<Row>}
 */
function pageOf(all, { columns }, { page, name, vhost, sort, isReverse }) {
  const texts = columns.flatMap((column) => column ? [column.text, column.note] : [])
  const wanted = name.toLowerCase()
  const found = all.filter((row) => (!vhost || valueAt(row, 'vhost') === vhost) &&
    (!wanted || texts.some((text) => text?.(row).toLowerCase().includes(wanted))))
  found.sort((a, b) => compare(valueAt(a, sort), valueAt(b, sort)) * (isReverse ? -1 : 1))
  return { items: found.slice((page - 1) * PAGE_SIZE, page * PAGE_SIZE), total_count: all.length,
    filtered_count: found.length, page_count: Math.ceil(found.length / PAGE_SIZE), matches: found }
}

/** @param {any} row @param {string} field */
const valueAt = (row, field) => field.split('.').reduce((value, key) => value?.[key], row)

const collator = new Intl.Collator('en', { numeric: true })

/** @param {unknown} a @param {unknown} b */
const compare = (a, b) => typeof a === 'number' && typeof b === 'number' ? a - b
  : collator.compare(String(a ?? ''), String(b ?? ''))

/**
 * @template Row
 * @param {Options<Row>} options
 * @param {(selection: Selection) => Promise<Paged<Row>>} fetchPage
 */
function list(options, fetchPage) {
  const { what, columns, key, title, description, above, prepare, prefix = '' } = options
  const selection = selected(options)
  const filters = toolbar(options, selection, change)
  const pages = pager((page) => change({ page }))
  const rows = rowsOf({ caption: what, columns, key, empty: options.empty, onSort })
  const noMatch = emptyState({ icon: 'search', title: `No matching ${what}`, actions: [
    el('button', { type: 'button', onclick: () => {
      change({ name: '', kind: '', vhost: '' })
      filters.clear()
    } }, 'Clear filters')] })
  const node = card({ title, description, isFlush: true }, filters.node, above, rows.node, pages.node)

  /** @param {string} sort */
  function onSort(sort) {
    const isNumber = columns.some((column) => column && column.sort === sort && column.isNumber)
    change({ sort, isReverse: selection.sort === sort ? !selection.isReverse : isNumber })
  }

  /** @param {Partial<Selection>} changes */
  function change(changes) {
    // A delayed change must not alter the address of the next page.
    if (!node.isConnected) return
    const { name, vhost, kind, isToggled, sort, isReverse, page } = Object.assign(selection, { page: 1 }, changes)
    const isSorted = sort !== options.sort || isReverse !== Boolean(options.isReverse)
    const values = { name, vhost, kind, all: isToggled ? 'true' : '', sort: isSorted ? sort : '',
      reverse: isSorted && isReverse ? 'true' : '', page: page > 1 ? String(page) : '' }
    setQuery(Object.fromEntries(Object.entries(values).map(([name, value]) => [prefix + name, value])))
    refreshNow()
  }

  async function refresh() {
    const asked = JSON.stringify(selection)
    const answer = await fetchPage({ ...selection }).catch((error) => {
      if (error.status !== 400 || selection.page === 1) throw error
    })
    if (asked !== JSON.stringify(selection)) return
    // The rows of this page are gone.
    if (!answer || (answer.items.length === 0 && selection.page > 1)) return change({ page: 1 })
    prepare?.(answer.items)
    if (answer.matches) options.onMatches?.(answer.matches)
    const isFiltered = selection.name || selection.kind || selection.vhost
    rows.update(answer.items, isFiltered ? noMatch : undefined)
    rows.markSort(selection.sort, selection.isReverse)
    pages.update(selection.page, answer)
  }

  return { node, content: [node], refresh, selection: /** @type {Readonly<Selection>} */ (selection) }
}

/** What the address asks for. @template Row @param {Options<Row>} options @returns {Selection} */
function selected({ sort, isReverse = false, prefix = '' }) {
  const all = query()
  const read = (/** @type {string} */ name) => all.get(prefix + name) ?? ''
  return {
    name: read('name'), vhost: read('vhost'), kind: read('kind'), isToggled: read('all') === 'true',
    sort: read('sort') || sort, isReverse: read('sort') ? read('reverse') === 'true' : isReverse,
    page: Math.max(1, Math.floor(Number(read('page'))) || 1),
  }
}

/** @template Row @param {Options<Row>} options @param {Selection} initial @param {(changes: Partial<Selection>) => void} change */
function toolbar({ what, placeholder, hasVhosts, kinds = [], toggle, actions = [] }, initial, change) {
  /** @type {number | undefined} */
  let typing
  const name = el('input', { type: 'search', value: initial.name, 'aria-label': `Filter ${what}`,
    placeholder: placeholder ?? 'Filter by name', autocapitalize: 'none', spellcheck: 'false', oninput: () => {
      clearTimeout(typing)
      typing = setTimeout(() => change({ name: name.value.trim() }), TYPING_MS)
    } })
  const vhost = hasVhosts ? vhostFilter(initial.vhost, (vhost) => change({ vhost })) : null
  const kind = segments('Show', [{ name: '', label: 'All' }, ...kinds], initial.kind, (kind) => change({ kind }))
  const box = el('input', { type: 'checkbox', checked: initial.isToggled,
    onchange: () => change({ isToggled: box.checked }) })
  const node = el('div', { class: 'toolbar' }, el('div', { class: 'filter' }, icon('search'), name), vhost,
    kinds.length > 0 && kind.node, toggle && el('label', { class: 'check' }, box, toggle.label),
    actions.length > 0 && el('div', { class: 'actions' }, ...actions))
  const clear = () => {
    name.value = ''
    if (vhost) vhost.value = ''
    kind.mark('')
    name.focus()
  }
  return { node, clear }
}

/**
 * A row of buttons, of which one is selected.
 * @param {string} label
 * @param {{ name: string, label: string }[]} choices
 * @param {string} initial
 * @param {(name: string) => void} onChoice
 */
export function segments(label, choices, initial, onChoice) {
  const buttons = choices.map(({ name, label }) => el('button', { type: 'button', onclick: () => {
    mark(name)
    onChoice(name)
  } }, label))
  /** @param {string} name */
  function mark(name) {
    buttons.forEach((button, i) => button.setAttribute('aria-pressed', String(choices[i].name === name)))
  }
  mark(initial)
  return { node: el('div', { class: 'segments', role: 'group', 'aria-label': label }, ...buttons), mark }
}

/** Hidden while there is only one virtual host. @param {string} chosen @param {(vhost: string) => void} onChoice */
function vhostFilter(chosen, onChoice) {
  const node = select({ 'aria-label': 'Virtual host', hidden: !chosen, onchange: () => onChoice(node.value) },
    [['', 'All virtual hosts'], ...(chosen ? [chosen] : [])], chosen)
  vhostNames().then((all) => {
    const others = all.filter(({ name }) => name !== chosen)
    for (const { name } of others) node.append(el('option', { value: name }, name))
    node.hidden = all.length < 2 && !chosen
  }, () => {})
  return node
}

/** @param {(page: number) => void} go */
function pager(go) {
  let current = 1
  const summary = el('span', { class: 'muted' })
  const number = el('input', { type: 'number', min: 1, 'aria-label': 'Page', onchange: () => {
    go(Math.min(Number(number.max), Math.max(1, Math.floor(number.valueAsNumber) || 1)))
  } })
  const last = el('span', { class: 'muted' })
  const back = el('button', { type: 'button', 'aria-label': 'Previous page', onclick: () => go(current - 1) },
    icon('left'))
  const on = el('button', { type: 'button', 'aria-label': 'Next page', onclick: () => go(current + 1) },
    icon('right'))
  const steps = el('div', { class: 'actions' }, back, number, last, on)
  const node = el('div', { class: 'pager', hidden: true }, summary, steps)

  /** @param {number} page @param {Paged<unknown>} answer */
  function update(page, { items, filtered_count: found, page_count: pages }) {
    current = page
    const first = (page - 1) * PAGE_SIZE + 1
    setText(summary, `${count(first)}–${count(first + items.length - 1)} of ${count(found)}`)
    setText(last, `of ${count(pages)}`)
    number.max = String(pages)
    if (document.activeElement !== number) number.value = String(page)
    back.disabled = page <= 1
    on.disabled = page >= pages
    steps.hidden = pages < 2
    node.hidden = found === 0
  }
  return { node, update }
}
