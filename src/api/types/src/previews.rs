//! What a change would do, before it is made.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::Object;
use crate::definitions::LeftOut;

/// What changed policies do to the queues that exist.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyEffects {
    /// The number of queues whose settings change.
    pub changed: u64,
    /// The number of queues that a policy names, but skips.
    pub skipped: u64,
    /// The sum of all queues' `discarded`.
    pub discarded: u64,
    /// The sum of all queues' `at_risk`.
    pub at_risk: u64,
    /// The number of queues that have `stops_dead_lettering`.
    pub stop_dead_lettering: u64,
    /// The first 100 of both kinds, those that lose most first.
    pub queues: Vec<QueueEffect>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueueEffect {
    pub vhost: String,
    pub name: String,
    /// The policy that no longer applies.
    pub replaced_policy: Option<String>,
    /// The keys of its effective policy definition that change.
    pub keys: Vec<ValueChange>,
    /// Why a policy skips it.
    pub skipped_because: Option<String>,
    /// Messages above a new length limit that are deleted at once. Estimated for a limit in bytes.
    pub discarded: u64,
    /// The same, if the queue has a dead-letter target with room for them.
    pub dead_lettered: u64,
    /// The most further messages that can be lost, for example to a TTL or a full dead-letter queue.
    pub at_risk: u64,
    /// The reasons for which messages are dead-lettered now, and may be deleted afterwards: `expired`,
    /// `maxlen`, `delivery_limit` or `rejected`.
    pub stops_dead_lettering: Vec<String>,
}

/// A field that changes. Secrets, and settings that may contain one, have no values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValueChange {
    /// Nested fields are separated by dots.
    pub field: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<Value>,
}

impl ValueChange {
    /// The fields that differ. Those of nested objects are compared one by one.
    pub fn between(old: &Object, new: &Object) -> Vec<ValueChange> {
        let (mut changes, empty) = (Vec::new(), Object::new());
        for field in old.keys().chain(new.keys().filter(|field| !old.contains_key(*field))) {
            let [old, new] = [old, new].map(|it| it.get(field).filter(|value| !value.is_null()));
            match [old, new].map(|value| value.map_or(Some(&empty), Value::as_object)) {
                _ if old == new => {}
                [Some(old), Some(new)] => {
                    changes.extend(ValueChange::between(old, new).into_iter().map(|inner| {
                        ValueChange { field: format!("{field}.{}", inner.field), ..inner }
                    }));
                }
                _ => changes.push(ValueChange {
                    field: field.clone(),
                    old: old.cloned(),
                    new: new.cloned(),
                }),
            }
        }
        changes
    }

    /// The same change without its values.
    pub fn hidden(self) -> ValueChange {
        ValueChange { old: None, new: None, ..self }
    }

    /// Such as `max-length: 10 -> 20`.
    pub fn describe(&self) -> String {
        let field = &self.field;
        match (&self.old, &self.new) {
            (None, None) => format!("{field} (not shown)"),
            (None, Some(new)) => format!("{field}: {new}"),
            (Some(old), None) => format!("{field}: {old} -> not set"),
            (Some(old), Some(new)) => format!("{field}: {old} -> {new}"),
        }
    }
}

/// What an import would do, and how the broker differs from the document.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportPreview {
    pub differences: Vec<Difference>,
    /// What the import would skip. The broker can refuse more, for example at a limit.
    pub left_out: Vec<LeftOut>,
    /// Fields that the import would ignore.
    pub unknown_fields: Vec<LeftOut>,
    /// The objects of an earlier release's document that it would convert, or that have another
    /// effect now.
    #[serde(default)]
    pub conversions: Vec<ImportConversion>,
    /// The users whose password it would remove.
    pub removed_passwords: Vec<String>,
    /// Whether it would leave no local administrator with a password.
    pub removes_last_administrator: bool,
    pub effects: PolicyEffects,
}

/// What an import does with an object of an earlier release.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImportConversion {
    pub action: ConversionAction,
    /// Its kind and name, such as `policy 'retries' in vhost '/'`.
    pub object: String,
    /// What changes and why, and what to do about it.
    pub detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConversionAction {
    /// It is converted, and waits until an operator resumes it.
    Pause,
    /// It is converted, or another object is created for it, so that it keeps working.
    Convert,
    /// It is imported as it is, but has another effect now.
    Review,
}

/// An object that is not the same in the document and in the broker.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    pub kind: DifferenceKind,
    /// The section of the document, such as `queues`.
    pub section: String,
    /// The fields that identify the object.
    pub object: Object,
    /// From the broker's values to the document's.
    pub values: Vec<ValueChange>,
}

/// An import creates what is `missing`, and updates what is `changed`. It leaves alone an object with
/// a `conflict`, which cannot be changed, and an `extra` one, which only the broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    Missing,
    Changed,
    Conflict,
    Extra,
}
