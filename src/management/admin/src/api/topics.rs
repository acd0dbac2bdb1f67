//! The topics and subscriptions of SNS. This module checks who sees the virtual host; the rest is
//! the work of whoever serves SNS.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use isthmus_broker::{Author, User};
use isthmus_definitions::AwsDefinitions;
use isthmus_model::CommandError;
use serde::Deserialize;
use serde_json::{Value, json};

use super::body::Body;
use super::caller::Caller;
use super::pages::Part;
use super::sns_lists::{self, Names, SnsList};
use super::{Api, ApiError, ApiState, TopicMetrics, request};

/// Serves SNS.
pub trait Topics: AwsDefinitions + crate::TopicSource {
    /// Carries out `{"vhost": …, "name": …, "id": …, "request": {OPERATION: BODY}}`. The answer is
    /// null if there is nothing to tell.
    fn manage(
        &self,
        user: Arc<dyn User>,
        author: Option<Author>,
        request: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>>;

    /// The same for SMS, mobile push and captured messages.
    fn manage_mobile(
        &self,
        user: Arc<dyn User>,
        author: Option<Author>,
        request: Value,
    ) -> BoxFuture<'_, Result<Value, CommandError>>;

    /// Collects the list `{"of": KIND, "vhosts": […], "name": …, "platform": …}`.
    fn list(
        &self,
        user: Arc<dyn User>,
        request: Value,
    ) -> BoxFuture<'_, Result<Box<dyn SnsList>, CommandError>>;

    /// Encrypts the credentials of platform applications with the key ring's newest key.
    fn renew_secrets(&self) -> BoxFuture<'_, Result<(), CommandError>>;

    /// Failed deliveries, for the health model. Called on a thread that may block.
    fn health(&self) -> Value;

    /// Waits until subscriptions follow the permissions as they are now. `false` if this node has
    /// ceased to lead before they did.
    fn catch_up(&self) -> BoxFuture<'_, bool>;

    /// The counters of each topic of a virtual host. Called on a thread that may block.
    fn metrics(&self, vhost: &str) -> Vec<TopicMetrics>;
}

impl Api {
    /// Says who serves SNS. Only the first call has an effect.
    pub fn set_topics(&self, topics: Box<dyn Topics>) {
        let topics: Arc<dyn Topics> = topics.into();
        self.mirror.topics.set(topics.clone()).ok();
        self.topics.set(topics).ok();
    }
}

/// Answers a change only once subscriptions follow it: no message may reach a subscriber after the
/// operator was told that the permission is gone.
pub(super) async fn catch_up(State(api): ApiState, request: Request, next: Next) -> Response {
    let version = || api.broker.get().map(|broker| broker.settings().borrow().version());
    // A standby changes nothing itself; its settings follow the leader's at any time.
    let leads = || api.broker.get().is_some_and(|broker| *broker.leads().borrow());
    let before = version().filter(|_| !request.method().is_safe() && leads());
    let response = next.run(request).await;
    if let Some(topics) = api.topics.get().filter(|_| before.is_some() && before != version())
        && !topics.catch_up().await
        // A request that has failed may have changed some settings, too. It keeps its own error.
        && response.status().is_success()
    {
        return ApiError::Unavailable.into_response();
    }
    response
}

async fn ask(api: &Api, caller: &Caller, asked: Value) -> Result<Value, ApiError> {
    caller.must_see(api, asked["vhost"].as_str().unwrap_or_default()).await?;
    let topics = api.topics.get().ok_or(ApiError::Unavailable)?;
    Ok(topics.manage(Arc::clone(&caller.user), request::author(), asked).await?)
}

/// Handlers that pass on the operation of their name, with the status of an answer that has a body.
macro_rules! handlers {
    ($($operation:ident: $status:ident),*) => {$(
        pub(super) async fn $operation(
            State(api): ApiState,
            caller: Caller,
            Path(names): Path<Names>,
            body: Body<Value>,
        ) -> Result<Response, ApiError> {
            let mut asked = json!(names);
            asked["request"][stringify!($operation)] = body.0?;
            Ok(match ask(&api, &caller, asked).await? {
                Value::Null => StatusCode::NO_CONTENT.into_response(),
                answer => (StatusCode::$status, Json(answer)).into_response(),
            })
        }
    )*};
}

handlers!(put: CREATED, delete: OK, publish: OK, test: OK);
handlers!(subscribe: CREATED, get_subscription: OK, change: OK, unsubscribe: OK);
handlers!(request_confirmation: OK);

#[derive(Deserialize)]
pub(super) struct Shown {
    /// `false` leaves them out.
    subscriptions: Option<bool>,
}

pub(super) async fn get(
    State(api): ApiState,
    caller: Caller,
    Path((vhost, name)): Path<(String, String)>,
    Query(shown): Query<Shown>,
) -> Result<Json<Value>, ApiError> {
    let request = json!({ "get": { "subscriptions": shown.subscriptions.unwrap_or(true) } });
    let asked = json!({ "vhost": vhost, "name": name, "request": request });
    Ok(Json(ask(&api, &caller, asked).await?))
}

/// The topics of one virtual host, or of all that the caller sees.
pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    names: Option<Path<Names>>,
    part: Part,
) -> Result<Response, ApiError> {
    let names = names.map(|Path(names)| names).unwrap_or_default();
    sns_lists::answer(&api, &caller, "topics", names, part).await
}

/// The subscriptions of one topic, of one virtual host, or all that the caller sees.
pub(super) async fn list_subscriptions(
    State(api): ApiState,
    caller: Caller,
    names: Option<Path<Names>>,
    part: Part,
) -> Result<Response, ApiError> {
    let names = names.map(|Path(names)| names).unwrap_or_default();
    sns_lists::answer(&api, &caller, "subscriptions", names, part).await
}
