//! The sessions of MQTT and JMS clients and of bridges. RabbitMQ's API has no counterpart.
//!
//! [`crate::resources::mqtt`] lists MQTT clients alone, a page at a time.

mod jms;
pub(crate) mod search;

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_api::sessions::{ClientSession, SetSessionOwner};
use isthmus_broker::clients::ClientKey;
use isthmus_broker::{ClientStatus, Leader};
use isthmus_contract::{Command, ManageOp};
use isthmus_model::{BRIDGE_CLIENT_PREFIX, NEVER_EXPIRES, Time};

use crate::api::body::Body;
use crate::api::caller::{Caller, Tag};
use crate::api::routes::{Route, table};
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::pace;
use crate::resources::audit_log::Action;

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/jms/subscriptions" management jms::list "All durable and shared JMS subscriptions";
    get    "/api/jms/subscriptions/{vhost}" management jms::list "The durable and shared JMS subscriptions of a virtual host";
    get    "/api/sessions" management list "All persistent and clean sessions";
    get    "/api/sessions/{vhost}" management list "The sessions of a virtual host";
    get    "/api/sessions/{vhost}/{client}" management get "A session";
    delete "/api/sessions/{vhost}/{client}" management end "End a session, and delete its queues";
    put    "/api/sessions/{vhost}/{client}/owner" administrator set_owner "Give an offline MQTT client's session to another user";
};

/// Sessions that are read in one turn.
const SLICE: usize = 1000;

/// Whether `caller` may see a session of `user`: with the tag `monitoring` all, otherwise their own.
pub(crate) fn sees(caller: &Caller) -> impl Fn(&Arc<str>) -> bool + Send + use<> {
    let only = (!caller.is(Tag::Monitoring)).then(|| Arc::clone(caller.user.name()));
    move |user| only.as_ref().is_none_or(|only| only == user)
}

fn show(status: &ClientStatus) -> ClientSession {
    ClientSession {
        client_id: Arc::clone(&status.key.client),
        vhost: Arc::clone(&status.key.vhost),
        user: Arc::clone(&status.user),
        connected: status.connection.is_some(),
        persistent: status.expiry_ms > 0,
        expiry_ms: (status.expiry_ms != NEVER_EXPIRES).then_some(status.expiry_ms),
        ends_at: (status.ends_at != Time::NEVER).then(|| status.ends_at.as_millis()),
        will: status.has_will,
        notes: status.notes,
        queues: status.queues.clone(),
    }
}

/// The sessions that `caller` may see, of one virtual host or of all.
async fn list(
    State(api): ApiState,
    caller: Caller,
    vhost: Option<Path<String>>,
) -> Result<Json<Vec<ClientSession>>, ApiError> {
    if let Some(Path(vhost)) = &vhost {
        caller.must_see(&api, vhost).await?;
    }
    let mut statuses = Vec::new();
    let mut from = Some(None);
    while let Some(after) = from {
        let look =
            move |leader: &Leader<'_>| leader.dispatcher().clients_behind(after.as_ref(), SLICE);
        let (found, next) = api.inspect(look).await?;
        statuses.extend(found);
        from = next.map(Some);
    }
    let sees = sees(&caller);
    spawn_blocking(move || {
        let is_wanted = |status: &&ClientStatus| {
            sees(&status.user) && vhost.as_ref().is_none_or(|vhost| *status.key.vhost == *vhost.0)
        };
        Json(pace::each(&statuses).filter(is_wanted).map(show).collect())
    })
    .await
}

/// A session, if `caller` may see it.
async fn find(api: &Api, caller: &Caller, key: ClientKey) -> Result<ClientStatus, ApiError> {
    let found = api.inspect(move |leader| leader.dispatcher().client_status(&key)).await?;
    found.filter(|status| sees(caller)(&status.user)).ok_or(ApiError::NotFound)
}

async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, client)): Path<(String, String)>,
) -> Result<Json<ClientSession>, ApiError> {
    let key = ClientKey { vhost: vhost.into(), client: client.into() };
    Ok(Json(show(&find(&api, &caller, key).await?)))
}

/// Ends a session: publishes its will, deletes the queues that belong to it alone, and closes its
/// connection.
async fn end(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, client)): Path<(String, String)>,
) -> Result<StatusCode, ApiError> {
    let key = ClientKey { vhost: vhost.into(), client: client.into() };
    let ClientStatus { key, user, .. } = find(&api, &caller, key).await?;
    // `monitoring` sees all sessions, but only administrators may end those of other users.
    if user != *caller.user.name() && !caller.is(Tag::Administrator) {
        return Err(ApiError::NotFound);
    }
    let ClientKey { vhost, client } = key;
    api.audit_intent("session", &vhost, &client).await?;
    let op = ManageOp::EndSession { vhost: Arc::clone(&vhost), client: Arc::clone(&client) };
    api.operator().await?.ask(|token| Command::Manage { token, op }).await?;
    api.audit(Action::Deleted, "session", &vhost, &client);
    Ok(StatusCode::NO_CONTENT)
}

/// Lets a client that logs in as another user from now on resume its session.
async fn set_owner(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, client)): Path<(String, String)>,
    body: Body<SetSessionOwner>,
) -> Result<StatusCode, ApiError> {
    const KIND: &str = "session_owner";
    caller.must_be(Tag::Administrator)?;
    let SetSessionOwner { user } = body.0?;
    // JMS subscriptions have their own owners.
    let jms_prefix = isthmus_contract::jms::session_name("");
    if client.starts_with(&*jms_prefix) || client.starts_with(BRIDGE_CLIENT_PREFIX) {
        return Err(ApiError::Invalid("only MQTT sessions can be transferred".to_owned()));
    }
    if !api.directory.load().is_user_or_device(&user) {
        let text = format!("there is no user '{user}'; a device is called TEMPLATE/NAME");
        return Err(ApiError::Invalid(text));
    }
    let change = format!("{client}: {user}");
    api.audit_intent(KIND, &vhost, &change).await?;
    let (client, user) = (client.into(), user.into());
    let op = ManageOp::SetSessionOwner { vhost: vhost.as_str().into(), client, user };
    api.operator().await?.ask(|token| Command::Manage { token, op }).await?;
    api.audit(Action::Changed, KIND, &vhost, &change);
    Ok(StatusCode::NO_CONTENT)
}
