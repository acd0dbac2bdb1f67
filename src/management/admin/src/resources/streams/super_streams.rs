//! Super streams: a direct exchange, and a stream bound to it for each partition.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Object;
use isthmus_api::streams::{CreateSuperStream, SuperStream, SuperStreamPartition};
use isthmus_broker::Topology;
use isthmus_contract::declare;
use isthmus_model::shards::{NewSuperStream, OPEN_SHARDS_MAX as PARTITIONS_MAX};
use isthmus_model::stream::{PARTITION_ORDER, Partition, StreamOp};
use isthmus_model::{CommandError, Destination, Lifetime, Table, json as convert};
use serde_json::Value;

use crate::api::body::Body;
use crate::api::caller::Caller;
use crate::api::pages::{Part, Row};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{ApiError, ApiState};
use crate::pace;

fn exists(topology: &Topology, vhost: &str, name: &str) -> bool {
    topology.exchange(vhost, name).is_ok_and(|exchange| exchange.is_super_stream())
}

/// The super stream that a stream is a partition of.
pub(crate) fn of_partition(topology: &Topology, vhost: &str, stream: &Arc<str>) -> Option<String> {
    let bindings = topology.bindings_to(vhost, &Destination::Queue(Arc::clone(stream))).ok()?;
    let mut ordered = pace::each(bindings).filter(|b| b.arguments.get(PARTITION_ORDER).is_some());
    ordered.find(|b| exists(topology, vhost, &b.source)).map(|b| b.source.to_string())
}

struct Listed<'t> {
    topology: &'t Topology,
    vhost: &'t str,
    name: &'t str,
}

impl Listed<'_> {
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

impl Row for Listed<'_> {
    type Shown = SuperStream;

    fn name(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name)
    }

    fn show(&self) -> SuperStream {
        let partitions = self.partitions().into_iter();
        let partitions = partitions
            .map(|(_, name, key)| SuperStreamPartition {
                name: name.to_string(),
                binding_key: key.into(),
            })
            .collect();
        SuperStream { name: self.name.into(), vhost: self.vhost.into(), partitions }
    }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<SuperStream>, ApiError> {
    let mut vhosts = caller.vhosts(&api, vhost).await?;
    let topology = api.view().await?.topology;
    spawn_blocking(move || {
        vhosts.sort_unstable();
        let mut rows = Vec::new();
        for vhost in &vhosts {
            let exchanges = pace::each(topology.exchanges(vhost).unwrap_or_default());
            let found = exchanges.filter(|exchange| exchange.is_super_stream());
            rows.extend(found.map(|one| Listed { topology: &topology, vhost, name: &one.name }));
        }
        part.of(&rows)
    })
    .await?
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<SuperStream>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    let topology = api.view().await?.topology;
    if !exists(&topology, &vhost, &name) {
        return Err(super::missing("super stream", &vhost, &name));
    }
    spawn_blocking(move || Json(Listed { topology: &topology, vhost: &vhost, name: &name }.show()))
        .await
}

fn number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

fn binding_keys(request: &CreateSuperStream) -> Result<Vec<String>, String> {
    let keys: Vec<&str> = match (&request.partitions, &request.binding_keys) {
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
fn partition_arguments(given: Object) -> Table {
    let mut arguments = Object::new();
    for (name, value) in given {
        let name = format!("x-{}", name.strip_prefix("x-").unwrap_or(&name));
        let is_number = name.ends_with("-bytes") || name.ends_with("-size");
        let number = number(&value).filter(|_| is_number);
        arguments.insert(name, number.map_or(value, Value::from));
    }
    arguments.insert("x-queue-type".to_owned(), "stream".into());
    convert::table(arguments)
}

pub(super) async fn put(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<CreateSuperStream>,
) -> Result<StatusCode, ApiError> {
    let request = body.0?;
    let keys = binding_keys(&request).map_err(ApiError::Invalid)?;
    let client = caller.client(&api, &vhost).await?;
    let arguments = partition_arguments(request.arguments);
    let def = declare::queue(name.as_str().into(), Lifetime::Durable, false, arguments, &vhost)?;
    let partition =
        |key: String| Partition { stream: format!("{name}-{key}").into(), routing_key: key.into() };
    let partitions = keys.into_iter().map(partition).collect();
    let new = Box::new(NewSuperStream { def, partitions, shards: None });
    match client.ask_stream(&name, StreamOp::CreateSuperStream(new)).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(CommandError::Locked(why)) => Err(ApiError::Invalid(why)),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let client = caller.client(&api, &vhost).await?;
    if !exists(&api.view().await?.topology, &vhost, &name) {
        return Err(super::missing("super stream", &vhost, &name));
    }
    client.delete_super_stream(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
