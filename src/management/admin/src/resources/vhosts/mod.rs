//! Virtual hosts.

pub(crate) mod search;
pub(crate) mod sums;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::common::Object;
use isthmus_api::stats::RateDetails;
use isthmus_api::vhosts::{PutVhost, Vhost};
use isthmus_contract::{Command, ManageOp};
use isthmus_definitions::objects::vhost;
use isthmus_model::{CommandError, SettingKey, SettingKind, VHOST_PROTECTED};

use self::sums::Sums;
use crate::api::body::{Body, WithSchema};
use crate::api::caller::{Caller, Tag};
use crate::api::pages::Part;
use crate::api::routes::{Route, table};
use crate::api::signature::List;
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError, ApiState, stats};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/vhosts" management list "All virtual hosts";
    get    "/api/vhosts/{vhost}" management get "A virtual host";
    put    "/api/vhosts/{vhost}" administrator put "Create a virtual host";
    delete "/api/vhosts/{vhost}" administrator delete "Delete a virtual host, with everything in it";
    post   "/api/vhosts/{vhost}/deletion/protection" administrator protect "Protect a virtual host from deletion";
    delete "/api/vhosts/{vhost}/deletion/protection" administrator unprotect "Allow the deletion of a virtual host";
};

async fn list(State(api): ApiState, caller: Caller, part: Part) -> Result<List<Vhost>, ApiError> {
    let seen = seen_by(&caller, &api).await?;
    let rows = statuses(&api, seen).await?;
    spawn_blocking(move || part.of_shown(&rows)).await?
}

/// The names of all virtual hosts, sorted.
pub(crate) async fn names(api: &Api) -> Result<Vec<Arc<str>>, ApiError> {
    api.inspect(|leader| leader.dispatcher().topology().vhosts().into_iter().cloned().collect())
        .await
}

/// The names of the virtual hosts that `caller` may see, sorted.
pub(crate) async fn seen_by(caller: &Caller, api: &Api) -> Result<Vec<Arc<str>>, ApiError> {
    let mut seen = Vec::new();
    for name in names(api).await? {
        if caller.sees(&name).await {
            seen.push(name);
        }
    }
    Ok(seen)
}

/// The same, or `None` if that is all of them.
pub(crate) async fn limited_to(
    caller: &Caller,
    api: &Api,
) -> Result<Option<Vec<Arc<str>>>, ApiError> {
    if caller.is(Tag::Monitoring) {
        return Ok(None);
    }
    let (seen, all) = (seen_by(caller, api).await?, names(api).await?);
    Ok((seen != all).then_some(seen))
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<Json<Vhost>, ApiError> {
    caller.must_see(&api, &vhost).await?;
    statuses(&api, vec![vhost.into()]).await?.pop().map(Json).ok_or(ApiError::NotFound)
}

async fn statuses(api: &Api, names: Vec<Arc<str>>) -> Result<Vec<Vhost>, ApiError> {
    let mut known = api.mirror.queues(api.broker()?).await.ok_or(ApiError::Unavailable)?;
    let View { topology, settings, .. } = api.view().await?;
    // The leader serves a virtual host for every node.
    let running = api.node_names().into_iter().map(|node| (node, "running".to_owned()));
    let cluster_state = BTreeMap::from_iter(running);
    let status = move |name: &Arc<str>, sums: &Sums| {
        let properties = settings.get(&vhost::key(name));
        let details = |series: usize| RateDetails::new(sums.rates[series]);
        let lengths = stats::lengths(&sums.values, details);
        Vhost {
            definition: vhost::show(name, properties.map(|table| &**table)),
            messages: lengths.messages,
            messages_ready: lengths.messages_ready,
            messages_ready_in_queues: lengths.messages_ready - sums.in_streams,
            messages_unacknowledged: lengths.messages_unacknowledged,
            messages_details: lengths.messages_details,
            messages_ready_details: lengths.messages_ready_details,
            messages_unacknowledged_details: lengths.messages_unacknowledged_details,
            message_stats: stats::message_stats(&sums.values, details),
            cluster_state: cluster_state.clone(),
            tracing: false,
        }
    };
    spawn_blocking(move || {
        known.sort(&topology);
        let mut sums: HashMap<&str, Sums> =
            names.iter().map(|name| (&**name, Sums::default())).collect();
        for (queue, known) in sums::used_queues(&known) {
            if let Some(sums) = sums.get_mut(&*queue.vhost) {
                sums.add(queue, known);
            }
        }
        names.iter().map(|name| status(name, &sums[&**name])).collect()
    })
    .await
}

async fn put(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    WithSchema(body, _): WithSchema<Body<Option<Object>>, PutVhost>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    let mut body = body.0?.unwrap_or_default();
    // Nothing is created if a property is invalid.
    vhost::merged(&vhost, None, &body)?;
    let is_new = declare(&api, &vhost).await?;
    let creator = caller.user.name();
    if is_new && caller.user.is_internal() && api.directory.load().user(creator).is_some() {
        // As in RabbitMQ, the creator gets full permissions. Not a user of another backend: a local
        // user who is later created with that name would inherit them.
        let key = SettingKey::of_vhost(SettingKind::Permission, &vhost, creator);
        api.set(key, Some(isthmus_auth::Permission::table(".*", ".*", ".*"))).await?;
    }
    if let Some(kind) = api.default_queue_type.get().filter(|_| is_new) {
        vhost::fill_in_queue_type(&mut body, kind);
    }
    describe(&api, &vhost, &body).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

impl Api {
    /// Sets the default queue type of new virtual hosts.
    pub fn set_default_queue_type(&self, kind: &str) {
        self.default_queue_type.set(kind.into()).ok();
    }
}

/// Sets the properties of a virtual host that `given` has.
async fn describe(api: &Api, vhost: &str, given: &Object) -> Result<(), ApiError> {
    let key = vhost::key(vhost);
    let asked = key.clone();
    let before = api.inspect(move |leader| leader.ledger().settings().get(&asked).cloned()).await?;
    let before = before.as_deref();
    if vhost::merged(vhost, before, given)?.as_ref() == before {
        return Ok(());
    }
    api.change(key, |before| Ok(vhost::merged(vhost, before, given)?)).await.map(drop)
}

async fn set_protection(
    api: &Api,
    caller: &Caller,
    vhost: &str,
    is_protected: bool,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(api, vhost).await?;
    let given = Object::from_iter([(VHOST_PROTECTED.to_owned(), is_protected.into())]);
    describe(api, vhost, &given).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn protect(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<StatusCode, ApiError> {
    set_protection(&api, &caller, &vhost, true).await
}

async fn unprotect(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<StatusCode, ApiError> {
    set_protection(&api, &caller, &vhost, false).await
}

/// Creates a virtual host; returns `false` if it exists.
async fn declare(api: &Api, vhost: &str) -> Result<bool, ApiError> {
    vhost::check_name(vhost)?;
    let name: Arc<str> = vhost.into();
    let asked = Arc::clone(&name);
    let there = api.inspect(move |leader| leader.dispatcher().has_vhost(&asked)).await?;
    let op = ManageOp::DeclareVhost { name };
    api.operator().await?.ask(|token| Command::Manage { token, op }).await?;
    Ok(!there)
}

async fn delete(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
) -> Result<StatusCode, ApiError> {
    caller.must_be(Tag::Administrator)?;
    caller.must_see(&api, &vhost).await?;
    let operator = api.operator().await?;
    let op = ManageOp::DeleteVhost { name: vhost.as_str().into() };
    match operator.ask(|token| Command::Manage { token, op }).await {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(CommandError::Precondition(why)) => Err(ApiError::Precondition(why)),
        Err(error) => Err(error.into()),
    }
}
