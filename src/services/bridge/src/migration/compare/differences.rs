//! Compares two inventories. It does no I/O.

use std::collections::BTreeSet;

use isthmus_model::{Table, Value, json as convert};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::inventory::{Id, Inventory, Object};

/// The arguments that decide where a queue's messages go.
const QUEUE_ARGUMENTS: [&str; 3] =
    ["x-dead-letter-exchange", "x-dead-letter-routing-key", "x-message-ttl"];

/// Policy keys about RabbitMQ's storage, which plans may leave out.
const STORAGE_KEYS: [&str; 5] =
    ["ha-", "queue-", "max-in-memory-", "initial-cluster-size", "target-group-size"];

/// One of the brokers of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Side {
    /// The broker that is being replaced.
    Old,
    /// This broker.
    Here,
}

impl Side {
    /// The other broker.
    #[must_use]
    pub fn other(self) -> Side {
        match self {
            Side::Old => Side::Here,
            Side::Here => Side::Old,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    /// It has never been seen at the other broker.
    OnlyAt(Side),
    /// It has been at both brokers.
    DeletedAt(Side),
    /// Both have it, and this property differs.
    Differs(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) id: Id,
    pub(super) how: How,
}

fn field(table: &Table, name: &str) -> Json {
    table.get(name).map_or(Json::Null, convert::json)
}

fn text<'t>(table: &'t Table, name: &str) -> &'t str {
    table.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// A user's tags, which RabbitMQ before 3.9 gives as one text.
pub(super) fn tags(user: &Table) -> BTreeSet<&str> {
    match user.get("tags") {
        Some(Value::List(tags)) => tags.iter().filter_map(Value::as_str).collect(),
        _ => text(user, "tags").split(',').filter(|tag| !tag.is_empty()).collect(),
    }
}

/// Whether `here` is the pattern `old`, or that pattern with the exclusions of a plan.
fn is_same_pattern(old: &str, here: &str) -> bool {
    old == here || here.starts_with("^(?!") && here.ends_with(&format!("(?s:.*?)(?:{old})"))
}

/// The compared properties of a policy, with their defaults.
fn policy(fields: &Table) -> [(&'static str, Json); 4] {
    let mut definition = field(fields, "definition").as_object().cloned().unwrap_or_default();
    definition.retain(|key, _| !STORAGE_KEYS.iter().any(|prefix| key.starts_with(prefix)));
    [
        ("pattern", field(fields, "pattern")),
        ("apply-to", json!(field(fields, "apply-to").as_str().unwrap_or("all"))),
        ("priority", json!(field(fields, "priority").as_i64().unwrap_or(0))),
        ("definition", definition.into()),
    ]
}

/// The first property that differs.
fn differing(id: &Id, old: &Object, here: &Object) -> Option<&'static str> {
    let among = |names: &[&'static str], old: &Table, here: &Table| {
        names.iter().copied().find(|name| field(old, name) != field(here, name))
    };
    match (id, old, here) {
        (_, Object::Exchange(old), Object::Exchange(here)) if old.kind != here.kind => Some("type"),
        (_, Object::Exchange(old), Object::Exchange(here)) => {
            among(&["alternate-exchange", "x-delayed-type"], &old.arguments, &here.arguments)
        }
        (_, Object::Queue { arguments: old, .. }, Object::Queue { arguments: here, .. }) => {
            let [old_is_stream, is_stream] =
                [old, here].map(|it| text(it, "x-queue-type") == "stream");
            (old_is_stream != is_stream).then_some("type").or(among(&QUEUE_ARGUMENTS, old, here))
        }
        (Id::User(_), Object::Setting(old), Object::Setting(here)) => {
            (tags(old) != tags(here)).then_some("tags")
        }
        (Id::Policy(_) | Id::OperatorPolicy(_), Object::Setting(old), Object::Setting(here)) => {
            let mut pairs = policy(old).into_iter().zip(policy(here));
            pairs.find(|(old, here)| old != here).map(|((name, _), _)| name)
        }
        (_, Object::Setting(old), Object::Setting(here)) => ["configure", "write", "read"]
            .into_iter()
            .find(|name| !is_same_pattern(text(old, name), text(here, name))),
        _ => None,
    }
}

/// All differences, each after those of its parents. `was_at_both` tells a deletion from a new object.
pub(super) fn between(
    old: &Inventory,
    here: &Inventory,
    was_at_both: impl Fn(&Id) -> bool,
) -> Vec<Difference> {
    // Users belong to the whole broker, and matter where they have a permission.
    let concerns = |id: &&Id| match id {
        Id::User(name) => {
            [old, here].iter().any(|it| it.0.contains_key(&Id::Permission(name.clone())))
        }
        _ => true,
    };
    let ids: BTreeSet<&Id> = old.0.keys().chain(here.0.keys()).filter(concerns).collect();
    let difference = |id: &Id| {
        let how = match (old.0.get(id), here.0.get(id)) {
            (Some(old), Some(here)) => How::Differs(differing(id, old, here)?),
            (Some(_), None) if was_at_both(id) => How::DeletedAt(Side::Here),
            (Some(_), None) => How::OnlyAt(Side::Old),
            (None, _) if was_at_both(id) => How::DeletedAt(Side::Old),
            (None, _) => How::OnlyAt(Side::Here),
        };
        Some(Difference { id: id.clone(), how })
    };
    ids.into_iter().filter_map(difference).collect()
}

/// Leaves out what is missing only because its queue, exchange or user is.
pub(super) fn causes(all: &[Difference]) -> impl Iterator<Item = &Difference> {
    let missing = all.iter().filter(|it| !matches!(it.how, How::Differs(_)));
    let missing: BTreeSet<&Id> = missing.map(|it| &it.id).collect();
    all.iter().filter(move |it| !it.id.parents().iter().any(|parent| missing.contains(parent)))
}

#[cfg(test)]
mod tests {
    use super::super::rabbitmq::{Listed, inventory};
    use super::*;

    fn broker(queues: &[&str], bindings: &[(&str, &str)]) -> Inventory {
        let queue = |name| json!({ "name": name, "durable": true });
        let binding = |(queue, key): &(&str, &str)| json!({ "source": "amq.topic", "destination": queue, "destination_type": "queue", "routing_key": key });
        inventory(&Listed {
            queues: queues.iter().map(queue).collect(),
            bindings: bindings.iter().map(binding).collect(),
            exchanges: Vec::new(),
        })
    }

    fn setting(id: &Id, fields: Json) -> Inventory {
        let Value::Map(fields) = convert::value(fields) else { unreachable!("an object") };
        Inventory([(id.clone(), Object::Setting(fields))].into())
    }

    #[test]
    fn only_what_was_at_both_brokers_counts_as_deleted() {
        let (old, here) = (broker(&["a", "b"], &[("a", "k"), ("b", "k")]), broker(&["a"], &[]));
        let all = between(&old, &here, |id| *id == Id::Queue("b".into()));
        let found: Vec<_> = causes(&all).map(|it| (it.id.to_string(), it.how)).collect();
        let binding = "binding from 'amq.topic' to queue 'a' with key 'k'".to_owned();
        let queue = "queue 'b'".to_owned();
        assert_eq!(found, [(queue, How::DeletedAt(Side::Here)), (binding, How::OnlyAt(Side::Old))]);
    }

    #[test]
    fn internal_queues_and_their_bindings_are_not_compared() {
        let names = ["amq.gen-1", "bridge.move.a.dead-letters", "mqtt-subscription-xqos1"];
        let old = broker(&names, &names.map(|name| (name, "k")));
        assert_eq!(between(&old, &broker(&[], &[]), |_| false), []);
    }

    #[test]
    fn what_a_plan_translates_is_no_difference() {
        let how = |id: &Id, old, here| {
            between(&setting(id, old), &setting(id, here), |_| false).pop().map(|it| it.how)
        };
        let (permission, policy) = (Id::Permission("u".into()), Id::Policy("p".into()));
        let narrowed = json!({ "read": "^(?!(?:shop)$)(?s:.*?)(?:.*)" });
        assert_eq!(how(&permission, json!({ "read": ".*" }), narrowed.clone()), None);
        assert_eq!(how(&permission, json!({ "read": "a" }), narrowed), Some(How::Differs("read")));
        let mirrored = json!({ "priority": 0, "definition": { "ha-mode": "all", "expires": 1 } });
        assert_eq!(how(&policy, mirrored.clone(), json!({ "definition": { "expires": 1 } })), None);
        assert_eq!(how(&policy, mirrored, json!({})), Some(How::Differs("definition")));
    }
}
