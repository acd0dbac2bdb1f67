//! Without `policy-queue-types`, a policy also applied to the queue types that do not support one of
//! its keys. Each such type gets a copy, which is tried right after the original.

use std::sync::Arc;

use isthmus_core::policy::{ApplyTo, Policy};
use isthmus_model::{QueueDef, SettingKey, SettingKind, Table, Value};

use super::{Stored, notice, ranked};
use crate::{Action, Conversion, Flag};

/// Keys that have an effect only on streams or exchanges.
const NOT_OF_QUEUES: [&str; 5] = [
    "alternate-exchange",
    "max-age",
    "max-segment-size",
    "stream-filter-size-bytes",
    "stream-max-segment-size-bytes",
];

/// Keys without effect on quorum queues, which store every message.
const NOT_OF_QUORUM: [&str; 2] = ["ha-mode", "transient-messages"];

const STRATEGY: &str = "dead-letter-strategy";

/// The default of `delayed-retry-max`.
const RETRY_MAX_MS: i64 = 24 * 3600 * 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueType {
    Classic,
    Quorum,
}

impl QueueType {
    pub(super) fn of(def: &QueueDef) -> QueueType {
        let declared = def.arguments.get("x-queue-type").and_then(Value::as_str);
        if declared == Some("quorum") { QueueType::Quorum } else { QueueType::Classic }
    }

    fn name(self) -> &'static str {
        if self == QueueType::Quorum { "quorum" } else { "classic" }
    }

    fn is_named_by(self, policy: &Policy) -> bool {
        match policy.apply_to() {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::ClassicQueues => self == QueueType::Classic,
            ApplyTo::QuorumQueues => self == QueueType::Quorum,
            ApplyTo::Streams | ApplyTo::Exchanges | ApplyTo::Topics => false,
        }
    }

    /// The keys of a policy that have an effect on this type, in a form that does not skip it.
    pub(super) fn keys_of(self, stored: &Stored) -> Table {
        let Some(Value::Map(keys)) = stored.table.get("definition") else {
            return Table::default();
        };
        let (mut keys, policy) = (keys.clone(), &stored.policy);
        let is_at_least_once = policy.definition().at_least_once == Some(true);
        keys.0.retain(|(key, _)| {
            let is_ignored = match self {
                QueueType::Classic => key == STRATEGY && !is_at_least_once,
                QueueType::Quorum => NOT_OF_QUORUM.contains(&key.as_str()),
            };
            !is_ignored
                && !NOT_OF_QUEUES.contains(&key.as_str())
                && !policy.without_effect().iter().any(|other| **other == **key)
        });
        if self == QueueType::Classic && is_at_least_once {
            // A policy with a key that RabbitMQ lacks skips no type, so one is set to its default.
            let (key, default) = match stored.key.kind {
                SettingKind::OperatorPolicy => ("delayed-retry-max", Value::Int(RETRY_MAX_MS)),
                _ => ("delayed-retry-poison", Value::Bool(false)),
            };
            if keys.get(key).is_none() {
                keys.0.push((key.to_owned(), default));
            }
        }
        keys
    }

    /// A policy for this type. One without keys gets a key without effect, so that it is valid.
    pub(super) fn policy(self, pattern: &str, priority: i64, mut keys: Table) -> Table {
        let text = |text: &str| Value::String(text.to_owned());
        if keys.is_empty() {
            keys.0.push(("queue-leader-locator".to_owned(), text("client-local")));
        }
        // An export and its import must compare equal.
        keys.0.sort_by(|(a, _), (b, _)| a.cmp(b));
        let fields = [
            ("apply-to", text(&format!("{}_queues", self.name()))),
            ("definition", Value::Map(keys)),
            ("pattern", text(pattern)),
            ("priority", Value::Int(priority)),
        ];
        Table(fields.map(|(name, value)| (name.to_owned(), value)).into())
    }
}

pub(super) fn convert(conversion: &mut Conversion, kind: SettingKind) {
    if !conversion.was_disabled(Flag::PolicyQueueTypes) {
        return;
    }
    for policies in ranked(conversion, kind).values() {
        for queue_type in [QueueType::Classic, QueueType::Quorum] {
            copy_for(conversion, policies, queue_type);
        }
    }
}

fn copy_for(conversion: &mut Conversion, policies: &[Stored], queue_type: QueueType) {
    let type_name = queue_type.name();
    // The policy that is tried next for this type, and the next one in rank, which may skip it.
    let (mut next, mut following) = (None::<Arc<Table>>, None::<&Stored>);
    for stored in policies.iter().rev().filter(|it| queue_type.is_named_by(&it.policy)) {
        let priority = stored.policy.priority();
        let rival = following.replace(stored).filter(|it| it.policy.priority() == priority);
        let Some(unsupported) = stored.policy.unsupported_by(queue_type == QueueType::Quorum)
        else {
            next = Some(Arc::clone(&stored.table));
            continue;
        };
        let keys = queue_type.keys_of(stored);
        let purpose = match (keys.is_empty(), &next) {
            (true, None) => continue,
            (true, Some(_)) => "keeps policies of lower priority from applying to them instead",
            (false, _) => "keeps its effect on them",
        };
        let pattern = stored.table.get("pattern").and_then(Value::as_str).unwrap_or_default();
        let table = queue_type.policy(pattern, priority, keys);
        if next.as_ref().is_some_and(|next| is_same(next, &table)) {
            continue;
        }
        let key = key_of_copy(conversion, &stored.key, type_name, rival.map(|it| &*it.key.name));
        let detail = format!(
            "It now skips {type_name} queues, which do not support '{unsupported}'. The copy '{}' \
             {purpose}. Add the copy wherever you maintain your definitions, and change or delete \
             the two together.",
            key.name
        );
        conversion.notify(notice(Action::Convert, &stored.key, detail));
        next = Some(Arc::new(table.clone()));
        conversion.set(key, table);
    }
}

/// Compares regardless of the order of fields.
fn is_same(a: &Table, b: &Table) -> bool {
    isthmus_model::json::object(a) == isthmus_model::json::object(b)
}

/// An unused name that sorts after the original, and before the `rival` of the same priority.
fn key_of_copy(
    conversion: &Conversion,
    original: &SettingKey,
    type_name: &str,
    rival: Option<&str>,
) -> SettingKey {
    // Each further space sorts it earlier.
    let rest = rival.and_then(|rival| rival.strip_prefix(&*original.name)).unwrap_or_default();
    let mut spaces = 1 + rest.len() - rest.trim_start_matches(' ').len();
    loop {
        let name = format!("{}{}({type_name})", original.name, " ".repeat(spaces));
        let key = SettingKey::of_vhost(original.kind, &original.vhost, &name);
        if conversion.setting(&key).is_none() {
            return key;
        }
        spaces += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conversion::Origin;

    #[test]
    fn a_copy_sorts_before_a_rival_with_any_number_of_spaces() {
        let conversion = Conversion::new(Origin::OldExport, Vec::new());
        let original = SettingKey::of_vhost(SettingKind::Policy, "/", "p");
        let rival = format!("p{}!", " ".repeat(70_000));
        let copy = key_of_copy(&conversion, &original, "classic", Some(&rival));
        assert!(*original.name < *copy.name && *copy.name < *rival);
    }
}
