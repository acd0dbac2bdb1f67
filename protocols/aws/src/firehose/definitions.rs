//! The sections `table_schemas` and `delivery_streams` of definitions.
//!
//! An export has asterisks instead of a destination's secret. An import needs the secret there, unless
//! the delivery stream exists and keeps its own.

use std::sync::Arc;

use isthmus_api::firehose::StoredTableSchema;
use isthmus_broker::Author;
use isthmus_firehose::{Destination, Sinks};
use isthmus_iam::Tags;
use isthmus_model::CommandError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::access::check_destination;
use super::catalog::DeliveryStream;
use super::changes::Change;
use super::definition::{Definition, Encryption, Source, is_name, key_of};
use super::{FirehoseOptions, command_error, invalid, parameters, schemas};
use crate::common::access::{Subscriber, SubscriberDefinition};
use crate::common::error::Error;
use crate::common::shared::Shared;

/// The entries of the two sections.
pub type FirehoseSections = [Vec<Value>; 2];

/// For each section: the index of each entry that was not imported, and why.
pub type FirehoseErrors = [Vec<(usize, CommandError)>; 2];

const DEFAULT_REGION: &str = "us-east-1";

#[derive(Deserialize)]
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

pub(crate) fn export(shared: &Shared, vhost: Option<&str>) -> FirehoseSections {
    let entry = |stream: Arc<DeliveryStream>| {
        let Definition { region, source, throughput_hint, encryption, tags, .. } =
            stream.def.clone();
        let source = source.map(|Source { stream, region, role_arn, owner }| SourceEntry {
            stream,
            region: Some(region),
            role_arn,
            owner: owner.export(shared),
        });
        json!(StreamEntry {
            vhost: stream.key.vhost.to_string(),
            name: stream.key.name.to_string(),
            region: Some(region),
            source,
            throughput_hint,
            encryption,
            tags,
            destination: serde_json::from_str(&stream.def.destination).unwrap_or_default(),
        })
    };
    let all = shared.firehose().catalog.all().into_iter();
    let wanted = all.filter(|stream| vhost.is_none_or(|vhost| *stream.key.vhost == *vhost));
    let schema = |StoredTableSchema { vhost, database, table, columns, .. }| {
        json!({
            "vhost": vhost,
            "database": database,
            "table": table,
            "columns": columns,
        })
    };
    [schemas::list(shared, vhost).into_iter().map(schema).collect(), wanted.map(entry).collect()]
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
    let check_schema = |entry: &Value| {
        let SchemaEntry { database, table, columns, .. } = read(entry)?;
        schemas::parse(&database, &table, &columns).map(drop)
    };
    [errors(schemas, &check_schema), errors(streams, &|entry| preview(&options.sinks, entry))]
}

fn preview(sinks: &Sinks, entry: &Value) -> Result<(), Error> {
    Ok(sinks.check(&Destination::from_request(&read_stream(entry)?.destination)?)?)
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

fn source_of(shared: &Shared, entry: SourceEntry, region: &str) -> Result<Source, Error> {
    let created_ms = |vhost: &str, role: &str| Some(shared.keys.role(vhost, role)?.created_ms);
    let owner = Subscriber::import(entry.owner.unwrap_or_default(), created_ms)?;
    // Otherwise a later user of that name would become the owner.
    owner.acting_user(shared)?;
    let region = entry.region.unwrap_or_else(|| region.to_owned());
    Ok(Source { stream: entry.stream, region, role_arn: entry.role_arn, owner })
}

async fn import_stream(
    shared: &Arc<Shared>,
    author: Option<Author>,
    entry: &Value,
) -> Result<(), Error> {
    let (entry, keys) = (read_stream(entry)?, &*shared.keys);
    let key = key_of(&entry.vhost, &entry.name);
    let change = Change::begin(shared, author).await.importing();
    let existing = shared.firehose().catalog.get(&key);
    let old = existing.as_ref().map(|stream| &stream.def);
    let secrets = old.and_then(|old| old.secrets(keys));
    let (settings, earlier) =
        (entry.destination.to_string(), existing.as_ref().map(|it| &it.destination));
    let destination = Destination::imported(&settings, secrets.as_deref(), earlier)?;
    check_destination(shared, &key.vhost, &destination)?;
    let region = entry.region.as_deref().unwrap_or(DEFAULT_REGION);
    let mut def = old.cloned().unwrap_or_else(|| Definition::new(&shared.env, region));
    def.source = entry.source.map(|source| source_of(shared, source, region)).transpose()?;
    (def.throughput_hint, def.encryption) = (entry.throughput_hint, entry.encryption);
    def.tags = entry.tags;
    let Some(old) = old else {
        def.set_destination(keys, &destination)?;
        return change.create(key, def).await;
    };
    if old.source_stream() != def.source_stream() {
        return Err(invalid("it exists with another source; delete it first"));
    }
    let stored = destination.stored();
    if (&stored.settings, &stored.secrets) != (&old.destination, &secrets) {
        def.bump_version(&shared.env);
        def.set_destination(keys, &destination)?;
    }
    change.update(key, &def).await
}
