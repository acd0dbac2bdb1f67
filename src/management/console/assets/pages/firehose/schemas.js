// Table schemas, which stand in for AWS Glue when records are converted to Parquet.

import { path } from '../../api.js'
import { el, field } from '../../dom.js'
import { count } from '../../format.js'
import { stringifyJson } from '../../json.js'
import { need } from '../../permissions.js'
import { actions, button } from '../../ui/button.js'
import { emptyState } from '../../ui/card.js'
import { ask } from '../../ui/dialog.js'
import { jsonField, vhostField } from '../../ui/form.js'
import { serverList } from '../../ui/list.js'

/** Columns that the list names. */
const NAMED_MAX = 6

/** @param {{ vhost: string, name: string }} schema */
const schemaPath = ({ vhost, name }) => path`table-schemas/${vhost}/${name}`

/** @param {Api.StoredTableSchema} schema */
const columnNames = ({ columns }) => columns.slice(0, NAMED_MAX).map(({ Name }) => Name).join(', ') +
  (columns.length > NAMED_MAX ? `, and ${count(columns.length - NAMED_MAX)} more` : '')

export function schemaList() {
  return serverList({
    path: (vhost) => vhost ? path`table-schemas/${vhost}` : 'table-schemas', hasVhosts: true, what: 'table schemas',
    sort: 'name', key: (/** @type {Api.StoredTableSchema} */ { vhost, name }) => JSON.stringify([vhost, name]),
    actions: [button('Add schema', () => editSchema(), { tag: 'policymaker', icon: 'plus', needs: [need('manage_vhost')] })],
    columns: [
      { label: 'Table', text: (s) => s.name, note: ({ vhost }) => vhost === '/' ? '' : `in ${vhost}`, sort: 'name' },
      { label: 'Columns', text: columnNames, isWide: true },
      { label: '', control: ({ name }, latest) => actions(
        button('Edit', () => editSchema(latest()), { tag: 'policymaker', kind: 'quiet', name: `Edit ${name}`,
          needs: [need('manage_vhost', { vhost: latest().vhost })] }),
        button('Delete', () => deleteSchema(latest()), { tag: 'policymaker', kind: 'quiet danger', name: `Delete ${name}`,
          needs: [need('manage_vhost', { vhost: latest().vhost })] })) },
    ],
    empty: emptyState({ icon: 'file', title: 'No table schemas',
      text: 'A delivery stream that writes Parquet files takes their columns from here, instead of from AWS Glue.' }),
  })
}

/** @param {Api.StoredTableSchema} [schema] */
async function editSchema(schema) {
  const vhost = await vhostField(schema?.vhost)
  const name = el('input', { required: true, value: schema?.name, placeholder: 'database.table', autofocus: true,
    autocapitalize: 'none', spellcheck: 'false' })
  const lines = schema?.columns.map((column) => `  ${stringifyJson(column)}`).join(',\n')
  const columns = jsonField('Columns', { rows: 12, value: lines && `[\n${lines}\n]`, placeholder: '[{"Name": "id", "Type": "bigint"}]',
    hint: 'A list of columns, a Glue TableInput, or the output of aws glue get-table.' })
  columns.input.required = true
  ask({
    title: schema ? `Edit ${schema.name}` : 'Add table schema', action: 'Save', done: 'Table schema saved.',
    content: [!schema && field('Name', name), !schema && vhost.node, columns.node],
    requests: () => [{ method: 'PUT', path: schemaPath(schema ?? { vhost: vhost.value(), name: name.value.trim() }),
      only: schema ? 'edit' : 'create', body: columns.value() }],
  })
}

/** @param {Api.StoredTableSchema} schema */
function deleteSchema(schema) {
  ask({
    title: `Delete ${schema.name}?`, action: 'Delete', isDangerous: true, done: 'Table schema deleted.',
    content: [el('p', {}, 'This is refused while a delivery stream uses the schema. Files that were written stay as they are.')],
    requests: () => [{ method: 'DELETE', path: schemaPath(schema) }],
  })
}
