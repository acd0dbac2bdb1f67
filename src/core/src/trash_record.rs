//! The record that is stored with an item of the trash (ADR 59).

use std::sync::Arc;

use isthmus_model::binding::MARK;
use isthmus_model::{Destination, Lifetime, QueueDef, Table, Value};

use crate::topology::Topology;

/// Who purged or deleted the queue.
pub const USER: &str = "user";
/// When, in Unix milliseconds.
pub const TIME: &str = "time";
/// The approximate size of the messages.
pub const BYTES: &str = "bytes";
/// The queue's arguments. Only a deletion has this field and the following ones.
pub const ARGUMENTS: &str = "arguments";
/// Whether the queue was durable. Release 0.5 kept only durable queues, and omits it.
pub const DURABLE: &str = "durable";
/// Whether it was an auto-delete queue.
pub const AUTO_DELETE: &str = "auto-delete";
/// Its attributes.
pub const ATTRIBUTES: &str = "attributes";
/// Its bindings, each as a list of source, routing key and arguments.
pub const BINDINGS: &str = "bindings";
/// How many bindings it had, which may be more than [`BINDINGS_MAX`].
pub const BINDING_COUNT: &str = "binding-count";

/// The approximate size of its parked messages, which become an item of their own.
const PARKED_BYTES: &str = "parked-bytes";

/// The record is logged in one entry, and every node keeps it in memory.
pub const BINDINGS_MAX: usize = 10_000;

/// The record of a purge.
pub fn new(user: &str, time_ms: u64, bytes: u64) -> Table {
    let fields = [
        (USER, Value::String(user.to_owned())),
        (TIME, Value::Uint(time_ms)),
        (BYTES, Value::Uint(bytes)),
    ];
    Table(fields.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Adds the size of the parked messages of a queue that is about to be deleted.
pub fn add_parked(record: &mut Table, bytes: u64) {
    record.0.push((PARKED_BYTES.to_owned(), Value::Uint(bytes)));
}

/// The record for those messages: a purge by the same user.
pub(crate) fn of_parked(deletion: &Table) -> Table {
    let field = |(name, from): (&str, &str)| Some((name.to_owned(), deletion.get(from)?.clone()));
    Table(
        [(USER, USER), (TIME, TIME), (BYTES, PARKED_BYTES)].into_iter().filter_map(field).collect(),
    )
}

/// Adds the definition and the bindings of a queue that is about to be deleted.
pub fn add_definition(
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
        (DURABLE, Value::Bool(def.lifetime == Lifetime::Durable)),
        (AUTO_DELETE, Value::Bool(def.auto_delete)),
        (ATTRIBUTES, Value::Map(attributes.clone())),
        (BINDINGS, Value::List(stored.collect())),
        (BINDING_COUNT, Value::Uint(bindings.len() as u64)),
    ];
    record.0.extend(fields.map(|(name, value)| (name.to_owned(), value)));
}
