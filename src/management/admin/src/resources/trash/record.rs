//! Reads what is stored with an item of the trash.

use std::sync::Arc;

use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_api::trash::{TrashItem, TrashOperation};
use isthmus_broker::Definition;
use isthmus_broker::trash_record::{
    ARGUMENTS, ATTRIBUTES, AUTO_DELETE, BINDING_COUNT, BINDINGS, BINDINGS_MAX, BYTES, DURABLE,
    TIME, USER,
};
use isthmus_contract::declare;
use isthmus_model::{BindingDef, CommandError, Destination, Lifetime, Table, Value};
use serde_json::json;

use super::TrashLimits;

fn number(record: &Table, name: &str) -> u64 {
    record.get(name).and_then(Value::as_i64).map_or(0, i64::unsigned_abs)
}

pub(super) struct Item {
    pub(super) stored: isthmus_broker::TrashItem,
    pub(super) operation: TrashOperation,
    time_ms: u64,
    /// When a restore last worked on it. What that has left is kept for another retention period.
    pub(super) restored_ms: Option<u64>,
    pub(super) bytes: u64,
}

impl Item {
    pub(super) fn read(stored: isthmus_broker::TrashItem) -> Item {
        let operation = match stored.record.get(ARGUMENTS) {
            Some(_) => TrashOperation::Delete,
            None => TrashOperation::Purge,
        };
        let (time_ms, bytes) = (number(&stored.record, TIME), number(&stored.record, BYTES));
        Item { stored, operation, time_ms, restored_ms: None, bytes }
    }

    pub(super) fn expires_at(&self, limits: TrashLimits) -> u64 {
        let since_ms = self.time_ms.max(self.restored_ms.unwrap_or(0));
        since_ms.saturating_add(limits.retention.as_millis() as u64)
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
        let lifetime = match record.get(DURABLE) {
            Some(Value::Bool(false)) => Lifetime::Volatile,
            _ => Lifetime::Durable,
        };
        let def =
            declare::queue(Arc::clone(queue), lifetime, auto_delete, table(ARGUMENTS), vhost)?;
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
