//! The schemas of tables, which stand in for AWS Glue when records are converted to Parquet.

use std::sync::Arc;

use isthmus_api::firehose::StoredTableSchema;
use isthmus_broker::Author;
use isthmus_firehose::{Destination, TableSchema};
use isthmus_model::{CommandError, SettingKey, SettingKind};
use serde::Deserialize;
use serde_json::Value;

use super::changes::Change;
use super::definition::{from_table, to_table};
use super::{command_error, invalid};
use crate::common::error::Error;
use crate::common::shared::Shared;

/// Schemas of one virtual host.
const SCHEMAS_MAX: usize = 5_000;

fn key_of(vhost: &str, name: &str) -> SettingKey {
    SettingKey::of_vhost(SettingKind::TableSchema, vhost, name)
}

/// The schema that a destination needs, as JSON.
///
/// # Errors
/// If it is not stored.
pub(super) fn of_destination(
    shared: &Shared,
    vhost: &str,
    destination: &Destination,
) -> Result<Option<Value>, Error> {
    let Some(name) = destination.table() else { return Ok(None) };
    let settings = shared.firehose().catalog.settings();
    settings.get(&key_of(vhost, name)).and_then(|table| from_table(table)).map(Some).ok_or_else(|| {
        invalid(format!(
            "SchemaConfiguration: there is no schema for the table {name}. This broker does not use \
             AWS Glue; an operator stores table schemas with `isthmus table-schemas create`."
        ))
    })
}

/// Those of one virtual host or of all.
pub(crate) fn list(shared: &Shared, vhost: Option<&str>) -> Vec<StoredTableSchema> {
    let settings = shared.firehose().catalog.settings();
    let all = settings.of_kind(SettingKind::TableSchema);
    let wanted = all.filter(|(key, _)| vhost.is_none_or(|vhost| *key.vhost == *vhost));
    let entries = wanted.filter_map(|(key, value)| {
        let ((database, table), schema) = (key.name.split_once('.')?, from_table::<Value>(value)?);
        Some(StoredTableSchema {
            vhost: key.vhost.to_string(),
            name: key.name.to_string(),
            database: database.to_owned(),
            table: table.to_owned(),
            columns: Vec::deserialize(&schema["Columns"]).ok()?,
        })
    });
    entries.collect()
}

/// Checks a schema and its names, and returns it as it is stored.
pub(super) fn parse(database: &str, table: &str, schema: &Value) -> Result<Value, Error> {
    let is_name = |name: &str| (1..=255).contains(&name.len()) && !name.contains(char::is_control);
    if !is_name(database) || !is_name(table) || database.contains('.') {
        let text = "database and table need names of 1 to 255 bytes, and a database's has no dot";
        return Err(invalid(text));
    }
    Ok(TableSchema::parse(&schema.to_string())?.to_json())
}

/// Stores a schema, or deletes it unless a delivery stream uses it.
pub(crate) async fn set(
    shared: &Arc<Shared>,
    author: Option<Author>,
    (vhost, database, table): (&str, &str, &str),
    schema: Option<&Value>,
) -> Result<(), CommandError> {
    let schema = schema.map(|schema| parse(database, table, schema));
    let value = schema.transpose().map_err(command_error)?.as_ref().map(to_table);
    let key = key_of(vhost, &TableSchema::name(database, table));
    let change = Change::begin(shared, author).await;
    let (catalog, name) = (&shared.firehose().catalog, &*key.name);
    let settings = catalog.settings();
    match (settings.get(&key), &value) {
        (None, None) => return Err(CommandError::NotFound(format!("no table schema '{name}'"))),
        (None, Some(_)) if settings.starting_at(key_of(vhost, "")).count() >= SCHEMAS_MAX => {
            let text = format!("a virtual host can have {SCHEMAS_MAX} table schemas");
            return Err(CommandError::Precondition(text));
        }
        (Some(old), Some(new)) if **old == *new => return Ok(()),
        (Some(_), None) => {
            let mut own = catalog.all().into_iter().filter(|stream| *stream.key.vhost == *vhost);
            if let Some(user) = own.find(|stream| stream.destination.table() == Some(name)) {
                let text = format!("delivery stream '{}' uses the schema '{name}'", user.key.name);
                return Err(CommandError::Precondition(text));
            }
        }
        _ => {}
    }
    change.write(key, value).await.map_err(command_error)
}
