// The editor's preview: the newest results of each INSERT or SELECT, and rejected records.

import { el, fill, patch, setText } from '../../dom.js'
import { count, plain } from '../../format.js'
import { button } from '../../ui/button.js'
import { card, slot } from '../../ui/card.js'
import { icon } from '../../ui/icons.js'
import { rowsOf } from '../../ui/table.js'
import { failureNotice, rejected } from './model.js'
import { runPreview } from './preview-run.js'

const ROWS_MAX = 20
const CHARACTERS_MAX = 300

/** @typedef {{ number: number, row: Record<string, unknown> }} Numbered */

/** @param {unknown} value */
function cell(value) {
  const text = value === undefined ? '' : plain(value)
  return text.length > CHARACTERS_MAX ? `${text.slice(0, CHARACTERS_MAX)}…` : text
}

/** @param {string} title @param {(Pick<Api.QueryColumn, 'name'> & Partial<Api.QueryColumn>)[]} columns @param {string} [empty] */
function results(title, columns, empty) {
  const table = rowsOf({ caption: title, empty, key: (/** @type {Numbered} */ { number }) => String(number),
    columns: columns.map(({ name, type }) => ({ label: name, text: ({ row }) => cell(row[name]),
      isNumber: /^(\w*INT|FLOAT|DOUBLE|DECIMAL)\b/.test(type ?? '') })) })
  const node = el('div', { class: 'query-results', hidden: !empty }, el('h3', {}, title), table.node)
  /** @type {Numbered[]} */
  let shown = []
  table.update(shown)

  /** @param {Record<string, unknown>[]} rows */
  function add(rows) {
    const first = (shown[0]?.number ?? 0) + 1
    shown = [...rows.map((row, i) => ({ number: first + i, row })).reverse(), ...shown].slice(0, ROWS_MAX)
    node.hidden = !empty && shown.length === 0
    table.update(shown)
  }
  return { node, add }
}

/** @param {() => { vhost: string } & Api.QuerySql} current */
export function previewCard(current) {
  /** @type {(() => void) | null} */
  let stopRun = null
  let previewed = ''
  const toggle = button('', () => stopRun ? stop() : start())
  const [state, counts] = [el('span', { role: 'status' }), el('span')]
  const [failure, tables] = [slot(), el('div', { class: 'slot stack' })]
  failure.node.role = 'alert'

  /** @param {string} text */
  function show(text) {
    setText(state, text)
    patch(toggle, icon(stopRun ? 'pause' : 'play'), stopRun ? 'Stop preview' : 'Start preview')
  }

  function stop(text = 'Stopped.') {
    stopRun?.()
    stopRun = null
    show(text)
  }

  function start() {
    stopRun?.()
    const { vhost, ...script } = current()
    previewed = JSON.stringify(current())
    /** @type {ReturnType<typeof results>[]} */
    let outputs = []
    const rejects = results('Rejected records', ['reason', 'error', 'body'].map((name) => ({ name })))
    failure.update()
    fill(tables)
    setText(counts, '')
    stopRun = runPreview(vhost, script, {
      onStart(all) {
        outputs = all.map(({ table, columns }) => results(table ? `Results for ${table}` : 'Results', columns,
          'No results yet. A window has results once the watermark passes its end.'))
        fill(tables, ...outputs.map(({ node }) => node), rejects.node)
        show('Running.')
      },
      onRows(rows, totals) {
        const of = (/** @type {number | null} */ index) => rows.filter(({ output }) => output === index)
          .map(({ row }) => /** @type {Record<string, unknown>} */ (row))
        outputs.forEach((output, index) => output.add(of(index)))
        rejects.add(of(null))
        setText(counts, `Records read: ${count(totals.read)}, results: ${count(totals.written)}, ` +
          `rejected: ${count(rejected(totals))}.`)
      },
      onEnd(error) {
        stop(error ? 'Stopped.' : 'Finished.')
        failure.update(error !== null && failureNotice(error))
      },
    })
    show('Starting…')
  }

  /** Restarts a running preview if the SQL has changed. */
  function follow() {
    if (stopRun && previewed !== JSON.stringify(current())) start()
  }

  show('Not started.')
  const node = card({ title: 'Preview', actions: [toggle],
    description: `The newest ${ROWS_MAX} results, newest first. A preview follows your edits, and writes nothing.` },
  el('p', { class: 'muted' }, state, ' ', counts), failure.node, tables)
  return { node, start, stop, follow }
}
