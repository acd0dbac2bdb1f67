//! Topics for the management API, in JSON. Changes need the same permissions as in SNS.

use std::sync::Arc;

use isthmus_broker::{Author, User};
use isthmus_filter_policy::{Document, FilterPolicy, Scope};
use isthmus_model::CommandError;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::actor::{Actor, Need, stored_subscriber};
use super::attributes::Attributes;
use super::catalog::{SLICE, Scan, Selection, after};
use super::changes::tagged;
use super::subscription::{Protocol, Subscription};
use super::topic::{DEFAULT_REGION, Topic};
use super::{INVALID, invalid, routing};
use crate::endpoint::Shared;
use crate::error::{Code, Error};

/// Subscriptions of a topic that are shown.
const SHOWN_MAX: usize = 1_000;

/// The names in a route's path, with what it asks for.
#[derive(Deserialize)]
struct Request {
    vhost: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    id: String,
    request: Operation,
}

/// Each has the body of the request.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Operation {
    List {},
    Get {},
    Put {
        region: Option<String>,
        #[serde(default)]
        attributes: Map<String, Value>,
        #[serde(default)]
        tags: Attributes,
    },
    Delete {},
    Subscribe {
        protocol: String,
        endpoint: String,
        #[serde(default)]
        attributes: Map<String, Value>,
    },
    Change {
        attributes: Map<String, Value>,
    },
    Unsubscribe {},
    Test(Test),
}

/// A message that is compared with filter policies, and not published.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Test {
    attributes: Map<String, Value>,
    body: String,
    /// A policy to try in place of those of the subscriptions.
    policy: Option<Value>,
    scope: Option<String>,
}

/// SNS has texts only, where JSON invites booleans and objects.
fn text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

pub(super) fn texts(attributes: Map<String, Value>) -> Attributes {
    attributes.into_iter().map(|(name, value)| (name, text(value))).collect()
}

/// Executes a request of a user who may see its virtual host.
pub(crate) async fn manage(
    shared: Arc<Shared>,
    user: Arc<dyn User>,
    author: Option<Author>,
    request: Value,
) -> Result<Value, CommandError> {
    let Request { vhost, name, id, request } = serde_json::from_value(request)
        .map_err(|error| CommandError::Invalid(error.to_string()))?;
    let (account, vhost) = (shared.accounts.of(&vhost).into_owned(), vhost.into());
    let actor = Actor {
        shared: &shared,
        user: &user,
        vhost,
        account,
        call: None,
        author,
        tag_change: None,
    };
    execute(&actor, &name, &id, request).await.map_err(command_error)
}

/// An error of SNS in the terms of the management API.
pub(super) fn command_error(error: Error) -> CommandError {
    let why = error.message.trim_start_matches(INVALID).trim_start_matches("Attributes Reason: ");
    let why = why.replacen(" Reason:", ":", 1);
    match error.for_sns().code {
        Code::NOT_FOUND => CommandError::NotFound(why),
        Code::AUTHORIZATION_ERROR => CommandError::Refused(why),
        Code::ServiceUnavailable if !why.ends_with(isthmus_model::NOT_YET) => {
            CommandError::NotLeader
        }
        _ => CommandError::Invalid(why),
    }
}

async fn execute(
    actor: &Actor<'_>,
    name: &str,
    id: &str,
    operation: Operation,
) -> Result<Value, Error> {
    let existing = actor.shared.sns.catalog().topic(&actor.vhost, name);
    match operation {
        Operation::List {} => return Ok(list(actor).await),
        Operation::Get {} => return get(actor, &*existing?).await,
        Operation::Test(message) => return test(actor, &*existing?, message).await,
        Operation::Put { attributes, tags, .. } if existing.is_ok() => {
            actor
                .change_topic(name, |topic| tagged(&topic.with(&texts(attributes))?, tags))
                .await?;
        }
        Operation::Put { region, attributes, tags } => {
            let region = region.as_deref().unwrap_or(DEFAULT_REGION);
            let arn = actor.create_topic(name, region, &texts(attributes), tags).await?;
            return Ok(json!({ "arn": arn }));
        }
        Operation::Delete {} => actor.delete_topic(name).await?,
        Operation::Subscribe { protocol, mut endpoint, attributes } => {
            let protocol = Protocol::parse(&protocol)?;
            if protocol == Protocol::Sqs && !endpoint.starts_with("arn:") {
                endpoint = queue_arn_prefix(actor, &*existing?) + &endpoint;
            }
            let made = actor.subscribe(name, protocol, &endpoint, &texts(attributes)).await?;
            return Ok(show(actor, &made));
        }
        Operation::Change { attributes } => {
            actor.set_subscription_attributes(name, id, &texts(attributes)).await?;
        }
        Operation::Unsubscribe {} => actor.unsubscribe(name, id).await?,
    }
    Ok(Value::Null)
}

/// The ARN of a queue beside the topic, without its name.
fn queue_arn_prefix(actor: &Actor<'_>, topic: &Topic) -> String {
    crate::address::arn(topic.region(), &actor.account, "")
}

async fn list(actor: &Actor<'_>) -> Value {
    let (mut rows, mut last) = (Vec::new(), Topic::key(&actor.vhost, ""));
    loop {
        let next = after(&actor.shared.sns.catalog().topics, last).next().cloned();
        let Some(topic) = next else { return rows.into() };
        rows.push(summary(actor.shared, &topic).await);
        last = topic.key.clone();
        tokio::task::consume_budget().await;
    }
}

/// Calls `each` with the subscriptions of a topic, a slice at a time.
async fn visit(shared: &Shared, topic: &Topic, mut each: impl FnMut(Vec<Arc<Subscription>>)) {
    let mut scan = Scan::new(Selection::Topic(topic.key.clone()));
    loop {
        let slice = scan.next(&shared.sns.catalog(), SLICE);
        each(slice);
        if scan.is_done() {
            return;
        }
        tokio::task::yield_now().await;
    }
}

async fn summary(shared: &Shared, topic: &Topic) -> Value {
    let [confirmed, pending, _] = shared.sns.catalog().counts(&topic.key);
    let mut failing = 0;
    visit(shared, topic, |slice| {
        failing += slice.iter().filter(|one| one.status.lock().problem().is_some()).count();
    })
    .await;
    json!({
        "name": &*topic.key.name,
        "vhost": &*topic.key.vhost,
        "arn": topic.arn,
        "fifo": topic.is_fifo(),
        "subscriptions_confirmed": confirmed,
        "subscriptions_pending": pending,
        "subscriptions_failing": failing,
    })
}

/// The URLs of endpoints often hold secrets, so seeing the virtual host is not enough.
async fn subscriptions(actor: &Actor<'_>, topic: &Topic) -> Result<Vec<Arc<Subscription>>, Error> {
    if !actor.user.tags().iter().any(|tag| tag == "administrator") {
        actor.may(Need::Any, &topic.key.name).await?;
    }
    let mut first = Vec::new();
    visit(actor.shared, topic, |slice| {
        first.extend(slice);
        first.sort_by(|one, other| one.endpoint.cmp(&other.endpoint));
        first.truncate(SHOWN_MAX);
    })
    .await;
    Ok(first)
}

fn show(actor: &Actor<'_>, subscription: &Subscription) -> Value {
    let subscriber = stored_subscriber(&subscription.subscriber).ok();
    let status = subscription.status.lock();
    json!({
        "id": subscription.id(),
        "arn": subscription.arn,
        "protocol": subscription.protocol.name(),
        "endpoint": actor.shown_endpoint(subscription),
        "queue": routing::local_queue(actor.shared, subscription),
        "state": if subscription.state.is_active() { "confirmed" } else { subscription.state.name() },
        "user": subscriber.as_ref().map(|subscriber| subscriber.user()),
        "attributes": subscription.attributes,
        "direct": status.direct,
        "delivered": status.delivered,
        "failed_attempts": status.failed_attempts,
        "dead_lettered": status.dead_lettered,
        "dropped": status.dropped,
        "problem": status.problem(),
    })
}

async fn get(actor: &Actor<'_>, topic: &Topic) -> Result<Value, Error> {
    let all = subscriptions(actor, topic).await?;
    let client = super::service_client(&actor.shared.broker, &actor.vhost).await?;
    let mut rows = Vec::new();
    for subscription in &all {
        let mut row = show(actor, subscription);
        let described = client.describe_queue(&subscription.outbox()).await.ok();
        row["waiting"] = described.map(|queue| queue.ready + queue.taken + queue.delayed).into();
        rows.push(row);
    }
    let mut shown = summary(actor.shared, topic).await;
    shown["attributes"] = json!(topic.attributes);
    shown["tags"] = json!(topic.tags);
    shown["queue_arn_prefix"] = queue_arn_prefix(actor, topic).into();
    shown["subscriptions"] = rows.into();
    Ok(shown)
}

async fn test(actor: &Actor<'_>, topic: &Topic, test: Test) -> Result<Value, Error> {
    let body = Document::of_body(test.body.as_bytes());
    let attributes = Document::of_attributes(test.attributes, false);
    let mismatch = |policy: FilterPolicy| match policy.scope() {
        Scope::Attributes => policy.mismatch(&attributes),
        Scope::Body => policy.mismatch(&body),
    };
    if let Some(policy) = test.policy {
        let scope = test.scope.as_deref().map_or(Some(Scope::default()), Scope::from_name);
        let scope =
            scope.ok_or_else(|| invalid("scope must be MessageAttributes or MessageBody"))?;
        let reason = mismatch(FilterPolicy::parse(&text(policy), scope).map_err(invalid)?);
        return Ok(json!([{ "matches": reason.is_none(), "reason": reason }]));
    }
    let verdict = |one: Arc<Subscription>| {
        let reason = match one.state.is_active() {
            true => one.filter()?.and_then(mismatch),
            false => Some("the subscription is not confirmed".to_owned()),
        };
        let (id, matches) = (one.id(), reason.is_none());
        let endpoint = routing::local_queue(actor.shared, &one)
            .map_or_else(|| actor.shown_endpoint(&one), Into::into);
        Ok(json!({ "id": id, "endpoint": endpoint, "matches": matches, "reason": reason }))
    };
    subscriptions(actor, topic).await?.into_iter().map(verdict).collect()
}
