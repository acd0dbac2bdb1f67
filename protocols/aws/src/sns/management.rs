//! Topics for the management API, in JSON. Changes need the same permissions as in SNS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use isthmus_broker::{Author, User};
use isthmus_filter_policy::{Document, FilterPolicy, Scope};
use isthmus_model::CommandError;
use isthmus_notify::push::Platform;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::actor::Actor;
use super::attributes::Attributes;
use super::catalog::Selection;
use super::changes::tagged;
use super::listing::{Item, with_backlogs};
use super::rows::{SubscriptionRow, TopicRow, may_see_subscriptions, visit};
use super::subscription::{FILTER_POLICY, Protocol, State, Subscription, no_subscription};
use super::topic::{DEFAULT_REGION, Topic};
use super::{INVALID, archive, invalid, publish, routing};
use crate::endpoint::Shared;
use crate::error::{Code, Error};
use crate::firehose;

/// Subscriptions that a topic or a test shows.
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
    Get {
        subscriptions: bool,
    },
    Put(Put),
    Delete {},
    Publish(Publish),
    Subscribe {
        protocol: String,
        endpoint: String,
        #[serde(default)]
        attributes: Map<String, Value>,
    },
    GetSubscription {},
    Change {
        attributes: Map<String, Value>,
    },
    RequestConfirmation {},
    Unsubscribe {},
    Test(Test),
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Put {
    region: Option<String>,
    attributes: Map<String, Value>,
    /// Null removes a tag.
    tags: BTreeMap<String, Option<String>>,
    /// Refuses to change a topic that exists.
    create_only: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Publish {
    message: String,
    subject: Option<String>,
    group_id: Option<String>,
    deduplication_id: Option<String>,
    #[serde(default)]
    attributes: Map<String, Value>,
    /// What subscribers of some protocols get instead of `message`.
    #[serde(default)]
    protocol_messages: Attributes,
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
    let actor = Actor::of_user(&shared, &user, &vhost, author);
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
        Operation::Get { subscriptions } => return get(actor, &existing?, subscriptions).await,
        Operation::Test(message) => return test(actor, &*existing?, message).await,
        Operation::Put(asked) => return put(actor, name, existing.is_ok(), asked).await,
        Operation::Delete {} => actor.delete_topic(name).await?,
        Operation::Publish(message) => {
            return publish::for_operator(actor, name, &parameters(message)?.to_string()).await;
        }
        Operation::Subscribe { protocol, mut endpoint, attributes } => {
            let protocol = Protocol::parse(&protocol)?;
            if protocol == Protocol::Sqs && !endpoint.starts_with("arn:") {
                endpoint = queue_arn_prefix(actor, &*existing?) + &endpoint;
            } else if protocol == Protocol::Firehose && !endpoint.starts_with("arn:") {
                let (topic, account) = (existing?, &actor.account);
                endpoint =
                    firehose::Arn { region: topic.region(), account, name: &endpoint }.to_string();
            }
            let created = actor.subscribe(name, protocol, &endpoint, &texts(attributes)).await?;
            // The catalog's copy has the delivery status.
            let stored = actor.shared.sns.catalog().subscriptions.get(&created.key).cloned();
            let row = SubscriptionRow::new(actor, stored.unwrap_or_else(|| Arc::new(created)));
            return Ok(row.show(actor.shared));
        }
        Operation::GetSubscription {} => return get_subscription(actor, &*existing?, id).await,
        Operation::Change { attributes } => {
            actor.set_subscription_attributes(name, id, &texts(attributes)).await?;
        }
        Operation::RequestConfirmation {} => {
            let (_, pending) = actor.own_subscription(name, id).await?;
            if pending.state != State::Pending {
                return Err(invalid("the subscription is already confirmed"));
            }
            actor.subscribe(name, pending.protocol, &pending.endpoint, &Attributes::new()).await?;
        }
        Operation::Unsubscribe {} => actor.unsubscribe(name, id).await?,
    }
    Ok(Value::Null)
}

async fn put(actor: &Actor<'_>, name: &str, exists: bool, asked: Put) -> Result<Value, Error> {
    let Put { region, attributes, tags, create_only } = asked;
    let attributes = texts(attributes);
    let set = tags.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
    if !exists {
        let region = region.as_deref().unwrap_or(DEFAULT_REGION);
        return Ok(json!({ "arn": actor.create_topic(name, region, &attributes, set).await? }));
    }
    if create_only {
        return Err(invalid(format!("a topic named '{name}' already exists")));
    }
    let edit = |topic: &Topic| {
        let mut topic = topic.with(&attributes)?;
        topic.tags.retain(|key, _| !tags.contains_key(key));
        tagged(&topic, set)
    };
    actor.change_topic(name, edit).await?;
    Ok(Value::Null)
}

/// A message as the parameters of Publish.
fn parameters(asked: Publish) -> Result<Value, Error> {
    let Publish { mut message, subject, group_id, deduplication_id, attributes, .. } = asked;
    let mut by_protocol = asked.protocol_messages;
    let is_known = |key: &&String| {
        Protocol::ALL.iter().any(|protocol| protocol.name() == key.as_str())
            || Platform::NAMES.contains(&key.as_str())
    };
    if let Some(unknown) = by_protocol.keys().find(|key| !is_known(key)) {
        let (protocols, platforms) = (Protocol::ALL.map(Protocol::name), Platform::NAMES);
        let all = format!("{}, {}", protocols.join(", "), platforms.join(", "));
        return Err(invalid(format!("protocol_messages: '{unknown}' is not one of {all}")));
    }
    let structure = (!by_protocol.is_empty() && !message.is_empty()).then_some("json");
    if structure.is_some() {
        by_protocol.insert("default".to_owned(), message);
        message = json!(by_protocol).to_string();
    }
    let typed = |(name, value): (String, Value)| {
        let kind = match value {
            // It has a `DataType` of its own.
            Value::Object(_) => return (name, value),
            Value::Number(_) => "Number",
            Value::Array(_) => "String.Array",
            _ => "String",
        };
        (name, json!({ "DataType": kind, "StringValue": text(value) }))
    };
    let attributes: Map<String, Value> = attributes.into_iter().map(typed).collect();
    Ok(json!({
        "Message": message,
        "MessageStructure": structure,
        "Subject": subject,
        "MessageGroupId": group_id,
        "MessageDeduplicationId": deduplication_id,
        "MessageAttributes": { "entry": attributes },
    }))
}

/// The ARN of a queue beside the topic, without its name.
fn queue_arn_prefix(actor: &Actor<'_>, topic: &Topic) -> String {
    crate::address::arn(topic.region(), &actor.account, "")
}

/// Up to [`SHOWN_MAX`] subscriptions by their endpoints. Those that `matter` are left out last.
async fn first_subscriptions(
    actor: &Actor<'_>,
    topic: &Topic,
    matters: fn(&Subscription) -> bool,
) -> Vec<SubscriptionRow> {
    let mut first: Vec<(bool, SubscriptionRow)> = Vec::new();
    visit(actor.shared, Selection::Topic(topic.key.clone()), |slice| {
        let rows = slice.into_iter().map(|one| (!matters(&one), SubscriptionRow::new(actor, one)));
        first.extend(rows);
        first.sort_by(|(a, one), (b, other)| (a, one.endpoint()).cmp(&(b, other.endpoint())));
        first.truncate(SHOWN_MAX);
    })
    .await;
    let mut first: Vec<_> = first.into_iter().map(|(_, row)| row).collect();
    first.sort_by(|one, other| one.endpoint().cmp(other.endpoint()));
    first
}

async fn get(
    actor: &Actor<'_>,
    topic: &Arc<Topic>,
    with_subscriptions: bool,
) -> Result<Value, Error> {
    may_see_subscriptions(actor, &topic.key.name).await?;
    let mut shown = TopicRow::of(actor.shared, topic).await.show(actor.shared);
    shown["attributes"] = json!(topic.attributes);
    shown["archive"] = archive::show(actor.shared, topic).await?;
    shown["tags"] = json!(topic.tags);
    shown["queue_arn_prefix"] = queue_arn_prefix(actor, topic).into();
    shown["dead_lettered"] = topic.counts.dead_lettered.load(Ordering::Relaxed).into();
    shown["dropped"] = topic.counts.dropped.load(Ordering::Relaxed).into();
    if with_subscriptions {
        let rows = first_subscriptions(actor, topic, |_| true).await;
        let items = rows.iter().map(|row| row as &dyn Item).collect();
        shown["subscriptions"] = with_backlogs(actor.shared, items).await?.into();
    }
    Ok(shown)
}

async fn get_subscription(actor: &Actor<'_>, topic: &Topic, id: &str) -> Result<Value, Error> {
    may_see_subscriptions(actor, &topic.key.name).await?;
    let key = Subscription::key(&actor.vhost, &topic.key.name, id);
    let found = actor.shared.sns.catalog().subscriptions.get(&key).cloned();
    let row = SubscriptionRow::new(actor, found.ok_or_else(no_subscription)?);
    let mut shown = with_backlogs(actor.shared, vec![&row]).await?.pop().unwrap_or_default();
    let delivery = row.subscription.delivery(topic).map(|policy| policy.shown_for_subscription());
    shown["effective_delivery_policy"] = delivery.into();
    shown["queue_arn_prefix"] = queue_arn_prefix(actor, topic).into();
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
    may_see_subscriptions(actor, &topic.key.name).await?;
    let verdict = |row: SubscriptionRow| {
        let one = &row.subscription;
        let reason = match one.state.is_active() {
            true if one.is_paused() => Some("a replay with an end has paused it".to_owned()),
            true => one.filter()?.and_then(mismatch),
            false => Some("the subscription is not confirmed".to_owned()),
        };
        let blocked = one.status.lock().blocked.clone();
        Ok(json!({
            "id": one.id(),
            "protocol": one.protocol.name(),
            "endpoint": routing::local_queue(actor.shared, one).unwrap_or(row.endpoint()),
            "matches": reason.is_none(),
            "reason": reason,
            "blocked": blocked,
        }))
    };
    let may_miss = |one: &Subscription| {
        one.get(FILTER_POLICY).is_some() || one.status.lock().blocked.is_some()
    };
    first_subscriptions(actor, topic, may_miss).await.into_iter().map(verdict).collect()
}
