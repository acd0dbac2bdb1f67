//! The sections `table_schemas` and `delivery_streams` of definitions.
//!
//! An export has asterisks instead of a destination's secret. An import needs the secret there, unless
//! the delivery stream exists with the same address, and keeps its own.

use std::sync::Arc;

use isthmus_api::aws::PreviewedEntry;
use isthmus_api::firehose::{HTTP_ENDPOINT_URL, StoredTableSchema};
use isthmus_broker::Author;
use isthmus_broker::secrets::{MASK, is_masked_form};
use isthmus_firehose::Destination;
use isthmus_iam::Tags;
use isthmus_model::{CommandError, Creator, SettingKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::access::check_destination;
use super::catalog::DeliveryStream;
use super::changes::Change;
use super::definition::{Definition, Encryption, Source, is_name, key_of};
use super::{FirehoseOptions, command_error, invalid, parameters, schemas};
use crate::common::access::{Subscriber, SubscriberDefinition};
use crate::common::creator;
use crate::common::error::{Error, Previews};
use crate::common::shared::Shared;

/// The entries of the two sections.
pub type FirehoseSections = [Vec<Value>; 2];

/// For each section: the index of each entry that was not imported, and why.
pub type FirehoseErrors = [Vec<(usize, CommandError)>; 2];

const DEFAULT_REGION: &str = "us-east-1";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaEntry {
    vhost: String,
    database: String,
    table: String,
    columns: Value,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StreamEntry {
    vhost: String,
    name: String,
    region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<SourceEntry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    throughput_hint: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption: Option<Encryption>,
    #[serde(default)]
    tags: Tags,
    /// As in CreateDeliveryStream.
    destination: Value,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceEntry {
    stream: String,
    region: Option<String>,
    role_arn: String,
    /// An export has none if the owner's role was deleted.
    owner: Option<SubscriberDefinition>,
}

fn stream_entry(shared: &Shared, key: &SettingKey, def: &Definition) -> Value {
    let Definition { region, source, throughput_hint, encryption, tags, .. } = def.clone();
    let source = source.map(|Source { stream, region, role_arn, owner }| SourceEntry {
        stream,
        region: Some(region),
        role_arn,
        owner: owner.export(shared),
    });
    json!(StreamEntry {
        vhost: key.vhost.to_string(),
        name: key.name.to_string(),
        region: Some(region),
        source,
        throughput_hint,
        encryption,
        tags,
        destination: serde_json::from_str(&def.destination).unwrap_or_default(),
    })
}

pub(crate) fn export(shared: &Shared, vhost: Option<&str>) -> FirehoseSections {
    let all = shared.firehose().catalog.all().into_iter();
    let wanted = all.filter(|stream| vhost.is_none_or(|vhost| *stream.key.vhost == *vhost));
    let schema = |StoredTableSchema { vhost, database, table, columns, .. }| {
        json!(SchemaEntry { vhost, database, table, columns: json!(columns) })
    };
    [
        schemas::list(shared, vhost).into_iter().map(schema).collect(),
        wanted.map(|stream| stream_entry(shared, &stream.key, &stream.def)).collect(),
    ]
}

/// What an import would make of each entry.
pub(crate) fn preview(shared: &Shared, [schemas, streams]: &FirehoseSections) -> [Previews; 2] {
    let schema = |entry| Ok(json!(read_schema(entry).map_err(command_error)?).into());
    let stream = |entry| {
        let Planned { key, def, old, destination } = plan(shared, entry, true)?;
        shared.firehose().sinks.check(&destination)?;
        let keys = &*shared.keys;
        let replaces_secret = old.is_some_and(|old| old.def.secrets(keys) != def.secrets(keys));
        Ok(PreviewedEntry { entry: stream_entry(shared, &key, &def), replaces_secret })
    };
    let streams = streams.iter().map(|entry| stream(entry).map_err(command_error));
    [schemas.iter().map(schema).collect(), streams.collect()]
}

/// Who has created a delivery stream.
pub(crate) fn creator_of(shared: &Shared, vhost: &str, name: &str) -> Creator {
    let stream = shared.firehose().catalog.get(&key_of(vhost, name));
    stream.map_or(Creator::Unknown, |stream| stream.def.creator())
}

/// A delivery stream that reads the Kinesis stream `source`.
pub(crate) fn reader_of(shared: &Shared, vhost: &str, source: &str) -> Option<Arc<str>> {
    let mut all = shared.firehose().catalog.all().into_iter();
    let found = all.find(|it| *it.key.vhost == *vhost && it.def.source_stream() == Some(source));
    found.map(|stream| Arc::clone(&stream.key.name))
}

/// Deletes a delivery stream, if it exists.
pub(crate) async fn delete(
    shared: &Arc<Shared>,
    author: Option<Author>,
    vhost: &str,
    name: &str,
) -> Result<(), CommandError> {
    let Some(stream) = shared.firehose().catalog.get(&key_of(vhost, name)) else { return Ok(()) };
    Change::begin(shared, author).await.delete(&stream).await.map_err(command_error)
}

/// Imports what is valid, for an administrator.
pub(crate) async fn import(
    shared: &Arc<Shared>,
    author: Option<Author>,
    sections: &FirehoseSections,
) -> Result<FirehoseErrors, CommandError> {
    let mut errors = FirehoseErrors::default();
    for (section, entries) in sections.iter().enumerate() {
        for (at, entry) in entries.iter().enumerate() {
            let imported = match section {
                0 => import_schema(shared, author.clone(), entry).await,
                _ => import_stream(shared, author.clone(), entry).await.map_err(command_error),
            };
            match imported {
                Ok(()) => {}
                Err(CommandError::NotLeader) => return Err(CommandError::NotLeader),
                Err(error) => errors[section].push((at, error)),
            }
        }
    }
    Ok(errors)
}

/// What a new broker with these options would not import, as far as each entry alone tells.
pub fn preview_firehose_definitions(
    options: &FirehoseOptions,
    [schemas, streams]: &FirehoseSections,
) -> FirehoseErrors {
    let errors = |entries: &[Value], check: &dyn Fn(&Value) -> Result<(), Error>| {
        let numbered = entries.iter().map(check).enumerate();
        numbered.filter_map(|(at, result)| Some((at, command_error(result.err()?)))).collect()
    };
    let check_stream = |entry: &Value| {
        Ok(options.sinks.check(&Destination::from_request(&read_stream(entry)?.destination)?)?)
    };
    [errors(schemas, &|entry| read_schema(entry).map(drop)), errors(streams, &check_stream)]
}

/// The entry with its columns as they are stored.
fn read_schema(entry: &Value) -> Result<SchemaEntry, Error> {
    let entry: SchemaEntry = read(entry)?;
    let mut stored = schemas::parse(&entry.database, &entry.table, &entry.columns)?;
    Ok(SchemaEntry { columns: stored["Columns"].take(), ..entry })
}

fn read<T: DeserializeOwned>(entry: &Value) -> Result<T, Error> {
    T::deserialize(entry).map_err(|error| invalid(error.to_string()))
}

fn read_stream(entry: &Value) -> Result<StreamEntry, Error> {
    let entry: StreamEntry = read(entry)?;
    if !is_name(&entry.name) {
        return Err(invalid("the name must have 1 to 64 letters, digits, '_', '.' or '-'"));
    }
    if entry.source.as_ref().is_some_and(|source| source.owner.is_none()) {
        return Err(invalid("source.owner must name the user with whose rights it is read"));
    }
    parameters::check_tags(&entry.tags).map(|()| entry)
}

async fn import_schema(
    shared: &Arc<Shared>,
    author: Option<Author>,
    entry: &Value,
) -> Result<(), CommandError> {
    let SchemaEntry { vhost, database, table, columns } = read(entry).map_err(command_error)?;
    schemas::set(shared, author, (&vhost, &database, &table), Some(&columns)).await
}

/// A delivery stream as it is after the import of an entry.
struct Planned {
    key: SettingKey,
    def: Definition,
    /// With its secret.
    destination: Destination,
    old: Option<Arc<DeliveryStream>>,
}

/// Gives an HTTP endpoint whose URL is masked the one that `old` has.
fn unmask_url(destination: &mut Value, old: Option<&Definition>) -> Result<(), Error> {
    let Some(Value::String(url)) = destination.pointer_mut(HTTP_ENDPOINT_URL) else {
        return Ok(());
    };
    if url.contains(MASK) {
        let old: Value =
            old.and_then(|it| serde_json::from_str(&it.destination).ok()).unwrap_or_default();
        let stored = old.pointer(HTTP_ENDPOINT_URL).and_then(Value::as_str);
        let Some(stored) = stored.filter(|stored| is_masked_form(url, stored)) else {
            return Err(invalid(format!(
                "Url: it has {MASK} instead of a secret, and the delivery stream does not have this \
                 URL; replace the asterisks with the secret"
            )));
        };
        stored.clone_into(url);
    }
    Ok(())
}

/// A preview assumes that the owner of the source exists.
fn plan(shared: &Shared, entry: &Value, is_preview: bool) -> Result<Planned, Error> {
    let (mut entry, keys) = (read_stream(entry)?, &*shared.keys);
    let key = key_of(&entry.vhost, &entry.name);
    let existing = shared.firehose().catalog.get(&key);
    let old = existing.as_ref().map(|stream| &stream.def);
    unmask_url(&mut entry.destination, old)?;
    let secrets = old.and_then(|old| old.secrets(keys));
    let (settings, earlier) =
        (entry.destination.to_string(), existing.as_ref().map(|it| &it.destination));
    let destination = Destination::imported(&settings, secrets.as_deref(), earlier)?;
    if !is_preview {
        check_destination(shared, &key.vhost, &destination)?;
    }
    let region = entry.region.as_deref().unwrap_or(DEFAULT_REGION);
    let mut def = old.cloned().unwrap_or_else(|| Definition::new(&shared.env, region));
    let source = |source: SourceEntry| {
        let created_ms = |vhost: &str, role: &str| {
            keys.role(vhost, role).map(|role| role.created_ms).or(is_preview.then_some(0))
        };
        let owner = Subscriber::import(source.owner.unwrap_or_default(), created_ms)?;
        if !is_preview {
            // Otherwise a later user of that name would become the owner.
            owner.acting_user(shared)?;
        }
        let region = source.region.unwrap_or_else(|| region.to_owned());
        Ok::<_, Error>(Source { stream: source.stream, region, role_arn: source.role_arn, owner })
    };
    def.source = entry.source.map(source).transpose()?;
    (def.throughput_hint, def.encryption) = (entry.throughput_hint, entry.encryption);
    def.tags = entry.tags;
    def.set_creator(creator::imported(old.map(Definition::creator)));
    if old.is_some_and(|old| old.source_stream() != def.source_stream()) {
        return Err(invalid("it exists with another source; delete it first"));
    }
    let stored = destination.stored();
    if (&stored.settings, &stored.secrets) != (&def.destination, &secrets) {
        if old.is_some() {
            def.bump_version(&shared.env);
        }
        def.set_destination(keys, &destination)?;
    }
    Ok(Planned { key, def, destination, old: existing })
}

async fn import_stream(
    shared: &Arc<Shared>,
    author: Option<Author>,
    entry: &Value,
) -> Result<(), Error> {
    let change = Change::begin(shared, author).await.importing();
    match plan(shared, entry, false)? {
        Planned { key, def, old: None, .. } => change.create(key, def).await,
        Planned { key, def, .. } => change.update(key, &def).await,
    }
}
