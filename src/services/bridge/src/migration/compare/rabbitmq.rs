//! Reads RabbitMQ's definitions from its management API, and creates them over AMQP.

use isthmus_amqp091::client::method::Argument::{Bits, Fields, Name};
use isthmus_amqp091::client::method::{self, TICKET};
use isthmus_model::binding::FILTER_ARGUMENTS;
use isthmus_model::{BindingDef, Destination, Lifetime, QueueDef, Table, Value, json as convert};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;

use super::inventory::{Exchange, Id, Inventory, Object};
use crate::amqp091::calls::Calls;
use crate::amqp091::connection::Connection;
use crate::end::Failure;
use crate::migration::survey::Management;
use crate::migration::survey::rabbitmq::list;

/// Bits of `exchange.declare`. `queue.declare` shares the first.
const DURABLE: u8 = 2;
const AUTO_DELETE: u8 = 4;
const INTERNAL: u8 = 8;

const QUEUE_COLUMNS: &str = "name,type,durable,exclusive,auto_delete,arguments,messages,consumers,\
                             effective_policy_definition,message_bytes,message_stats.deliver_get";

const EXCHANGE_COLUMNS: &str = "name,type,durable,auto_delete,internal,arguments,messages_delayed";

/// A virtual host as the management API lists it.
pub(in crate::migration) struct Listed {
    pub(in crate::migration) exchanges: Vec<Json>,
    pub(in crate::migration) queues: Vec<Json>,
    pub(super) bindings: Vec<Json>,
}

pub(super) fn text<'j>(object: &'j Json, key: &str) -> &'j str {
    object[key].as_str().unwrap_or_default()
}

fn table(object: &Json) -> Table {
    convert::table(object.as_object().cloned().unwrap_or_default())
}

/// A binding of the management API; `None` for those of the default exchange.
pub(in crate::migration) fn binding(listed: &Json) -> Option<BindingDef> {
    let name = text(listed, "destination").into();
    Some(BindingDef {
        source: Some(text(listed, "source")).filter(|source| !source.is_empty())?.into(),
        destination: match text(listed, "destination_type") {
            "queue" => Destination::Queue(name),
            _ => Destination::Exchange(name),
        },
        routing_key: text(listed, "routing_key").into(),
        arguments: table(&listed["arguments"]),
    })
}

/// Statistics take most of the time of a long list.
pub(super) async fn read(
    api: &Management<'_>,
    vhost: &str,
    with_statistics: bool,
) -> Result<Listed, String> {
    let vhost = utf8_percent_encode(vhost, NON_ALPHANUMERIC).to_string();
    let lean = if with_statistics { "" } else { "&disable_stats=true" };
    let paths = [
        format!("exchanges/{vhost}?columns={EXCHANGE_COLUMNS}{lean}"),
        format!("queues/{vhost}?columns={QUEUE_COLUMNS}{lean}"),
        format!("bindings/{vhost}"),
    ];
    let (exchanges, queues, bindings) =
        tokio::try_join!(list(api, &paths[0]), list(api, &paths[1]), list(api, &paths[2]))?;
    Ok(Listed { exchanges, queues, bindings })
}

pub(super) fn inventory(listed: &Listed) -> Inventory {
    let mut all = Inventory::default();
    for each in &listed.exchanges {
        let exchange = Exchange {
            kind: text(each, "type").to_owned(),
            is_durable: each["durable"] == true,
            is_auto_delete: each["auto_delete"] == true,
            is_internal: each["internal"] == true,
            arguments: table(&each["arguments"]),
        };
        all.add_exchange(text(each, "name"), exchange);
    }
    for each in
        listed.queues.iter().filter(|it| it["auto_delete"] != true && it["exclusive"] != true)
    {
        let (kind, mut arguments) = (text(each, "type"), table(&each["arguments"]));
        // A queue with its virtual host's default type may lack the argument.
        if matches!(kind, "quorum" | "stream") && arguments.get("x-queue-type").is_none() {
            arguments.0.push(("x-queue-type".to_owned(), Value::String(kind.to_owned())));
        }
        let lifetime = if each["durable"] == true { Lifetime::Durable } else { Lifetime::Volatile };
        all.add_queue(&QueueDef { lifetime, ..durable_queue(text(each, "name"), arguments) });
    }
    listed.bindings.iter().filter_map(binding).for_each(|it| all.add_binding(&it));
    all.remove_unbound_auto_delete_exchanges();
    all
}

/// The queues with `x-expires` that have consumers.
pub(super) fn consumed_expiring_queues(listed: &Listed) -> impl Iterator<Item = Id> {
    let expiring = listed.queues.iter().filter(|it| it["arguments"]["x-expires"].is_number());
    let consumed = expiring.filter(|it| it["consumers"].as_u64() > Some(0));
    consumed.map(|it| Id::Queue(text(it, "name").into()))
}

/// A queue of an old broker, whose arguments are not interpreted.
pub(super) fn durable_queue(name: &str, arguments: Table) -> QueueDef {
    let (lifetime, options) = (Lifetime::Durable, Default::default());
    QueueDef { name: name.into(), lifetime, auto_delete: false, options, arguments }
}

/// Adds all users, and the permissions and policies of `vhost`. Only an administrator can read them.
pub(super) async fn add_settings(
    all: &mut Inventory,
    api: &Management<'_>,
    vhost: &str,
) -> Result<(), String> {
    let vhost = utf8_percent_encode(vhost, NON_ALPHANUMERIC).to_string();
    let get = async |path: String| list(api, &path).await;
    let (users, permissions, topics, policies, operator_policies) = tokio::try_join!(
        get("users?columns=name,tags,password_hash,hashing_algorithm".to_owned()),
        get(format!("vhosts/{vhost}/permissions")),
        get(format!("vhosts/{vhost}/topic-permissions")),
        get(format!("policies/{vhost}")),
        get(format!("operator-policies/{vhost}")),
    )?;
    let mut add = |listed: &[Json], id: &dyn Fn(&Json) -> Id| {
        listed.iter().for_each(|each| all.add_setting(id(each), table(each)));
    };
    add(&users, &|it| Id::User(text(it, "name").into()));
    add(&permissions, &|it| Id::Permission(text(it, "user").into()));
    add(&topics, &|it| Id::TopicPermission(text(it, "user").into(), text(it, "exchange").into()));
    add(&policies, &|it| Id::Policy(text(it, "name").into()));
    add(&operator_policies, &|it| Id::OperatorPolicy(text(it, "name").into()));
    Ok(())
}

/// Creates an exchange, queue or binding. A refusal closes the channel.
pub(super) async fn create(
    connection: &mut Connection,
    (id, object): (&Id, &Object),
) -> Result<(), Failure> {
    let bit = |bit: u8, is_set: bool| if is_set { bit } else { 0 };
    let (method, arguments) = match (id, object) {
        (Id::Exchange(name), Object::Exchange(it @ Exchange { kind, arguments, .. })) => {
            let bits = Bits(
                bit(DURABLE, it.is_durable)
                    | bit(AUTO_DELETE, it.is_auto_delete)
                    | bit(INTERNAL, it.is_internal),
            );
            (
                method::EXCHANGE_DECLARE,
                vec![TICKET, Name(name), Name(kind), bits, Fields(arguments)],
            )
        }
        (Id::Queue(name), Object::Queue { is_durable, arguments }) => {
            let bits = Bits(bit(DURABLE, *is_durable));
            (method::DECLARE, vec![TICKET, Name(name), bits, Fields(arguments)])
        }
        (_, Object::Binding(BindingDef { source, destination, routing_key, arguments })) => {
            if FILTER_ARGUMENTS.iter().any(|name| arguments.get(name).is_some()) {
                return Err(Failure::refused("RabbitMQ would ignore its filter"));
            }
            let (method, name) = match destination {
                Destination::Queue(name) => (method::BIND, name),
                Destination::Exchange(name) => (method::EXCHANGE_BIND, name),
            };
            let key = Name(routing_key);
            (method, vec![TICKET, Name(name), Name(source), key, Bits(0), Fields(arguments)])
        }
        _ => return Err(Failure::refused(format!("{id} is never copied"))),
    };
    // A longer one would be cut off.
    if arguments.iter().any(|it| matches!(it, Name(name) if name.len() > usize::from(u8::MAX))) {
        return Err(Failure::refused("a name or key is longer than 255 bytes"));
    }
    connection.run(method, &arguments).await
}

/// Removes a binding.
pub(super) async fn unbind(connection: &mut Connection, def: &BindingDef) -> Result<(), Failure> {
    let (source, key, arguments) =
        (Name(&def.source), Name(&def.routing_key), Fields(&def.arguments));
    match &def.destination {
        Destination::Queue(name) => {
            connection.run(method::UNBIND, &[TICKET, Name(name), source, key, arguments]).await
        }
        Destination::Exchange(name) => {
            let unbind = [TICKET, Name(name), source, key, Bits(0), arguments];
            connection.run(method::EXCHANGE_UNBIND, &unbind).await
        }
    }
}
