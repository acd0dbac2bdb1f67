//! Changes of definitions, as operators see them.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_api::audit_log::{AuditAction as Action, AuditChange};
use isthmus_api::previews::ValueChange;
use isthmus_broker::{Author, Definition, DeletedMessages};
use isthmus_definitions::objects::query;
use isthmus_model::internal::{MESH_PREFIX, is_link_name};
use isthmus_model::{Destination, SettingKind, Table, Value as Stored};

use super::values;
use crate::traffic::HTTP;

/// Not the module's path, because users filter their logs by it.
pub(super) const LOG_TARGET: &str = "isthmus_admin::api::activity::change";

const QUEUE_POLICY: &str = "queue_access_policy";
const TOPIC_POLICY: &str = "topic_access_policy";
const STREAM_POLICY: &str = "data_stream_access_policy";

/// The kind of an operation on a queue's messages.
pub(crate) const MESSAGES: &str = "messages";

/// A changed definition, or an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    pub(super) action: Action,
    kind: &'static str,
    /// Empty for what belongs to none.
    vhost: Box<str>,
    name: Box<str>,
    /// The new access policy, until it is logged.
    policy: Option<Box<str>>,
    /// See [`AuditChange::operation`].
    pub(crate) operation: Option<&'static str>,
    pub(crate) messages: Option<u64>,
    pub(crate) values: Vec<ValueChange>,
}

/// What is different between `removed` and `added`. Bindings that went with what they led to are not
/// named.
pub(super) fn describe(
    author: &Author,
    added: &[Definition],
    removed: &[Definition],
    messages: Option<&DeletedMessages>,
) -> Vec<Changed> {
    let mut changes = of_definitions(author, added, removed);
    if let Some(DeletedMessages { vhost, queue, count }) = messages {
        if removed.is_empty() {
            let purge = Changed::new(Action::Deleted, MESSAGES, vhost, queue);
            changes.push(Changed { operation: Some("purged"), ..purge });
        }
        let own = changes.iter_mut().filter(|it| *it.name == **queue && it.kind != "exchange");
        own.for_each(|change| change.messages = Some(*count));
    }
    changes
}

fn of_definitions(author: &Author, added: &[Definition], removed: &[Definition]) -> Vec<Changed> {
    if author.protocol != HTTP && added.iter().chain(removed).all(is_of_link) {
        return Vec::new();
    }
    let is_binding = |definition: &&Definition| matches!(definition, Definition::Binding { .. });
    let are_all_bindings = removed.iter().all(|definition| is_binding(&definition));
    let deleted = removed
        .iter()
        .filter(|definition| !added.iter().any(|new| is_same(new, definition)))
        .filter(|definition| are_all_bindings || !is_binding(definition))
        .map(|old| changed(Action::Deleted, old).with_values(Some(old), None));
    let new = added.iter().flat_map(|definition| {
        let old = removed.iter().find(|old| is_same(old, definition));
        let action = if old.is_some() { Action::Changed } else { Action::Created };
        let own = (old != Some(definition))
            .then(|| changed(action, definition).with_values(old, Some(definition)));
        own.into_iter().chain(changed_policies(old, definition))
    });
    deleted.chain(new).collect()
}

/// Whether it is one of the exchanges of another broker's federation link, or their binding. A link
/// replaces these at each reconnect. Its queue is an ordinary definition.
fn is_of_link(definition: &Definition) -> bool {
    let is_link_exchange =
        |name: &str| is_link_name(name) && [" A", " B"].iter().any(|letter| name.ends_with(letter));
    match definition {
        Definition::Exchange { def, .. } => def.internal && is_link_exchange(&def.name),
        Definition::Binding { def, .. } => match &def.destination {
            Destination::Exchange(name) => is_link_exchange(name) && !is_link_exchange(&def.source),
            // A link's exchange is named after its queue. Binding another queue to it is a tap.
            Destination::Queue(name) => {
                let of_mesh = || def.source.starts_with(&format!("{MESH_PREFIX}queue {name} -> "));
                is_link_exchange(&def.source)
                    && (def.source[..def.source.len() - 2] == **name || of_mesh())
            }
        },
        _ => false,
    }
}

/// The changes of the access policies in a definition.
fn changed_policies(old: Option<&Definition>, new: &Definition) -> Vec<Changed> {
    let Some((kind, after)) = policies_of(new) else { return Vec::new() };
    let before = old.and_then(policies_of).unwrap_or_default().1;
    let change = |consumer: &Option<&str>| {
        let policy = after.get(consumer).copied();
        let action = match (before.get(consumer).copied(), policy) {
            (before, after) if before == after => return None,
            (None, _) => Action::Created,
            (_, None) => Action::Deleted,
            _ => Action::Changed,
        };
        let own = changed(action, new);
        let name = consumer.map(|consumer| format!("{}/consumer/{consumer}", own.name).into());
        let name = name.unwrap_or(own.name);
        Some(Changed { kind, name, policy: policy.map(Into::into), ..own })
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(change).collect()
}

/// Access policies by the Kinesis consumer that they belong to; `None` for the definition's own.
type Policies<'d> = BTreeMap<Option<&'d str>, &'d str>;

/// The kind of a definition's access policies, and those that it has.
fn policies_of(definition: &Definition) -> Option<(&'static str, Policies<'_>)> {
    fn table(value: &Stored) -> Option<&Table> {
        if let Stored::Map(table) = value { Some(table) } else { None }
    }
    let (kind, own, field, consumers) = match definition {
        Definition::Queue { attributes, .. } => {
            (QUEUE_POLICY, attributes.as_deref(), "Policy", None)
        }
        Definition::Setting { key, value } if key.kind == SettingKind::Topic => {
            (TOPIC_POLICY, value.get("attributes").and_then(table), "Policy", None)
        }
        Definition::Setting { key, value } if key.kind == SettingKind::DataStream => {
            (STREAM_POLICY, Some(&**value), "policy", value.get("consumers").and_then(table))
        }
        _ => return None,
    };
    let consumers = consumers.into_iter().flat_map(|all| &all.0);
    let all = consumers.map(|(name, one)| (Some(name.as_str()), table(one))).chain([(None, own)]);
    let policies = all.filter_map(|(name, table)| Some((name, table?.get(field)?.as_str()?)));
    Some((kind, policies.filter(|(_, policy)| !policy.is_empty()).collect()))
}

/// Whether two definitions of one change are of the same setting or queue.
fn is_same(one: &Definition, other: &Definition) -> bool {
    match (one, other) {
        (Definition::Setting { key: one, .. }, Definition::Setting { key: other, .. }) => {
            one == other
        }
        (Definition::Queue { def: one, .. }, Definition::Queue { def: other, .. }) => {
            one.name == other.name
        }
        _ => false,
    }
}

fn changed(action: Action, definition: &Definition) -> Changed {
    let changed = |kind, vhost: &str, name: &str| Changed::new(action, kind, vhost, name);
    match definition {
        Definition::Vhost(name) => changed("vhost", name, name),
        Definition::Exchange { vhost, def } => changed("exchange", vhost, &def.name),
        Definition::Queue { vhost, def, .. } if def.is_stream() => {
            changed("stream", vhost, &def.name)
        }
        Definition::Queue { vhost, def, .. } => changed("queue", vhost, &def.name),
        Definition::Binding { vhost, def } => {
            let (Destination::Queue(to) | Destination::Exchange(to)) = &def.destination;
            changed("binding", vhost, &format!("{} -> {to} ({})", def.source, def.routing_key))
        }
        Definition::Setting { key, .. } => {
            let kind = match key.kind {
                SettingKind::User => "user",
                SettingKind::Permission => "permission",
                SettingKind::TopicPermission => "topic_permission",
                SettingKind::UserLimit => "user_limits",
                SettingKind::VhostLimit => "vhost_limits",
                SettingKind::Policy => "policy",
                SettingKind::OperatorPolicy => "operator_policy",
                SettingKind::VhostProperties => "vhost_properties",
                SettingKind::KeyRing => "key_ring",
                SettingKind::AccessKey => "access_key",
                SettingKind::Topic => "topic",
                SettingKind::Subscription => "subscription",
                SettingKind::IdentityPolicy => "identity_policy",
                SettingKind::Role => "role",
                SettingKind::Behaviour => "behaviour",
                SettingKind::PlatformApplication => "platform_application",
                SettingKind::PlatformEndpoint => "platform_endpoint",
                SettingKind::Sms => "sms_setting",
                SettingKind::ShardMap => "data_stream_shards",
                SettingKind::DataStream => "data_stream",
                SettingKind::KinesisAccount => "kinesis_setting",
                SettingKind::DeliveryStream => "delivery_stream",
                SettingKind::TableSchema => "table_schema",
                SettingKind::Progress => "progress",
                SettingKind::Parameter
                | SettingKind::GlobalParameter
                | SettingKind::ComponentParameter => "parameter",
            };
            match key.component_and_name() {
                Some((query::COMPONENT, name)) => changed("query", &key.vhost, name),
                Some((component, name)) => {
                    changed(kind, &key.vhost, &format!("{component}: {name}"))
                }
                // A phone number must not be logged whole.
                None if key.kind == SettingKind::Sms && key.name.starts_with('+') => {
                    let end =
                        key.name.get(key.name.len().saturating_sub(2).max(7)..).unwrap_or_default();
                    changed("sms_opt_out", &key.vhost, &format!("+***{end}"))
                }
                None => changed(kind, &key.vhost, &key.name),
            }
        }
    }
}

impl Changed {
    pub(crate) fn new(action: Action, kind: &'static str, vhost: &str, name: &str) -> Changed {
        let (vhost, name, values) = (vhost.into(), name.into(), Vec::new());
        Changed { action, kind, vhost, name, policy: None, operation: None, messages: None, values }
    }

    fn with_values(self, old: Option<&Definition>, new: Option<&Definition>) -> Changed {
        Changed { operation: values::pausing(old, new), values: values::between(old, new), ..self }
    }

    /// The user whom this has deleted, if it has.
    pub(super) fn deleted_user(&self) -> Option<&str> {
        (self.action == Action::Deleted && self.kind == "user").then_some(&*self.name)
    }

    pub(super) fn created_user(&self) -> Option<&str> {
        (self.action == Action::Created && self.kind == "user").then_some(&*self.name)
    }

    pub(super) fn is_of_messages(&self) -> bool {
        self.kind == MESSAGES
    }

    pub(super) fn is_access_policy(&self) -> bool {
        matches!(
            self.kind,
            QUEUE_POLICY | TOPIC_POLICY | STREAM_POLICY | "identity_policy" | "role"
        )
    }

    pub(super) fn log(&mut self, author: &Author) {
        let policy = self.policy.take();
        let Author { user, address, protocol, .. } = author;
        let (action, kind) = (self.action.name(), self.kind);
        let vhost = (!self.vhost.is_empty()).then_some(&*self.vhost);
        tracing::info!(
            target: LOG_TARGET,
            %user, %address, protocol, action, kind, vhost, name = &*self.name,
            operation = self.operation, messages = self.messages,
            policy = policy.as_deref(), "definition changed"
        );
    }

    pub(super) fn show(&self) -> AuditChange {
        let (vhost, name) = (self.vhost.to_string(), self.name.to_string());
        let Changed { action, messages, .. } = *self;
        let (kind, operation) = (self.kind.to_owned(), self.operation.map(str::to_owned));
        AuditChange { action, kind, vhost, name, operation, messages, values: self.values.clone() }
    }
}
