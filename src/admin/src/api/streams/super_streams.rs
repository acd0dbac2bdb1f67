//! Super streams: a direct exchange, and a stream bound to it for each partition.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use isthmus_broker::{Client, Topology};
use isthmus_contract::{Command, declare};
use isthmus_definitions::objects::lenient::object;
use isthmus_model::stream::{PARTITION_ORDER, SUPER_STREAM};
use isthmus_model::{
    Action, BindingDef, CommandError, Destination, ExchangeDef, ExchangeKind, Lifetime, QueueDef,
    Reply, Table, TopologyChange, Use, Value as ModelValue, json as convert,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::pages::{Part, Row};
use crate::api::view::apart;
use crate::api::{ApiError, ApiState, request};
use crate::pace;

const PARTITIONS_MAX: usize = 1_000;

/// The longest name of a stream, as in AMQP.
const NAME_BYTES_MAX: usize = 255;

/// Changes that share a turn of the core.
const SLICE: usize = 100;

fn is_super_stream(exchange: &ExchangeDef) -> bool {
    exchange.arguments.get(SUPER_STREAM) == Some(&ModelValue::Bool(true))
}

fn exists(topology: &Topology, vhost: &str, name: &str) -> bool {
    topology.exchange(vhost, name).is_ok_and(|exchange| is_super_stream(exchange))
}

/// The super stream that a stream is a partition of.
pub(super) fn of_partition(topology: &Topology, vhost: &str, stream: &Arc<str>) -> Option<String> {
    let bindings = topology.bindings_to(vhost, &Destination::Queue(Arc::clone(stream))).ok()?;
    let mut ordered = pace::each(bindings).filter(|b| b.arguments.get(PARTITION_ORDER).is_some());
    ordered.find(|b| exists(topology, vhost, &b.source)).map(|b| b.source.to_string())
}

struct SuperStream<'t> {
    topology: &'t Topology,
    vhost: &'t str,
    name: &'t str,
}

impl SuperStream<'_> {
    /// Its streams and their binding keys, in order. Streams that were bound without a partition
    /// order only get copies, and do not belong to it.
    fn partitions(&self) -> Vec<(i64, &Arc<str>, &str)> {
        let bindings = self.topology.bindings_from(self.vhost, self.name).into_iter().flatten();
        let partitions = pace::each(bindings).filter_map(|binding| {
            let Destination::Queue(name) = &binding.destination else { return None };
            let order = binding.arguments.get(PARTITION_ORDER)?.as_i64()?;
            let is_stream = self.topology.queue(self.vhost, name).ok()?.def.is_stream();
            is_stream.then_some((order, name, &*binding.routing_key))
        });
        let mut partitions: Vec<_> = partitions.collect();
        partitions.sort_unstable();
        partitions
    }
}

impl Row for SuperStream<'_> {
    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name)
    }

    fn show(&self) -> Value {
        let partitions = self.partitions().into_iter();
        let partitions: Value = partitions
            .map(|(_, name, key)| json!({ "name": &**name, "binding_key": key }))
            .collect();
        json!({ "name": self.name, "vhost": self.vhost, "partitions": partitions })
    }
}

pub(in crate::api) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<Response, ApiError> {
    let mut vhosts = caller.vhosts(&api, vhost).await?;
    let topology = api.view().await?.topology;
    apart(move || {
        vhosts.sort_unstable();
        let mut rows = Vec::new();
        for vhost in &vhosts {
            let exchanges = pace::each(topology.exchanges(vhost).unwrap_or_default());
            let found = exchanges.filter(|exchange| is_super_stream(exchange));
            rows.extend(found.map(|one| SuperStream {
                topology: &topology,
                vhost,
                name: &one.name,
            }));
        }
        part.of(&rows)
    })
    .await?
}

pub(in crate::api) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<Value>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let topology = api.view().await?.topology;
    if !exists(&topology, &vhost, &name) {
        return Err(super::missing("super stream", &vhost, &name));
    }
    apart(move || Json(SuperStream { topology: &topology, vhost: &vhost, name: &name }.show()))
        .await
}

/// RabbitMQ's body. Its own console sends numbers as text.
#[derive(Debug, Deserialize)]
pub(in crate::api) struct Declaration {
    partitions: Option<Value>,
    #[serde(rename = "binding-keys")]
    binding_keys: Option<Value>,
    #[serde(default, deserialize_with = "object")]
    arguments: Map<String, Value>,
}

fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

impl Declaration {
    fn keys(&self) -> Result<Vec<String>, String> {
        let keys: Vec<&str> = match (&self.partitions, &self.binding_keys) {
            (Some(count), None) => {
                let count = number(count).filter(|n| (1..=PARTITIONS_MAX as u64).contains(n));
                let count = count.ok_or(format!("partitions must be 1 to {PARTITIONS_MAX}"))?;
                return Ok((0..count).map(|number| number.to_string()).collect());
            }
            (None, Some(Value::String(keys))) => keys.split(',').map(str::trim).collect(),
            (None, Some(Value::Array(keys))) => {
                keys.iter().map(|key| key.as_str().unwrap_or_default()).collect()
            }
            (None, Some(_)) => Vec::new(),
            _ => return Err("specify either partitions or binding-keys".to_owned()),
        };
        let distinct: HashSet<&str> = keys.iter().copied().filter(|key| !key.is_empty()).collect();
        if distinct.len() < keys.len() || !(1..=PARTITIONS_MAX).contains(&keys.len()) {
            return Err(format!(
                "binding-keys must be 1 to {PARTITIONS_MAX} different keys, none of them empty"
            ));
        }
        Ok(keys.into_iter().map(str::to_owned).collect())
    }

    /// The arguments of each stream. RabbitMQ takes their names without `x-`.
    fn arguments(self) -> Table {
        let mut arguments = Map::new();
        for (name, value) in self.arguments {
            let name = format!("x-{}", name.strip_prefix("x-").unwrap_or(&name));
            let is_number = name.ends_with("-bytes") || name.ends_with("-size");
            let number = number(&value).filter(|_| is_number);
            arguments.insert(name, number.map_or(value, Value::from));
        }
        arguments.insert("x-queue-type".to_owned(), "stream".into());
        convert::table(arguments)
    }
}

pub(in crate::api) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<Declaration>,
) -> Result<StatusCode, ApiError> {
    let declaration = body.0?;
    let keys = declaration.keys().map_err(ApiError::Invalid)?;
    let client = caller.client(&api, &vhost).await?;
    let (topology, arguments) = (api.view().await?.topology, declaration.arguments());
    if topology.exchange(&vhost, &name).is_ok() {
        return Err(ApiError::Invalid(format!("a super stream or exchange '{name}' exists")));
    }
    let mut partitions = Vec::new();
    for key in keys {
        let stream = format!("{name}-{key}");
        if stream.len() > NAME_BYTES_MAX {
            let why = format!("the name '{stream}' is longer than {NAME_BYTES_MAX} bytes");
            return Err(ApiError::Invalid(why));
        }
        if topology.queue(&vhost, &stream).is_ok() {
            return Err(ApiError::Invalid(format!("there is already a queue named '{stream}'")));
        }
        let def =
            declare::queue(stream.into(), Lifetime::Durable, false, arguments.clone(), &vhost);
        partitions.push((def?, key));
    }
    // In its own task: a client that disconnects must not leave half of it.
    let creating = request::spawn(async move { create(&client, name.into(), partitions).await });
    creating.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}

/// Creates all of a super stream, or deletes what it has created.
async fn create(
    client: &Client,
    name: Arc<str>,
    partitions: Vec<(QueueDef, String)>,
) -> Result<(), CommandError> {
    let change = TopologyChange::DeclareExchange(ExchangeDef {
        name: Arc::clone(&name),
        kind: ExchangeKind::Direct,
        delayed: false,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table(vec![(SUPER_STREAM.to_owned(), ModelValue::Bool(true))]),
    });
    client.ask(|token| Command::Topology { token, change }).await?;
    let mut changes = Vec::new();
    for (order, (stream, key)) in (0..).zip(partitions) {
        let binding = BindingDef {
            source: Arc::clone(&name),
            destination: Destination::Queue(Arc::clone(&stream.name)),
            routing_key: key.into(),
            arguments: Table(vec![(PARTITION_ORDER.to_owned(), ModelValue::Int(order))]),
        };
        changes.extend([TopologyChange::DeclareQueue(stream), TopologyChange::Bind(binding)]);
    }
    let (mut created, mut failure) = (Vec::new(), None);
    for answer in change_all(client, changes).await? {
        match answer {
            Ok(Reply::Queue { name, is_new: true, .. }) => created.push(name),
            Ok(_) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let Some(failure) = failure else { return Ok(()) };
    remove(client, name, created).await?;
    Err(failure)
}

/// Deletes the streams first, so that the request can be repeated after a failure.
async fn remove(
    client: &Client,
    name: Arc<str>,
    streams: Vec<Arc<str>>,
) -> Result<(), CommandError> {
    let delete = |name| TopologyChange::DeleteQueue { name, if_unused: false, if_empty: false };
    for answer in change_all(client, streams.into_iter().map(delete).collect()).await? {
        answer?;
    }
    let change = TopologyChange::DeleteExchange { name, if_unused: false };
    client.ask(|token| Command::Topology { token, change }).await.map(drop)
}

async fn change_all(
    client: &Client,
    changes: Vec<TopologyChange>,
) -> Result<Vec<Result<Reply, CommandError>>, CommandError> {
    let mut answers = Vec::new();
    for slice in changes.chunks(SLICE).map(<[_]>::to_vec) {
        let command = |change| move |token| Command::Topology { token, change };
        let commands: Vec<_> = slice.into_iter().map(command).collect();
        answers.extend(client.ask_all(commands).await?);
    }
    Ok(answers)
}

pub(in crate::api) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    let (topology, name) = (api.view().await?.topology, Arc::<str>::from(name));
    let exchange = topology.exchange(&vhost, &name).ok().filter(|found| is_super_stream(found));
    let exchange =
        ExchangeDef::clone(exchange.ok_or_else(|| super::missing("super stream", &vhost, &name))?);
    let asked = Arc::clone(&name);
    let streams = apart(move || {
        let found = SuperStream { topology: &topology, vhost: &vhost, name: &asked };
        found.partitions().into_iter().map(|(_, name, _)| Arc::clone(name)).collect::<Vec<_>>()
    })
    .await?;
    // Nothing is deleted unless everything may be. Declaring needs the same permission as deleting.
    let uses = streams.iter().map(|stream| Use::Queue(Action::Configure, Arc::clone(stream)));
    for change in [TopologyChange::Check(uses.collect()), TopologyChange::DeclareExchange(exchange)]
    {
        client.ask(|token| Command::Topology { token, change }).await?;
    }
    let deleting = request::spawn(async move { remove(&client, name, streams).await });
    deleting.await.map_err(|_| ApiError::Unavailable)??;
    Ok(StatusCode::NO_CONTENT)
}
