// The dialogs that create a delivery stream and edit its destination. They write the input of AWS's API.

import { get, path } from '../../api.js'
import { el, field, fill, link, select } from '../../dom.js'
import { ask } from '../../ui/dialog.js'
import { checkbox, choice, jsonField, numberField, optional, picker, row, section, vhostField } from '../../ui/form.js'
import { streamNameField } from '../kinesis/dialogs.js'
import { DESTINATIONS, deliveryPath, destinationName } from './model.js'

/** @typedef {{ nodes: import('../../dom.js').Child[], value: () => Record<string, unknown> }} Fields */

/** @param {string} label @param {import('../../dom.js').Attributes} attributes @param {string} [hint] */
function text(label, attributes, hint) {
  const input = el('input', { autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false', ...attributes })
  return { node: field(label, input, hint), value: () => (input.type === 'password' ? input.value : input.value.trim()) || undefined }
}

/** @param {string} label @param {string} [hint] */
const secret = (label, hint) => text(label, { type: 'password', autocomplete: 'new-password' }, hint)

/** @param {() => string} vhost @returns {Fields} */
function s3Fields(vhost) {
  const prefix = text('Prefix', { placeholder: 'events/' }, 'Without expressions, yyyy/MM/dd/HH/ is appended.')
  const errors = text('Error prefix', { placeholder: 'errors/' }, 'Required if the prefix has expressions.')
  const compression = select({}, [['UNCOMPRESSED', 'None'], 'GZIP', 'ZIP', 'Snappy', ['HADOOP_SNAPPY', 'Hadoop Snappy']])
  const schema = picker('Convert to Parquet', () => path`table-schemas/${vhost()}`, { placeholder: 'database.table',
    hint: 'A table schema. Needs a buffer of 64 MiB or more.' })
  const newline = checkbox('Append a newline to each record', { value: true })

  function value() {
    const [DatabaseName, ...table] = schema.value().trim().split('.')
    return {
      Prefix: prefix.value(), ErrorOutputPrefix: errors.value(), CompressionFormat: compression.value,
      ...DatabaseName ? { DataFormatConversionConfiguration: {
        SchemaConfiguration: { DatabaseName, TableName: table.join('.') },
        InputFormatConfiguration: { Deserializer: { OpenXJsonSerDe: {} } },
        OutputFormatConfiguration: { Serializer: { ParquetSerDe: {} } },
      } } : newline.value() && { ProcessingConfiguration: { Enabled: true, Processors: [{ Type: 'AppendDelimiterToRecord' }] } },
    }
  }
  return { value, nodes: [row(prefix.node, errors.node), row(field('Compression', compression), schema.node), newline.node] }
}

/** @returns {Fields} */
function httpFields() {
  const [url, key] = [text('Endpoint URL', { required: true, placeholder: 'https://' }), secret('Access key', 'Optional.')]
  return { nodes: [row(url.node, key.node)], value: () => ({ EndpointConfiguration: { Url: url.value(), AccessKey: key.value() } }) }
}

/** @returns {Fields} */
function searchFields() {
  const url = text('Cluster endpoint', { required: true, placeholder: 'https://user:password@host:9200' })
  const index = text('Index', { required: true })
  const rotation = select({}, [['NoRotation', 'None'], ['OneHour', 'Hourly'], ['OneDay', 'Daily'], ['OneWeek', 'Weekly'],
    ['OneMonth', 'Monthly']], 'OneDay')
  return { nodes: [url.node, row(index.node, field('Index rotation', rotation))],
    value: () => ({ ClusterEndpoint: url.value(), IndexName: index.value(), IndexRotationPeriod: rotation.value }) }
}

/** @returns {Fields} */
function splunkFields() {
  const [url, token] = [text('HEC endpoint', { required: true, placeholder: 'https://host:8088' }), secret('HEC token')]
  const type = select({}, ['Raw', 'Event'])
  return { nodes: [url.node, row(token.node, field('Endpoint type', type))],
    value: () => ({ HECEndpoint: url.value(), HECToken: token.value(), HECEndpointType: type.value }) }
}

/** @param {string} kind @returns {Fields} */
function databaseFields(kind) {
  const url = text('JDBC URL', { required: true, placeholder: `jdbc:${kind}://host:${kind === 'redshift' ? 5439 : 5432}/database` })
  const [user, password] = [text('Database user', { required: true }), secret('Database password')]
  const [table, options] = [text('Table', { required: true }), text('COPY options', {}, 'Optional.')]
  const role = kind === 'redshift' && text('IAM role', { required: true, placeholder: 'arn:aws:iam::123456789012:role/copy' },
    'Redshift reads the bucket with this role.')
  return { nodes: [url.node, row(user.node, password.node), row(table.node, options.node), role && role.node],
    value: () => ({ ...role && { RoleARN: role.value() }, ClusterJDBCURL: url.value(), Username: user.value(), Password: password.value(),
      CopyCommand: { DataTableName: table.value(), CopyOptions: options.value() } }) }
}

/** @param {string} kind @param {number} mib @param {number} seconds */
function bufferFields(kind, mib, seconds) {
  const { mibMax, secondsMax } = DESTINATIONS[kind]
  const size = numberField('Buffer size in MiB', { value: mib, min: 1, max: mibMax, hint: `1 to ${mibMax}.` })
  const interval = numberField('Buffer interval in seconds', { value: Math.min(seconds, secondsMax), max: secondsMax,
    hint: `0 to ${secondsMax}. Whichever limit is reached first starts a delivery.` })
  return { node: row(size.node, interval.node), value: () => ({ SizeInMBs: size.value(), IntervalInSeconds: interval.value() }) }
}

/** In AWS’s API, a database has the buffer of its bucket. @param {string} kind */
const isDatabase = (kind) => DESTINATIONS[kind].member === 'Redshift'

/** @param {string} placeholder */
function moreSettings(placeholder) {
  const json = jsonField('Further settings', { rows: 6, placeholder,
    hint: 'Members of the destination as in AWS’s API, such as ProcessingConfiguration. They replace those above.' })

  function value() {
    const given = json.value() ?? {}
    if (given.constructor !== Object) throw new Error('Further settings must be a JSON object.')
    return given
  }
  return { node: json.node, value }
}

/** @param {string} kind @param {() => string} vhost */
function destinationFields(kind, vhost) {
  const own = kind === 's3' ? s3Fields(vhost) : kind === 'http' ? httpFields() : kind === 'splunk' ? splunkFields()
    : isDatabase(kind) ? databaseFields(kind) : searchFields()
  const bucket = text(kind === 's3' || kind === 'redshift' ? 'Bucket' : 'Backup bucket', { required: true },
    kind === 's3' || kind === 'redshift' ? 'The broker’s aws.firehose.buckets must allow it.' : 'Records that cannot be delivered are written there.')
  const buffer = bufferFields(kind, 5, 300)

  /** @param {string} RoleARN */
  function value(RoleARN) {
    const [s3, BufferingHints] = [{ RoleARN, BucketARN: `arn:aws:s3:::${bucket.value() ?? ''}` }, buffer.value()]
    if (kind === 's3') return { ...s3, BufferingHints, ...own.value() }
    if (isDatabase(kind)) return { RoleARN, S3Configuration: { ...s3, BufferingHints }, ...own.value() }
    return { ...kind !== 'splunk' && { RoleARN }, S3Configuration: s3, BufferingHints, ...own.value() }
  }
  return { value, nodes: kind === 's3' ? [bucket.node, ...own.nodes, buffer.node] : [...own.nodes, bucket.node, buffer.node] }
}

export async function createDeliveryStream() {
  const [vhost, name] = [await vhostField(), streamNameField(64)]
  const stream = picker('Data stream', () => path`data-streams/${vhost.value()}`, { hint: 'Only records that arrive from now on are delivered.' })
  const source = choice('Source', [
    { name: 'DirectPut', label: 'Direct PUT', hint: 'Firehose clients and SNS put records.' },
    { name: 'KinesisStreamAsSource', label: 'Data stream', hint: 'It reads a data stream or super stream.' },
  ], 'DirectPut', (chosen) => { stream.node.hidden = chosen === 'DirectPut' })
  const kind = select({ oninput: showDestination }, Object.entries(DESTINATIONS).map(([value, { label }]) =>
    /** @type {[string, string]} */ ([value, label])))
  const [place, more] = [el('div', { class: 'stack' }), moreSettings('{"FileExtension": ".json"}')]
  /** @type {ReturnType<typeof destinationFields>} */
  let destination

  function showDestination() {
    destination = destinationFields(kind.value, vhost.value)
    fill(place, ...destination.nodes)
  }

  function body() {
    // AWS requires a role, which only Redshift uses here.
    const RoleARN = 'arn:aws:iam::000000000000:role/firehose'
    const isDirect = source.value() === 'DirectPut'
    return { DeliveryStreamType: source.value(), ...!isDirect && { source: stream.value().trim() },
      [`${DESTINATIONS[kind.value].member}DestinationConfiguration`]: { ...destination.value(RoleARN), ...more.value() } }
  }

  stream.node.hidden = true
  showDestination()
  ask({
    title: 'Create delivery stream', action: 'Create delivery stream', isWide: true, done: 'Delivery stream created.',
    content: [row(name.node, vhost.node), source.node, stream.node,
      section('Destination', field('Destination type', kind), place), optional('Advanced settings', false, more.node)],
    requests: () => [{ method: 'PUT', path: deliveryPath({ vhost: vhost.value(), name: name.value() }), body: body() }],
    then: () => { location.hash = link('delivery-streams', vhost.value(), name.value()) },
  })
}

/** @param {Api.DeliveryStreamStatus} stream */
export async function editDeliveryStream(stream) {
  const kind = stream.destination
  /** @type {import('./model.js').Description} */
  const { VersionId: version } = await get(`${deliveryPath(stream)}/configuration`)
  const buffer = bufferFields(kind, stream.buffer_bytes / 2 ** 20, stream.buffer_seconds)
  const more = moreSettings(kind === 's3' ? '{"Prefix": "events/"}' : '{"RetryOptions": {"DurationInSeconds": 600}}')
  const hints = () => isDatabase(kind) ? { S3Update: { BufferingHints: buffer.value() } } : { BufferingHints: buffer.value() }
  ask({
    title: `Edit ${stream.name}`, action: 'Save', isWide: true, done: 'Delivery stream saved.',
    content: [el('p', {}, `${destinationName(kind)}: ${stream.target}. Settings that are not given here stay as they are.`),
      buffer.node, more.node],
    requests: () => [{ method: 'PUT', path: `${deliveryPath(stream)}/destination`, body: {
      CurrentDeliveryStreamVersionId: version,
      [`${DESTINATIONS[kind].member}DestinationUpdate`]: { ...hints(), ...more.value() } } }],
  })
}
