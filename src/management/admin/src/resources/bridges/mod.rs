//! Bridges: their status in our own form and in that of RabbitMQ's shovels, and what operators do to
//! them. They are defined as the parameter `shovel`.

pub(crate) mod cutover;
pub(crate) mod findings;
mod history;
pub(crate) mod metrics;
mod migrations;
mod rehearsals;
pub(crate) mod search;
pub(crate) mod summaries;

use std::collections::HashSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use isthmus_api::bridges::{
    BridgeState, BridgeStatus, BridgeTestResult, ShovelRemaining, ShovelStatus, TestBridge,
};
use isthmus_api::common::{Object, Unchecked};
use isthmus_api::field;
use isthmus_api::migrations::{MoveStatus, StartMoveResult, StartMoves, SwitchOff};
use isthmus_api::mqtt_import::{MqttImport, MqttImportResult};
use isthmus_api::rehearsals::{Rehearsal, StartRehearsal};
use isthmus_broker::{Client, User};
use isthmus_model::{CommandError, Value as ModelValue, json as convert};
use serde_json::Value;

use self::summaries::BridgeRow;
pub(crate) use self::summaries::summaries;
use crate::api::body::{self, Body};
use crate::api::caller::Caller;
use crate::api::pages::Part;
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState, stats};
use crate::resources::trash::{Permanence, needs_permanent};
use crate::resources::vhosts;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/bridges/{vhost}/{name}/history" management history::get "The last 10 minutes of a bridge";
    get    "/api/bridges" management list "All bridges, with state, lag, rate and last error";
    get    "/api/bridges/{vhost}" management list "The bridges of a virtual host";
    get    "/api/bridges/{vhost}/{name}" management get "A bridge";
    post   "/api/bridges/{vhost}/{name}/test" policymaker test "Test the connection to both ends of a bridge or definition without moving messages";
    post   "/api/bridges/{vhost}/{name}/{action}" policymaker post "Pause, resume, drain or restart a bridge";
    get    "/api/shovels" management list_shovels "All bridges, as RabbitMQ shows shovels";
    get    "/api/shovels/{vhost}" management list_shovels "The bridges of a virtual host, as shovels";
    get    "/api/shovels/vhost/{vhost}/{name}" management get_shovel "One of them";
    delete "/api/shovels/vhost/{vhost}/{name}" policymaker delete "Delete a bridge";
    delete "/api/shovels/vhost/{vhost}/{name}/restart" policymaker restart "Restart a bridge";
    get    "/api/migration" monitoring cutover::get "The migration of a whole broker, and which broker is in charge; null if none was started";
    post   "/api/migration" administrator cutover::start "Start migrating RabbitMQ or ActiveMQ, and relay clients to it";
    post   "/api/migration/preview" administrator cutover::preview "Check a request to start a migration, and change nothing";
    post   "/api/migration/check" administrator cutover::check "Check whether the cutover, or after it a rollback, would work, and change nothing";
    post   "/api/migration/cutover" administrator cutover::cut_over "Disconnect the relayed clients, move the backlogs, and serve the clients here";
    post   "/api/migration/rollback" administrator cutover::roll_back "Put the old broker in charge again";
    post   "/api/migration/finish" administrator cutover::finish "Perform a missing cutover, and end the migration once the old broker can be switched off";
    get    "/api/migrations" monitoring migrations::list "All moves: what is left, who still uses the old broker, counts and checksums";
    get    "/api/migrations/{vhost}" monitoring migrations::list "The moves of a virtual host";
    post   "/api/migrations/{vhost}" administrator migrations::start "Start moving queues, subscriptions or topics from an old broker";
    post   "/api/migrations/{vhost}/preview" administrator migrations::preview "Check a request to start moves, and change nothing";
    get    "/api/rehearsals" administrator rehearsals::list "The latest migration rehearsal of each virtual host";
    get    "/api/rehearsals/{vhost}" administrator rehearsals::renew "The latest rehearsal of a virtual host, which stops unless this is polled every 15 s";
    post   "/api/rehearsals/{vhost}" administrator rehearsals::start "Start comparing an old broker's live traffic with what this broker would do";
    post   "/api/migrations/{vhost}/mqtt-import" administrator migrations::import_mqtt "Import persistent MQTT sessions and retained messages";
    get    "/api/old-brokers" monitoring migrations::switch_off "Whether each old broker can be switched off";
    post   "/api/migrations/{vhost}/{name}/{action}" administrator migrations::act "Roll back, resume or finish a move";
};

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
    ) -> BoxFuture<'a, Vec<BridgeStatus>>;

    /// The status of all, without asking their source queues. Called on a thread that may block.
    fn summaries(&self) -> Vec<BridgeStatus>;

    /// The virtual host and the name of the local queue that is deleted with a bridge.
    fn buffer(&self, bridge: (&str, &str)) -> Option<(String, String)>;

    /// Fails if the bridge's owner is more privileged than `user`.
    fn check_change(&self, user: &dyn User, bridge: (&str, &str)) -> Result<(), CommandError>;

    /// Whether deleting the bridge ends an MQTT session or a durable subscription at another broker.
    fn ends_remote_subscription(&self, bridge: (&str, &str)) -> bool;

    /// Encrypts the secrets of bridges and moves with the newest key of the ring.
    fn renew_secrets(&self) -> BoxFuture<'_, Result<(), CommandError>>;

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
    ) -> BoxFuture<'a, Result<BridgeTestResult, CommandError>>;

    /// The status of all moves, or of those of a virtual host. It asks the old brokers.
    fn migrations<'a>(&'a self, vhost: Option<&'a str>) -> BoxFuture<'a, Vec<MoveStatus>>;

    /// Whether each old broker can be switched off. It asks them.
    fn switch_off(&self) -> BoxFuture<'_, Vec<SwitchOff>>;

    /// Starts a rehearsal, which replaces the previous one of `vhost`.
    fn start_rehearsal<'a>(
        &'a self,
        user: &'a dyn User,
        vhost: &'a str,
        request: StartRehearsal,
    ) -> BoxFuture<'a, Result<Rehearsal, CommandError>>;

    /// The latest rehearsal of each virtual host.
    fn rehearsals(&self) -> Vec<Rehearsal>;

    /// The latest rehearsal of `vhost`. Asking keeps it running.
    fn renew_rehearsal(&self, vhost: &str) -> Option<Rehearsal>;

    /// Starts moves, and returns the result of each.
    fn start_moves<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        vhost: &'a str,
        request: StartMoves,
    ) -> BoxFuture<'a, Result<Vec<StartMoveResult>, CommandError>>;

    /// Imports persistent MQTT sessions and retained messages.
    fn import_mqtt<'a>(
        &'a self,
        user: &'a dyn User,
        vhost: &'a str,
        request: MqttImport,
    ) -> BoxFuture<'a, Result<MqttImportResult, CommandError>>;

    /// Does `action` to the move with this virtual host and name.
    fn act_on_move<'a>(
        &'a self,
        user: &'a dyn User,
        operator: &'a Client,
        target: (&'a str, &'a str),
        action: &'a str,
        is_forced: bool,
    ) -> BoxFuture<'a, Result<(), CommandError>>;
}

impl Api {
    /// Connects the API to the bridges. Only the first call has an effect.
    pub fn set_bridges(&self, bridges: Arc<dyn Bridges>) {
        self.mirror.bridges.set(bridges.clone()).ok();
        self.bridges.set(bridges).ok();
    }

    pub(crate) fn bridges(&self) -> Result<&dyn Bridges, ApiError> {
        self.bridges.get().map(|bridges| &**bridges).ok_or(ApiError::Unavailable)
    }
}

/// Checks that this node may list the objects of `vhost`, or of all virtual hosts, for `caller`.
async fn check_listing(api: &Api, caller: &Caller, vhost: Option<&str>) -> Result<(), ApiError> {
    match vhost {
        Some(vhost) => caller.must_see(api, vhost).await,
        // A node that does not lead must not respond that there are none.
        None => api.inspect(|_| ()).await,
    }
}

/// The bridges that `caller` may see: all, or those with this virtual host and name.
async fn visible(
    api: &Api,
    caller: &Caller,
    vhost: Option<&str>,
    name: Option<&str>,
) -> Result<Vec<BridgeStatus>, ApiError> {
    check_listing(api, caller, vhost).await?;
    let mut visible = Vec::new();
    for bridge in api.bridges()?.list(vhost, name).await {
        if caller.sees(&bridge.vhost).await {
            visible.push(BridgeStatus { node: api.node_name(), ..bridge });
        }
    }
    Ok(visible)
}

async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
    part: Part,
) -> Result<List<BridgeStatus>, ApiError> {
    let vhost = vhost.as_ref().map(|vhost| vhost.as_str());
    if !part.is_paged() {
        return Ok(List::new(Json(visible(&api, &caller, vhost, None).await?)));
    }
    let vhosts: HashSet<Arc<str>> = match vhost {
        Some(vhost) => caller.must_see(&api, vhost).await.map(|()| [vhost.into()].into())?,
        None => vhosts::seen_by(&caller, &api).await?.into_iter().collect(),
    };
    let (all, node) = (summaries(&api).await?, api.node_name());
    let page = move || {
        let visible = all.into_iter().filter(|bridge| vhosts.contains(bridge.vhost.as_str()));
        let row = |bridge| BridgeRow(BridgeStatus { node: node.clone(), ..bridge });
        part.of(&visible.map(row).collect::<Vec<_>>())
    };
    spawn_blocking(page).await?
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    // Rejects invalid paging parameters, as the list does.
    _: Part,
) -> Result<Json<BridgeStatus>, ApiError> {
    find(&api, &caller, &vhost, &name).await.map(Json)
}

async fn find(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    name: &str,
) -> Result<BridgeStatus, ApiError> {
    visible(api, caller, Some(vhost), Some(name)).await?.pop().ok_or(ApiError::NotFound)
}

async fn list_shovels(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
) -> Result<Json<Vec<ShovelStatus>>, ApiError> {
    let all = visible(&api, &caller, vhost.as_ref().map(|vhost| vhost.as_str()), None).await?;
    Ok(Json(all.into_iter().map(shovel).collect()))
}

async fn get_shovel(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<Json<ShovelStatus>, ApiError> {
    Ok(Json(shovel(find(&api, &caller, &vhost, &name).await?)))
}

fn shovel(bridge: BridgeStatus) -> ShovelStatus {
    let (state, blocked_status) = match bridge.state {
        BridgeState::Starting => ("starting", "running"),
        BridgeState::Retrying
        | BridgeState::Refused
        | BridgeState::Unroutable
        | BridgeState::Full => ("terminated", "running"),
        BridgeState::Throttled => ("running", "flow"),
        BridgeState::Stalled | BridgeState::Blocked => ("running", "blocked"),
        BridgeState::Paused | BridgeState::Drained => ("terminated", "blocked"),
        BridgeState::Running | BridgeState::Idle | BridgeState::Draining => ("running", "running"),
    };
    let paused =
        bridge.state.is_paused().then(|| "paused; run `isthmus bridges resume`".to_owned());
    let remaining = bridge.remaining.map_or(ShovelRemaining::Unlimited, ShovelRemaining::Messages);
    ShovelStatus {
        name: bridge.name,
        vhost: bridge.vhost,
        node: bridge.node,
        kind: bridge.kind,
        reason: bridge.reason.or(paused),
        ends: bridge.ends,
        state,
        blocked_status,
        timestamp: timestamp(bridge.since),
        forwarded: bridge.counts.forwarded,
        pending: bridge.in_flight,
        remaining,
        remaining_unacked: remaining,
    }
}

/// A time in the format of RabbitMQ's shovel and federation plugins.
pub(crate) fn timestamp(unix_ms: u64) -> String {
    stats::time_text(unix_ms).split('.').next().unwrap_or_default().replace('T', " ")
}

/// The fields of a body that must be an object.
fn fields<T>(body: Body<Unchecked<T>>) -> Result<Object, ApiError> {
    match body.0?.json {
        Value::Object(fields) => Ok(fields),
        // Fails with the same error as other routes.
        other => body::read(other.to_string().as_bytes()),
    }
}

/// Does `action` for a policymaker: 201 if it has created the bridge.
pub(crate) async fn act(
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

/// Deletes a bridge. The trash cannot keep the backlog of its subscription at another broker.
pub(crate) async fn remove(
    api: &Api,
    caller: &Caller,
    bridge: (&str, &str),
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    caller.must_manage(api, bridge.0).await?;
    api.bridges()?.check_change(&*caller.user, bridge)?;
    if !permanence.is_permanent()
        && let Some(why) = why_not_removable(api, bridge).await?
    {
        return Err(needs_permanent(why));
    }
    act(api, caller, bridge, BridgeAction::Named("delete")).await
}

/// Why deleting a bridge could lose messages that the trash cannot keep.
pub(crate) async fn why_not_removable(
    api: &Api,
    bridge: (&str, &str),
) -> Result<Option<&'static str>, ApiError> {
    use BridgeState::{Drained, Idle};
    let bridges = api.bridges()?;
    if !bridges.ends_remote_subscription(bridge) {
        return Ok(None);
    }
    let found = bridges.list(Some(bridge.0), Some(bridge.1)).await;
    Ok(found.iter().any(|it| !matches!(it.state, Idle | Drained)).then_some(
        "the bridge is neither idle nor drained, so its subscription at the other broker may have a \
         backlog, which `isthmus bridges drain` forwards",
    ))
}

async fn post(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name, action)): Path<(String, String, String)>,
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    if action == "delete" {
        return remove(&api, &caller, (&vhost, &name), permanence).await;
    }
    act(&api, &caller, (&vhost, &name), BridgeAction::Named(&action)).await
}

async fn restart(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    act(&api, &caller, (&vhost, &name), BridgeAction::Named("restart")).await
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    permanence: Permanence,
) -> Result<StatusCode, ApiError> {
    remove(&api, &caller, (&vhost, &name), permanence).await
}

async fn test(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    body: Body<Unchecked<TestBridge>>,
) -> Result<Json<BridgeTestResult>, ApiError> {
    caller.must_manage(&api, &vhost).await?;
    let value = fields(body)?.remove(field!(TestBridge, value)).map(convert::value);
    Ok(Json(api.bridges()?.test(&*caller.user, (&vhost, &name), value).await?))
}
