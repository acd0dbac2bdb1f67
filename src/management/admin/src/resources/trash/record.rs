//! Reads what is stored with an item of the trash.

use std::collections::HashMap;
use std::sync::Arc;

use isthmus_api::definitions::{LeftOut, LeftOutCode};
use isthmus_api::trash::{TrashItem, TrashKind, TrashOperation};
use isthmus_broker::Definition;
use isthmus_broker::trash_record::{
    ARGUMENTS, ATTRIBUTES, AUTO_DELETE, BINDING_COUNT, BINDINGS, BINDINGS_MAX, BROKER, DURABLE,
    GROUP, IS_CUT, KIND, TIME, USER, number,
};
use isthmus_contract::declare;
use isthmus_model::internal::parked_from;
use isthmus_model::{BindingDef, CommandError, Destination, Lifetime, Table, Value};
use serde_json::json;

use super::TrashLimits;

/// Set in the record of a group whose definitions were too large.
pub(super) const IS_INCOMPLETE: &str = "incomplete";

/// The virtual host of a bridge whose buffer was in another.
pub(super) const HOME: &str = "home";

/// What users see as one item: a queue or stream, or another object with its queues.
pub(super) struct Item {
    pub(super) stored: isthmus_broker::TrashItem,
    /// The queues of an object of another kind.
    pub(super) parts: Vec<isthmus_broker::TrashItem>,
    pub(super) kind: TrashKind,
    pub(super) operation: TrashOperation,
    pub(super) time_ms: u64,
    /// When a restore last worked on it. What that has left is kept for another retention period.
    pub(super) restored_ms: Option<u64>,
}

impl Item {
    pub(super) fn read(stored: isthmus_broker::TrashItem) -> Item {
        let (record, has) = (&stored.record, |field| stored.record.get(field).is_some());
        let operation = if has(IS_CUT) {
            TrashOperation::Limit
        } else if has(ARGUMENTS) || has(KIND) {
            TrashOperation::Delete
        } else {
            TrashOperation::Purge
        };
        let kind = record.get(KIND).and_then(Value::as_str);
        let kind = kind.and_then(|kind| serde_json::from_value(kind.into()).ok());
        let kind =
            kind.unwrap_or(if stored.is_stream { TrashKind::Stream } else { TrashKind::Queue });
        let time_ms = number(record, TIME);
        Item { stored, parts: Vec::new(), kind, operation, time_ms, restored_ms: None }
    }

    /// Joins the items of each group. A queue whose group has gone is an item of its own.
    pub(super) fn read_all(stored: Vec<isthmus_broker::TrashItem>) -> Vec<Item> {
        let group = |item: &isthmus_broker::TrashItem| number(&item.record, GROUP);
        let (heads, others): (Vec<_>, Vec<_>) =
            stored.into_iter().partition(|item| item.record.get(KIND).is_some());
        let mut groups =
            HashMap::<_, _>::from_iter(heads.into_iter().map(|it| (group(&it), Item::read(it))));
        let mut all = Vec::new();
        for item in others {
            match groups.get_mut(&group(&item)) {
                Some(head) => head.parts.push(item),
                None => all.push(Item::read(item)),
            }
        }
        all.extend(groups.into_values());
        all.sort_by_key(|item| (item.time_ms, item.stored.id));
        all
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &isthmus_broker::TrashItem> {
        std::iter::once(&self.stored).chain(&self.parts)
    }

    pub(super) fn messages(&self) -> u64 {
        self.all().map(|it| it.messages).sum()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.all().map(|it| it.bytes).sum()
    }

    /// False for a capture or a cut that has kept nothing.
    pub(super) fn is_shown(&self) -> bool {
        match self.kind {
            TrashKind::Queue | TrashKind::Stream => {
                !self.stored.queue.is_empty()
                    && (self.stored.messages > 0 || self.operation == TrashOperation::Delete)
            }
            _ => self.parts.iter().any(|part| part.messages > 0 || part.is_stream),
        }
    }

    /// Whether it has the parked messages that were deleted with the queue of `source`.
    pub(super) fn has_parked_messages_of(&self, source: &Item) -> bool {
        parked_from(&self.stored.queue) == Some(&*source.stored.queue)
            && (&self.stored.vhost, self.time_ms) == (&source.stored.vhost, source.time_ms)
    }

    /// Whether it still gets what a limit cuts off.
    pub(super) fn is_open_cut(&self) -> bool {
        self.stored.idle.is_some() && self.operation == TrashOperation::Limit
    }

    pub(super) fn user(&self) -> &str {
        self.stored.record.get(USER).and_then(Value::as_str).unwrap_or_default()
    }

    /// Whether it has messages whose deletion nobody has asked for. No default limit applies to them.
    pub(super) fn is_unrequested(&self) -> bool {
        self.user() == BROKER && self.messages() > 0
    }

    pub(super) fn expires_at(&self, limits: TrashLimits) -> Option<u64> {
        let since_ms = self.time_ms.max(self.restored_ms.unwrap_or(0));
        (limits.is_retention_set || !self.is_unrequested())
            .then(|| since_ms.saturating_add(limits.retention.as_millis() as u64))
    }

    /// The virtual host of the deleted object.
    pub(super) fn home(&self) -> &str {
        self.stored.record.get(HOME).and_then(Value::as_str).unwrap_or(&self.stored.vhost)
    }

    pub(super) fn show(&self, limits: TrashLimits) -> TrashItem {
        TrashItem {
            id: self.stored.id.0,
            vhost: self.home().to_owned(),
            kind: self.kind,
            queue: self.stored.queue.to_string(),
            operation: self.operation,
            user: self.user().to_owned(),
            timestamp: self.time_ms,
            expires_at: self.expires_at(limits),
            messages: self.messages(),
            bytes: self.bytes(),
        }
    }

    pub(super) fn omitted_definitions(&self) -> Option<LeftOut> {
        self.stored.record.get(IS_INCOMPLETE)?;
        let (entry, reason) = (
            json!({ "name": &*self.stored.vhost }),
            "the definitions were too large for the trash",
        );
        Some(LeftOut::new(
            "vhosts",
            &entry,
            LeftOutCode::Limit,
            reason,
            "import them from an export",
        ))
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
