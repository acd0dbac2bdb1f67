//! What a change would do, before it is made.

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::common::{ErrorResponse, Object};
use crate::definitions::LeftOut;
use crate::pruning::{KeptObject, Pruning};

/// The queues that effects list.
const LISTED_MAX: usize = 100;

/// What changed policies, or a deletion, do to the queues that exist.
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
    /// The number of queues that have `stops_dead_lettering` or `lost_targets`.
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
    /// Messages that are certain to be deleted at once, such as those above a new length limit.
    pub discarded: u64,
    /// Messages above a new length limit that go to a dead-letter target with room for them.
    pub dead_lettered: u64,
    /// The most further messages that can be lost, for example to a TTL or a full dead-letter queue.
    pub at_risk: u64,
    /// The reasons for which messages may be deleted afterwards, although they are dead-lettered now
    /// or a policy that skips the queue asks for it: `expired`, `maxlen`, `delivery_limit` or `rejected`.
    pub stops_dead_lettering: Vec<String>,
    /// The queues that its dead letters no longer reach after a deletion.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_targets: Vec<String>,
}

impl QueueEffect {
    pub fn loses_target(&self) -> bool {
        !self.stops_dead_lettering.is_empty() || !self.lost_targets.is_empty()
    }
}

impl PolicyEffects {
    /// Sums up the effects on all queues.
    pub fn of(mut queues: Vec<QueueEffect>) -> PolicyEffects {
        let mut effects = PolicyEffects::default();
        for queue in &queues {
            effects.changed += u64::from(!queue.keys.is_empty());
            effects.skipped += u64::from(queue.skipped_because.is_some());
            effects.discarded += queue.discarded;
            effects.at_risk += queue.at_risk;
            effects.stop_dead_lettering += u64::from(queue.loses_target());
        }
        let rank = |it: &QueueEffect| {
            let is_surprising = it.replaced_policy.is_some() || it.skipped_because.is_some();
            let stopped = it.stops_dead_lettering.len() + it.lost_targets.len();
            Reverse((it.discarded, it.at_risk, stopped, it.dead_lettered, is_surprising))
        };
        queues.sort_unstable_by(|a, b| {
            (rank(a), &a.vhost, &a.name).cmp(&(rank(b), &b.vhost, &b.name))
        });
        queues.truncate(LISTED_MAX);
        PolicyEffects { queues, ..effects }
    }

    /// The limits that confirm exactly this loss.
    pub fn limits(&self) -> LossLimits {
        LossLimits {
            messages: Some(self.discarded + self.at_risk),
            targets: Some(self.stop_dead_lettering),
        }
    }

    /// What needs a confirmation, such as "delete 3 messages".
    pub fn harms(&self) -> Vec<String> {
        let plural = |count: u64| if count == 1 { "" } else { "s" };
        let (messages, queues) = (self.discarded + self.at_risk, self.stop_dead_lettering);
        let bound = if self.at_risk > 0 { "up to " } else { "" };
        let harms = [
            (messages > 0).then(|| format!("delete {bound}{messages} message{}", plural(messages))),
            (queues > 0)
                .then(|| format!("stop dead-lettering in {queues} queue{}", plural(queues))),
        ];
        harms.into_iter().flatten().collect()
    }
}

/// The query parameters with which a request confirms a loss, and no greater one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct LossLimits {
    /// The most messages that may be deleted.
    #[serde(rename = "max-lost-messages")]
    pub messages: Option<u64>,
    /// The most queues that may lose a dead-letter target.
    #[serde(rename = "max-lost-targets")]
    pub targets: Option<u64>,
}

impl LossLimits {
    pub fn allow(self, effects: &PolicyEffects) -> bool {
        let LossLimits { messages, targets } = effects.limits();
        self.messages.is_none_or(|max| messages <= Some(max))
            && self.targets.is_none_or(|max| targets <= Some(max))
    }

    /// The limits as query parameters.
    pub fn parameters(self) -> impl Iterator<Item = String> {
        let all = [("max-lost-messages", self.messages), ("max-lost-targets", self.targets)];
        all.into_iter().filter_map(|(name, max)| Some(format!("{name}={}", max?)))
    }
}

/// The response with status 409 to a request that would lose more than its [`LossLimits`].
#[derive(Debug, Serialize, Deserialize)]
pub struct UnconfirmedLossResponse {
    #[serde(flatten)]
    pub body: ErrorResponse,
    pub effects: PolicyEffects,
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
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ImportPreview {
    pub differences: Vec<Difference>,
    /// The objects that only the broker has, and that are no differences because they are never pruned.
    #[serde(default)]
    pub kept: Vec<KeptObject>,
    /// Only with `prune=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruning: Option<Pruning>,
    /// What the import would skip. The broker can refuse more, for example at a limit.
    pub left_out: Vec<LeftOut>,
    /// Fields that the import would ignore.
    pub unknown_fields: Vec<LeftOut>,
    /// The objects of an earlier release's document that it would convert, or that have another
    /// effect now.
    #[serde(default)]
    pub conversions: Vec<ImportConversion>,
    /// The users whose password it would set, and which cannot be compared, because the broker has
    /// replaced their imported hash.
    #[serde(default)]
    pub unchecked_passwords: Vec<String>,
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
/// a `conflict`, which cannot be changed. Only `prune=true` deletes an `extra` one, which only the
/// broker has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    Missing,
    Changed,
    Conflict,
    Extra,
}
