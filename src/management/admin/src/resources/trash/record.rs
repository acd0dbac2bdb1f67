//! What is stored with an item of the trash.

use std::sync::Arc;

use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_api::trash::{TrashItem, TrashOperation};
use isthmus_broker::{Definition, Topology};
use isthmus_contract::declare;
use isthmus_model::binding::MARK;
use isthmus_model::internal::parked_from;
use isthmus_model::{BindingDef, CommandError, Destination, Lifetime, QueueDef, Table, Value};
use serde_json::json;

use super::TrashLimits;

const USER: &str = "user";
const TIME: &str = "time";
const BYTES: &str = "bytes";
/// Only a deletion has this field and the following ones.
const ARGUMENTS: &str = "arguments";
const PARKED_BYTES: &str = "parked-bytes";
const AUTO_DELETE: &str = "auto-delete";
const ATTRIBUTES: &str = "attributes";
const BINDINGS: &str = "bindings";
const BINDING_COUNT: &str = "binding-count";

/// The record is logged in one entry, and every node keeps it in memory.
const BINDINGS_MAX: usize = 10_000;

pub(super) fn new(user: &str, time_ms: u64, bytes: u64) -> Table {
    let fields = [
        (USER, Value::String(user.to_owned())),
        (TIME, Value::Uint(time_ms)),
        (BYTES, Value::Uint(bytes)),
    ];
    Table(fields.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Adds the size of a queue's parked messages. They become a second item with the same record.
pub(super) fn add_parked(record: &mut Table, bytes: u64) {
    record.0.push((PARKED_BYTES.to_owned(), Value::Uint(bytes)));
}

/// Adds the definition and the bindings of a queue that is about to be deleted.
pub(super) fn add_definition(
    record: &mut Table,
    topology: &Topology,
    vhost: &str,
    def: &QueueDef,
    attributes: &Table,
) {
    let destination = Destination::Queue(Arc::clone(&def.name));
    let bindings = topology.bindings_to(vhost, &destination).into_iter().flatten();
    // SNS binds the queues of its subscriptions by itself.
    let bindings = Vec::from_iter(bindings.filter(|it| it.arguments.get(MARK).is_none()));
    let stored = bindings.iter().take(BINDINGS_MAX).map(|it| {
        let [source, key] =
            [&it.source, &it.routing_key].map(|text| Value::String(text.to_string()));
        Value::List(vec![source, key, Value::Map(it.arguments.clone())])
    });
    let fields = [
        (ARGUMENTS, Value::Map(def.arguments.clone())),
        (AUTO_DELETE, Value::Bool(def.auto_delete)),
        (ATTRIBUTES, Value::Map(attributes.clone())),
        (BINDINGS, Value::List(stored.collect())),
        (BINDING_COUNT, Value::Uint(bindings.len() as u64)),
    ];
    record.0.extend(fields.map(|(name, value)| (name.to_owned(), value)));
}

fn number(record: &Table, name: &str) -> u64 {
    record.get(name).and_then(Value::as_i64).map_or(0, i64::unsigned_abs)
}

pub(super) struct Item {
    pub(super) stored: isthmus_broker::TrashItem,
    pub(super) operation: TrashOperation,
    time_ms: u64,
    pub(super) bytes: u64,
}

impl Item {
    pub(super) fn read(stored: isthmus_broker::TrashItem) -> Item {
        let (operation, size) = match stored.record.get(ARGUMENTS) {
            Some(_) if parked_from(&stored.queue).is_some() => {
                (TrashOperation::Purge, PARKED_BYTES)
            }
            Some(_) => (TrashOperation::Delete, BYTES),
            None => (TrashOperation::Purge, BYTES),
        };
        let (time_ms, bytes) = (number(&stored.record, TIME), number(&stored.record, size));
        Item { stored, operation, time_ms, bytes }
    }

    pub(super) fn expires_at(&self, limits: TrashLimits) -> u64 {
        self.time_ms.saturating_add(limits.retention.as_millis() as u64)
    }

    pub(super) fn show(&self, limits: TrashLimits) -> TrashItem {
        TrashItem {
            id: self.stored.id.0,
            vhost: self.stored.vhost.to_string(),
            queue: self.stored.queue.to_string(),
            operation: self.operation,
            user: self
                .stored
                .record
                .get(USER)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned(),
            timestamp: self.time_ms,
            expires_at: self.expires_at(limits),
            messages: self.stored.messages,
            bytes: self.bytes,
        }
    }

    /// The deleted queue and its bindings.
    pub(super) fn definitions(&self) -> Result<Vec<Definition>, CommandError> {
        let isthmus_broker::TrashItem { vhost, queue, record, .. } = &self.stored;
        let table = |name| match record.get(name) {
            Some(Value::Map(table)) => table.clone(),
            _ => Table::default(),
        };
        let auto_delete = record.get(AUTO_DELETE) == Some(&Value::Bool(true));
        let def = declare::queue(
            Arc::clone(queue),
            Lifetime::Durable,
            auto_delete,
            table(ARGUMENTS),
            vhost,
        )?;
        let attributes = Some(Arc::new(table(ATTRIBUTES)));
        let mut all =
            vec![Definition::Queue { vhost: Arc::clone(vhost), def: Arc::new(def), attributes }];
        let Some(Value::List(bindings)) = record.get(BINDINGS) else { return Ok(all) };
        all.extend(bindings.iter().filter_map(|binding| {
            let Value::List(parts) = binding else { return None };
            let [source, key, Value::Map(arguments)] = &parts[..] else { return None };
            let def = BindingDef {
                source: source.as_str()?.into(),
                destination: Destination::Queue(Arc::clone(queue)),
                routing_key: key.as_str()?.into(),
                arguments: arguments.clone(),
            };
            Some(Definition::Binding { vhost: Arc::clone(vhost), def })
        }));
        Ok(all)
    }

    pub(super) fn omitted_bindings(&self) -> Option<LeftOut> {
        let count = number(&self.stored.record, BINDING_COUNT);
        (count > BINDINGS_MAX as u64).then(|| {
            let entry = json!({ "vhost": &*self.stored.vhost, "destination": &*self.stored.queue });
            let reason = format!("the trash kept only {BINDINGS_MAX} of {count} bindings");
            LeftOut::new(
                "bindings",
                &entry,
                LeftOutCode::Limit,
                reason,
                "import the others from an export",
            )
        })
    }
}
