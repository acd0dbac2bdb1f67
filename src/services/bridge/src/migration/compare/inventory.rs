//! The definitions of a virtual host, in a form that is the same for both brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use isthmus_model::binding::MARK;
use isthmus_model::federation::purpose;
use isthmus_model::internal::{Internal, is_link_name};
use isthmus_model::{BindingDef, Destination, Lifetime, QueueDef, Table, Value, json as convert};
use serde_json::Value as Json;

/// Brokers create the objects with this prefix themselves.
const RESERVED_PREFIX: &str = "amq.";

/// The exchanges of rollbacks, and the taps of rehearsals.
const OWN_PREFIXES: [&str; 2] = ["isthmus.rollback.", "isthmus.rehearsal."];

/// Amazon MQ's own users and policies, which plans leave out.
const AMAZON_PREFIXES: [&str; 3] =
    ["monitoring-AWS-OWNED", "AWS-DEFAULT-POLICY", "default_operator_policy_AWS_managed"];

/// A queue without consumers that expires sooner counts as temporary.
const TEMPORARY_BELOW_MS: i64 = 60_000;

/// The same for a delay queue. Some frameworks declare one for each delay.
const TEMPORARY_DELAY_BELOW_MS: i64 = 3_600_000;

/// How RabbitMQ's management API shows a void value.
const VOID: &str = "undefined";

/// Identifies a binding, regardless of the order and the integer types of its arguments.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::migration) struct BindingId {
    pub(super) source: Arc<str>,
    pub(super) destination: Destination,
    key: Arc<str>,
    arguments: String,
}

impl BindingId {
    pub(in crate::migration) fn of(binding: &BindingDef) -> BindingId {
        let mut arguments = convert::object(&binding.arguments);
        let values = arguments.as_object_mut().into_iter().flat_map(|all| all.values_mut());
        values.filter(|value| value.is_null()).for_each(|value| *value = VOID.into());
        arguments.sort_all_objects();
        BindingId {
            source: Arc::clone(&binding.source),
            destination: binding.destination.clone(),
            key: Arc::clone(&binding.routing_key),
            arguments: arguments.to_string(),
        }
    }
}

/// Whether a binding from RabbitMQ's management API has its exact arguments. The API blurs other types.
pub(in crate::migration) fn has_exact_arguments(binding: &BindingDef) -> bool {
    let is_exact = |it: Json| it.is_boolean() || it.is_i64() || it.is_string() && it != VOID;
    binding.arguments.0.iter().all(|(_, value)| is_exact(convert::json(value)))
}

/// Identifies an object. Each sorts after those that it depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Id {
    Exchange(Arc<str>),
    Queue(Arc<str>),
    Binding(BindingId),
    User(Arc<str>),
    Permission(Arc<str>),
    /// By user and exchange.
    TopicPermission(Arc<str>, Arc<str>),
    Policy(Arc<str>),
    OperatorPolicy(Arc<str>),
}

impl From<&Destination> for Id {
    fn from(destination: &Destination) -> Id {
        match destination {
            Destination::Queue(name) => Id::Queue(Arc::clone(name)),
            Destination::Exchange(name) => Id::Exchange(Arc::clone(name)),
        }
    }
}

impl Id {
    /// The objects without which it cannot exist.
    pub(super) fn parents(&self) -> Vec<Id> {
        match self {
            Id::Binding(it) => vec![Id::Exchange(Arc::clone(&it.source)), (&it.destination).into()],
            Id::Permission(user) | Id::TopicPermission(user, _) => vec![Id::User(Arc::clone(user))],
            _ => Vec::new(),
        }
    }

    /// The user that it belongs to.
    pub(super) fn user(&self) -> Option<&str> {
        match self {
            Id::User(user) | Id::Permission(user) | Id::TopicPermission(user, _) => Some(user),
            _ => None,
        }
    }

    /// Whether it is an exchange, a queue or a binding, which clients can declare.
    pub(super) fn is_declarable(&self) -> bool {
        matches!(self, Id::Exchange(_) | Id::Queue(_) | Id::Binding(_))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Id::Exchange(name) => write!(f, "exchange '{name}'"),
            Id::Queue(name) => write!(f, "queue '{name}'"),
            Id::Binding(BindingId { source, destination, key, arguments }) => {
                write!(f, "binding from '{source}' to {} with key '{key}'", Id::from(destination))?;
                if arguments == "{}" { Ok(()) } else { write!(f, " and arguments {arguments}") }
            }
            Id::User(name) => write!(f, "user '{name}'"),
            Id::Permission(user) => write!(f, "permission of '{user}'"),
            Id::TopicPermission(user, exchange) => {
                write!(f, "topic permission of '{user}' for '{exchange}'")
            }
            Id::Policy(name) => write!(f, "policy '{name}'"),
            Id::OperatorPolicy(name) => write!(f, "operator policy '{name}'"),
        }
    }
}

#[derive(Clone)]
pub(super) struct Exchange {
    /// As it is declared, which may be the type of a plugin.
    pub(super) kind: String,
    pub(super) is_durable: bool,
    pub(super) is_auto_delete: bool,
    pub(super) is_internal: bool,
    pub(super) arguments: Table,
}

#[derive(Clone)]
pub(super) enum Object {
    Exchange(Exchange),
    Queue {
        is_durable: bool,
        arguments: Table,
    },
    Binding(BindingDef),
    /// The fields of a user, permission or policy, as the management API names them.
    Setting(Table),
}

/// What applications and operators have defined, without temporary and internal objects.
#[derive(Default)]
pub(super) struct Inventory(pub(super) BTreeMap<Id, Object>);

fn is_internal(name: &str, arguments: &Table) -> bool {
    name.is_empty()
        || name.starts_with(RESERVED_PREFIX)
        || OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || is_link_name(name)
        || purpose(arguments).is_some()
}

/// The time after which an unused queue is deleted.
pub(super) fn expires_ms(arguments: &Table) -> Option<i64> {
    arguments.get("x-expires").and_then(Value::as_i64)
}

fn expires_soon(arguments: &Table) -> bool {
    let is_delay =
        ["x-message-ttl", "x-dead-letter-exchange"].iter().all(|it| arguments.get(it).is_some());
    let limit = if is_delay { TEMPORARY_DELAY_BELOW_MS } else { TEMPORARY_BELOW_MS };
    expires_ms(arguments).is_some_and(|ms| ms < limit)
}

impl Inventory {
    /// Removes the queues that expire soon and are not `consumed`, and what only serves them.
    pub(super) fn remove_expiring_queues(&mut self, consumed: &BTreeSet<Id>) {
        let is_temporary = |(id, object): &(&Id, &Object)| {
            matches!(object, Object::Queue { arguments, .. } if expires_soon(arguments))
                && !consumed.contains(*id)
        };
        let gone: BTreeSet<Id> =
            self.0.iter().filter(is_temporary).map(|it| it.0.clone()).collect();
        self.0
            .retain(|id, _| !gone.contains(id) && !id.parents().iter().any(|it| gone.contains(it)));
        self.remove_unbound_auto_delete_exchanges();
    }

    pub(super) fn add_exchange(&mut self, name: &str, exchange: Exchange) {
        if !is_internal(name, &exchange.arguments) {
            self.0.insert(Id::Exchange(name.into()), Object::Exchange(exchange));
        }
    }

    pub(super) fn add_queue(&mut self, def: &QueueDef) {
        let is_temporary = matches!(def.lifetime, Lifetime::Exclusive(_)) || def.auto_delete;
        if !is_temporary && !is_internal(&def.name, &def.arguments) && Internal::of(def).is_none() {
            let (is_durable, arguments) =
                (def.lifetime == Lifetime::Durable, def.arguments.clone());
            self.0
                .insert(Id::Queue(Arc::clone(&def.name)), Object::Queue { is_durable, arguments });
        }
    }

    /// Call it after adding the exchanges and queues. A marked binding belongs to SNS.
    pub(super) fn add_binding(&mut self, binding: &BindingDef) {
        let id = Id::Binding(BindingId::of(binding));
        let is_known = |end: &Id| {
            self.0.contains_key(end)
                || matches!(end, Id::Exchange(name) if name.starts_with(RESERVED_PREFIX))
        };
        if id.parents().iter().all(is_known) && binding.arguments.get(MARK).is_none() {
            self.0.insert(id, Object::Binding(binding.clone()));
        }
    }

    /// Call it after adding the bindings. A copy of such an exchange would never be deleted.
    pub(super) fn remove_unbound_auto_delete_exchanges(&mut self) {
        let bindings = self.0.keys().filter(|id| matches!(id, Id::Binding(_)));
        let bound: BTreeSet<Id> = bindings.flat_map(Id::parents).collect();
        self.0.retain(|id, object| {
            !matches!(object, Object::Exchange(it) if it.is_auto_delete) || bound.contains(id)
        });
    }

    /// Whether a restart of its broker removes it.
    pub(super) fn is_transient(&self, id: &Id) -> bool {
        match self.0.get(id) {
            Some(
                Object::Exchange(Exchange { is_durable, .. }) | Object::Queue { is_durable, .. },
            ) => !is_durable,
            Some(Object::Binding(_)) => id.parents().iter().any(|end| self.is_transient(end)),
            _ => false,
        }
    }

    pub(super) fn add_setting(&mut self, id: Id, fields: Table) {
        let name: &str = match &id {
            Id::Policy(name) | Id::OperatorPolicy(name) => name,
            id => id.user().unwrap_or_default(),
        };
        if !AMAZON_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            self.0.insert(id, Object::Setting(fields));
        }
    }
}
