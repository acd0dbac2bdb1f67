//! The topics and subscriptions of SNS. This module checks who sees the virtual host; the rest is
//! the work of whoever serves SNS.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use isthmus_api::aws::TopicOperations;
use isthmus_api::common::Unchecked;
use isthmus_api::field;
use isthmus_api::sns::{
    FilterVerdict, PublishToTopic, PutTopic, SubscribeToTopic, TestFilterPolicies, TopicDetails,
    TopicSubscription, TopicSubscriptionDetails, TopicSummary, UpdateSubscription,
};
use isthmus_api::sqs::AcceptedMessage;
use serde::Deserialize;

use super::lists;
use crate::api::aws::{CreatedOrUpdated, created_or_updated};
use crate::api::body::{Body, NoBody, decode};
use crate::api::caller::Caller;
use crate::api::pages::Part;
use crate::api::signature::List;
use crate::api::{Api, ApiError, ApiState};
use crate::resources::vhosts;

/// Answers a change only once subscriptions follow it: no message may reach a subscriber after the
/// operator was told that the permission is gone.
pub(crate) async fn catch_up(State(api): ApiState, request: Request, next: Next) -> Response {
    let version = || api.broker.get().map(|broker| broker.settings().borrow().version());
    // A standby changes nothing itself; its settings follow the leader's at any time.
    let leads = || api.broker.get().is_some_and(|broker| *broker.leads().borrow());
    let before = version().filter(|_| !request.method().is_safe() && leads());
    let response = next.run(request).await;
    if let Some(topics) = api.topics.get().filter(|_| before.is_some() && before != version())
        && topics.catch_up().await.is_err()
        // A request that has failed may have changed some settings, too. It keeps its own error.
        && response.status().is_success()
    {
        return ApiError::Unavailable.into_response();
    }
    response
}

#[derive(Deserialize)]
pub(crate) struct TopicPath {
    vhost: String,
    name: String,
}

type SubscriptionPath = Path<(String, String, String)>;

/// A request about a topic or one of its subscriptions.
type Target = (ApiState, Caller, Path<TopicPath>);

async fn open((api, caller, path): &Target) -> Result<Box<dyn TopicOperations>, ApiError> {
    let caller = caller.for_sns(api, &path.vhost).await?;
    Ok(api.sns()?.topic(caller, path.name.clone()))
}

#[derive(Deserialize)]
pub(crate) struct Shown {
    /// `false` leaves them out.
    subscriptions: Option<bool>,
}

pub(super) async fn get(
    target: Target,
    Query(shown): Query<Shown>,
) -> Result<Json<TopicDetails>, ApiError> {
    Ok(Json(open(&target).await?.get(shown.subscriptions.unwrap_or(true)).await?))
}

pub(super) async fn put(
    target: Target,
    body: Body<Unchecked<PutTopic>>,
) -> Result<CreatedOrUpdated, ApiError> {
    Ok(created_or_updated(open(&target).await?.put(decode(body)?).await?))
}

pub(super) async fn delete(target: Target, _: NoBody) -> Result<StatusCode, ApiError> {
    open(&target).await?.delete().await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn publish(
    target: Target,
    body: Body<Unchecked<PublishToTopic>>,
) -> Result<Json<AcceptedMessage>, ApiError> {
    let (topic, message, (api, caller, path)) = (open(&target).await?, decode(body)?, &target);
    let variants: usize = message.protocol_messages.values().map(String::len).sum();
    caller.admit_publish(api, &path.vhost, message.message.len() + variants).await?;
    Ok(Json(topic.publish(message).await?))
}

pub(super) async fn test(
    target: Target,
    body: Body<Unchecked<TestFilterPolicies>>,
) -> Result<Json<Vec<FilterVerdict>>, ApiError> {
    Ok(Json(open(&target).await?.test(decode(body)?).await?))
}

pub(super) async fn subscribe(
    target: Target,
    body: Body<Unchecked<SubscribeToTopic>>,
) -> Result<(StatusCode, Json<TopicSubscription>), ApiError> {
    let created = open(&target).await?.subscribe(decode(body)?).await?;
    Ok((StatusCode::CREATED, Json(created)))
}

pub(super) async fn get_subscription(
    target: Target,
    Path((_, _, id)): SubscriptionPath,
    _: NoBody,
) -> Result<Json<TopicSubscriptionDetails>, ApiError> {
    Ok(Json(open(&target).await?.subscription(id).await?))
}

pub(super) async fn change(
    target: Target,
    Path((_, _, id)): SubscriptionPath,
    body: Body<Unchecked<UpdateSubscription>>,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.update_subscription(id, decode(body)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn unsubscribe(
    target: Target,
    Path((_, _, id)): SubscriptionPath,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.unsubscribe(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn request_confirmation(
    target: Target,
    Path((_, _, id)): SubscriptionPath,
    _: NoBody,
) -> Result<StatusCode, ApiError> {
    open(&target).await?.request_confirmation(id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// The virtual host and the topic that a list is limited to.
#[derive(Default, Deserialize)]
pub(crate) struct Scope {
    vhost: Option<String>,
    name: Option<String>,
}

impl Scope {
    async fn vhosts(&self, api: &Api, caller: &Caller) -> Result<Vec<Arc<str>>, ApiError> {
        match self.vhost.as_deref() {
            Some(vhost) => caller.must_see(api, vhost).await.map(|()| vec![vhost.into()]),
            None => vhosts::seen_by(caller, api).await,
        }
    }
}

pub(super) async fn list(
    State(api): ApiState,
    caller: Caller,
    scope: Option<Path<Scope>>,
    part: Part,
) -> Result<List<TopicSummary>, ApiError> {
    let scope = scope.map(|Path(scope)| scope).unwrap_or_default();
    let vhosts = scope.vhosts(&api, &caller).await?;
    lists::respond(part, api.sns()?.list(caller.user, vhosts)).await
}

#[derive(Deserialize)]
pub(crate) struct Subscriber {
    /// Only the subscriptions of this queue.
    queue_arn: Option<String>,
}

/// The account and the name in a queue's ARN. Its region is whatever a client has chosen.
fn queue_in(arn: &str) -> Option<&str> {
    match arn.splitn(5, ':').collect::<Vec<_>>()[..] {
        ["arn", _, "sqs", _, queue] => Some(queue),
        _ => None,
    }
}

pub(super) async fn list_subscriptions(
    State(api): ApiState,
    caller: Caller,
    scope: Option<Path<Scope>>,
    Query(subscriber): Query<Subscriber>,
    part: Part,
) -> Result<List<TopicSubscription>, ApiError> {
    let scope = scope.map(|Path(scope)| scope).unwrap_or_default();
    let vhosts = scope.vhosts(&api, &caller).await?;
    let list = api.sns()?.list_subscriptions(caller.user, vhosts, scope.name);
    let Some(arn) = subscriber.queue_arn else { return lists::respond(part, list).await };
    let invalid =
        || ApiError::Invalid("queue_arn: expected arn:aws:sqs:REGION:ACCOUNT:NAME".to_owned());
    let queue = queue_in(&arn).ok_or_else(invalid)?.to_owned();
    lists::respond_where(part, list, move |list, row| {
        list.text(row, field!(TopicSubscription, endpoint)).and_then(queue_in)
            == Some(queue.as_str())
    })
    .await
}
