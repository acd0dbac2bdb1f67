//! Bridges: their status in our own form and in that of RabbitMQ's shovels, and what operators do to
//! them. They are defined as the parameter `shovel`.

pub(super) mod metrics;
pub(super) mod migrations;
mod summaries;

use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use isthmus_broker::{Client, User};
use isthmus_model::{CommandError, Value as ModelValue, json as convert};
use serde::Deserialize;
use serde_json::{Map, Value};

use self::summaries::BridgeRow;
pub(super) use self::summaries::{is_failing, is_paused, source_queue, summaries};
use super::body::Body;
use super::caller::Caller;
use super::pages::Part;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState, stats, vhosts};

/// Something to do to a bridge.
pub enum BridgeAction<'a> {
    /// Create or replace it with this value of its parameter.
    Define(ModelValue),
    /// `delete`, `pause`, `resume`, `drain` or `restart`.
    Named(&'a str),
}

/// The broker's bridges. Each is named by its virtual host and its name.
pub trait Bridges: crate::BridgeSource {
    /// The status of all, or of those with this virtual host and name.
    fn list<'a>(
        &'a self,
        vhost: Option<&'a str>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Vec<Value>>;

    /// The status of all, without asking their source queues. Called on a thread that may block.
    fn summaries(&self) -> Vec<Value>;

    /// Does `action` for `user`, and stores it through `operator`. Returns whether the bridge existed.
    fn act<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        bridge: (&str, &str),
        action: BridgeAction<'_>,
    ) -> BoxFuture<'a, Result<bool, CommandError>>;

    /// Tries both ends of a bridge, or of the definition `value`.
    fn test<'a>(
        &'a self,
        user: &'a dyn User,
        bridge: (&str, &str),
        value: Option<ModelValue>,
    ) -> BoxFuture<'a, Result<Value, CommandError>>;

    /// The status of all moves, or of those of a virtual host. It asks the old brokers.
    fn migrations<'a>(&'a self, vhost: Option<&'a str>) -> BoxFuture<'a, Vec<Value>>;

    /// Starts the moves that `body` describes, or does an action to the move that `target` names.
    fn migrate<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        vhost: &'a str,
        target: Option<(&'a str, &'a str)>,
        body: Value,
    ) -> BoxFuture<'a, Result<Value, CommandError>>;
}

impl Api {
    /// Connects the API to the bridges. Only the first call has an effect.
    pub fn set_bridges(&self, bridges: Arc<dyn Bridges>) {
        self.mirror.bridges.set(bridges.clone()).ok();
        self.bridges.set(bridges).ok();
    }

    pub(super) fn bridges(&self) -> Result<&dyn Bridges, ApiError> {
        self.bridges.get().map(|bridges| &**bridges).ok_or(ApiError::Unavailable)
    }
}

/// The names in a path.
#[derive(Deserialize)]
pub(super) struct Wanted {
    vhost: Option<String>,
    name: Option<String>,
}

/// The wanted bridges that `caller` may see.
async fn seen(api: &Api, caller: &Caller, wanted: &Wanted) -> Result<Vec<Value>, ApiError> {
    match &wanted.vhost {
        Some(vhost) => caller.must_see(api, vhost).await?,
        // A node that does not lead must not answer that there are none.
        None => api.inspect(|_| ()).await?,
    }
    let mut seen = Vec::new();
    for mut bridge in api.bridges()?.list(wanted.vhost.as_deref(), wanted.name.as_deref()).await {
        if caller.sees(bridge["vhost"].as_str().unwrap_or_default()).await {
            bridge["node"] = api.node_name().into();
            seen.push(bridge);
        }
    }
    Ok(seen)
}

fn one_or_all(mut bridges: Vec<Value>, wanted: &Wanted) -> Result<Json<Value>, ApiError> {
    match wanted.name {
        Some(_) => bridges.pop().map(Json).ok_or(ApiError::NotFound),
        None => Ok(Json(bridges.into())),
    }
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<Wanted>,
    part: Part,
) -> Result<Response, ApiError> {
    if wanted.name.is_some() || !part.is_paged() {
        return Ok(one_or_all(seen(&api, &caller, &wanted).await?, &wanted)?.into_response());
    }
    let vhosts: HashSet<Arc<str>> = match wanted.vhost {
        Some(vhost) => caller.must_see(&api, &vhost).await.map(|()| [vhost.into()].into())?,
        None => vhosts::seen_by(&caller, &api).await?.into_iter().collect(),
    };
    let (all, node) = (summaries(&api).await?, api.node_name());
    let page = move || {
        let is_seen = |bridge: &Value| bridge["vhost"].as_str().is_some_and(|v| vhosts.contains(v));
        let row = |mut bridge: Value| {
            bridge["node"] = node.as_str().into();
            BridgeRow(bridge)
        };
        part.old_of(&all.into_iter().filter(is_seen).map(row).collect::<Vec<_>>())
    };
    spawn_blocking(page).await?
}

pub(super) async fn get_shovels(
    State(api): ApiState,
    caller: Caller,
    Path(wanted): Path<Wanted>,
) -> Result<Json<Value>, ApiError> {
    one_or_all(seen(&api, &caller, &wanted).await?.iter().map(as_shovel).collect(), &wanted)
}

/// A bridge's status with the fields and the three states that RabbitMQ's tools know.
fn as_shovel(bridge: &Value) -> Value {
    let is_shared = |field: &str| {
        matches!(field, "name" | "vhost" | "node" | "type" | "reason")
            || field.starts_with("src_")
            || field.starts_with("dest_")
    };
    let fields = bridge.as_object().into_iter().flatten();
    let fields = fields.filter(|(field, value)| is_shared(field) && !value.is_null());
    let mut shovel: Value = fields.map(|(field, value)| (field.clone(), value.clone())).collect();
    let (state, blocked) = match bridge["state"].as_str().unwrap_or_default() {
        "starting" => ("starting", "running"),
        "retrying" | "refused" | "unroutable" | "full" => ("terminated", "running"),
        "throttled" => ("running", "flow"),
        "stalled" | "blocked" | "paused" | "drained" => ("running", "blocked"),
        _ => ("running", "running"),
    };
    (shovel["state"], shovel["blocked_status"]) = (state.into(), blocked.into());
    let since = stats::time_text(bridge["since"].as_u64().unwrap_or(0));
    shovel["timestamp"] = since.split('.').next().map(|seconds| seconds.replace('T', " ")).into();
    shovel["forwarded"] = bridge["counts"]["forwarded"].clone();
    shovel["pending"] = bridge["in_flight"].clone();
    for field in ["remaining", "remaining_unacked"] {
        shovel[field] = bridge["remaining"].as_u64().map_or("unlimited".into(), Value::from);
    }
    shovel
}

/// Does `action` for a policymaker: 201 if it has created the bridge.
pub(super) async fn act(
    api: &Api,
    caller: &Caller,
    bridge: (&str, &str),
    action: BridgeAction<'_>,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(api, bridge.0).await?;
    let _guard = api.changing.lock().await;
    let operator = api.operator().await?;
    let was_there = api.bridges()?.act(&*caller.user, &operator, bridge, action).await?;
    Ok(if was_there { StatusCode::NO_CONTENT } else { StatusCode::CREATED })
}

pub(super) async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name, action)): Path<(String, String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, &caller, (&vhost, &name), BridgeAction::Named(&action)).await
}

pub(super) async fn restart(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, &caller, (&vhost, &name), BridgeAction::Named("restart")).await
}

pub(super) async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, &caller, (&vhost, &name), BridgeAction::Named("delete")).await
}

pub(super) async fn test(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<Map<String, Value>>,
) -> Result<Json<Value>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let value = body.0?.remove("value").map(convert::value);
    Ok(Json(api.bridges()?.test(&*caller.user, (&vhost, &name), value).await?))
}
