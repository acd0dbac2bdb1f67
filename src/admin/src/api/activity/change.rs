//! Changes of definitions, as operators see them.

use isthmus_broker::{Author, Definition};
use isthmus_model::{Destination, SettingKind};
use serde_json::{Value, json};

/// What has happened to a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Created,
    Changed,
    Deleted,
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Action::Created => "created",
            Action::Changed => "changed",
            Action::Deleted => "deleted",
        }
    }
}

/// A changed definition. It has names and nothing else: users have password hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Changed {
    pub(super) action: Action,
    kind: &'static str,
    /// Empty for what belongs to none.
    vhost: Box<str>,
    name: Box<str>,
}

/// What is different between `removed` and `added`. Bindings that went with what they led to are not
/// named.
pub(super) fn compare(added: &[Definition], removed: &[Definition]) -> Vec<Changed> {
    let is_binding = |definition: &&Definition| matches!(definition, Definition::Binding { .. });
    let are_all_bindings = removed.iter().all(|definition| is_binding(&definition));
    let deleted = removed
        .iter()
        .filter(|definition| !added.iter().any(|new| is_same(new, definition)))
        .filter(|definition| are_all_bindings || !is_binding(definition))
        .map(|definition| changed(Action::Deleted, definition));
    let new = added.iter().filter_map(|definition| {
        match removed.iter().find(|old| is_same(old, definition)) {
            None => Some(changed(Action::Created, definition)),
            Some(old) if old == definition => None,
            Some(_) => Some(changed(Action::Changed, definition)),
        }
    });
    deleted.chain(new).collect()
}

/// Whether two definitions are of the same setting.
fn is_same(one: &Definition, other: &Definition) -> bool {
    match (one, other) {
        (Definition::Setting { key: one, .. }, Definition::Setting { key: other, .. }) => {
            one == other
        }
        _ => false,
    }
}

fn changed(action: Action, definition: &Definition) -> Changed {
    let changed = |kind, vhost: &str, name: &str| {
        let (vhost, name) = (vhost.into(), name.into());
        Changed { action, kind, vhost, name }
    };
    match definition {
        Definition::Vhost(name) => changed("vhost", name, name),
        Definition::Exchange { vhost, def } => changed("exchange", vhost, &def.name),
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
                SettingKind::Parameter
                | SettingKind::GlobalParameter
                | SettingKind::ComponentParameter => "parameter",
            };
            match key.component_and_name() {
                Some((component, name)) => {
                    changed(kind, &key.vhost, &format!("{component}: {name}"))
                }
                None => changed(kind, &key.vhost, &key.name),
            }
        }
    }
}

impl Changed {
    /// The user whom this has deleted, if it has.
    pub(super) fn deleted_user(&self) -> Option<&str> {
        (self.action == Action::Deleted && self.kind == "user").then_some(&*self.name)
    }

    pub(super) fn log(&self, author: &Author) {
        let Author { user, address, protocol, .. } = author;
        let (action, kind) = (self.action.name(), self.kind);
        let vhost = (!self.vhost.is_empty()).then_some(&*self.vhost);
        tracing::info!(
            %user, %address, protocol, action, kind, vhost, name = &*self.name,
            "definition changed"
        );
    }

    pub(super) fn show(&self) -> Value {
        json!({
            "action": self.action.name(),
            "kind": self.kind,
            "vhost": &*self.vhost,
            "name": &*self.name,
        })
    }
}
