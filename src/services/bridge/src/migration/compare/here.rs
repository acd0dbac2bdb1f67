//! Reads and creates this broker's definitions.

use std::sync::Arc;

use isthmus_broker::{Client, Settings, Topology};
use isthmus_contract::declare;
use isthmus_model::{
    CommandError, ExchangeDef, Lifetime, SettingKind, Table, TopologyChange, Value,
};

use super::inventory::{Exchange, Id, Inventory, Object};
use crate::definition::declares_stream;
use crate::local::change;

/// The exchanges, queues and bindings of `vhost`, which need not exist.
pub(super) fn inventory(topology: &Topology, vhost: &str) -> Inventory {
    let mut all = Inventory::default();
    for def in topology.exchanges(vhost).unwrap_or_default() {
        let exchange = Exchange {
            kind: if def.delayed { "x-delayed-message" } else { def.kind.name() }.to_owned(),
            is_durable: def.durable,
            is_auto_delete: def.auto_delete,
            is_internal: def.internal,
            arguments: def.arguments.clone(),
        };
        all.add_exchange(&def.name, exchange);
    }
    topology.queues(vhost).unwrap_or_default().iter().for_each(|it| all.add_queue(&it.def));
    topology.bindings(vhost).into_iter().flatten().for_each(|it| all.add_binding(it));
    all.remove_unbound_auto_delete_exchanges();
    all
}

/// Keeps what ActiveMQ has too: the names of queues.
pub(super) fn keep_jms_queues(all: &mut Inventory) {
    all.0.retain(|_, object| match object {
        Object::Queue { arguments, .. } => !declares_stream(&std::mem::take(arguments)),
        _ => false,
    });
}

/// Adds all users, and the permissions and policies of `vhost`.
pub(super) fn add_settings(all: &mut Inventory, settings: &Settings, vhost: &str) {
    for (key, user) in settings.of_kind(SettingKind::User) {
        let compared = ["tags", "password_hash", "hashing_algorithm"];
        let fields = user.0.iter().filter(|(name, _)| compared.contains(&name.as_str())).cloned();
        all.add_setting(Id::User(Arc::clone(&key.name)), Table(fields.collect()));
    }
    let of = |kind| settings.of_kind(kind).filter(move |(key, _)| *key.vhost == *vhost);
    let mut add = |kind, id: fn(Arc<str>) -> Id| {
        for (key, fields) in of(kind) {
            all.add_setting(id(Arc::clone(&key.name)), Table::clone(fields));
        }
    };
    add(SettingKind::Permission, Id::Permission);
    add(SettingKind::Policy, Id::Policy);
    add(SettingKind::OperatorPolicy, Id::OperatorPolicy);
    for (key, by_exchange) in of(SettingKind::TopicPermission) {
        for (exchange, patterns) in &by_exchange.0 {
            if let Value::Map(patterns) = patterns {
                let id = Id::TopicPermission(Arc::clone(&key.name), exchange.as_str().into());
                all.add_setting(id, patterns.clone());
            }
        }
    }
}

/// Creates an exchange, queue or binding. `is_jms` gives a queue the defaults of JMS.
pub(super) async fn create(
    client: &Client,
    vhost: &str,
    (id, object): (&Id, &Object),
    is_jms: bool,
) -> Result<(), CommandError> {
    let request = match (id, object.clone()) {
        (Id::Exchange(name), Object::Exchange(exchange)) => {
            let (kind, delayed) = declare::exchange_kind(&exchange.kind, &exchange.arguments)?;
            TopologyChange::DeclareExchange(ExchangeDef {
                name: Arc::clone(name),
                kind,
                delayed,
                durable: exchange.is_durable,
                auto_delete: exchange.is_auto_delete,
                internal: exchange.is_internal,
                arguments: exchange.arguments,
            })
        }
        (Id::Queue(name), Object::Queue { is_durable, arguments }) => {
            let lifetime = if is_durable { Lifetime::Durable } else { Lifetime::Volatile };
            let def = declare::queue(Arc::clone(name), lifetime, false, arguments, vhost)?;
            match is_jms {
                true => TopologyChange::DeclareQueueFor { def, uses: Vec::new() },
                false => TopologyChange::DeclareQueue(def),
            }
        }
        (_, Object::Binding(binding)) => TopologyChange::Bind(binding),
        _ => return Err(CommandError::Invalid(format!("{id} is never copied"))),
    };
    change(client, request).await
}
