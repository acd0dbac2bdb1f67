//! Topics for the management API. Changes need the same permissions as in SNS.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::TryFutureExt;
use isthmus_api::aws::{Pending, PendingList, SnsCaller, TopicOperations};
use isthmus_api::sns::{
    CreatedArn, FilterVerdict, PublishToTopic, PutTopic, SubscribeToTopic, TestFilterPolicies,
    TestedSubscription, TopicDetails, TopicSubscription, TopicSubscriptionDetails, TopicSummary,
    UpdateSubscription,
};
use isthmus_api::sqs::AcceptedMessage;
use isthmus_broker::User;
use isthmus_filter_policy::{Document, FilterPolicy, Scope};
use isthmus_model::CommandError;
use isthmus_notify::push::Platform;
use serde_json::{Map, Value, json};

use super::actor::{Actor, Need};
use super::attributes::Attributes;
use super::catalog::Selection;
use super::changes::tagged;
use super::listing::{Item, listing, with_backlogs};
use super::rows::{self, SubscriptionRow, TopicRow, may_see_subscriptions, visit};
use super::subscription::{
    FILTER_POLICY, Protocol, State, Subscription, no_subscription, queue_of,
};
use super::topic::{DEFAULT_REGION, Topic};
use super::{INVALID, QUEUE_PREFIX, archive, invalid, mobile, publish, routing};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;
use crate::firehose;

/// Subscriptions that a topic or a test shows.
const SHOWN_MAX: usize = 1_000;

/// The outboxes of the subscriptions that have this dead-letter queue.
pub(crate) fn dead_letter_sources(shared: &Shared, vhost: &str, queue: &str) -> Vec<String> {
    let all = Vec::from_iter(shared.sns().catalog().subscriptions.values().cloned());
    let account = shared.accounts.of(vhost);
    let is_target = |arn: String| queue_of(&arn) == Some((&*account, queue));
    let sources = all.iter().filter(|it| it.dead_letter_queue().is_some_and(is_target));
    sources.map(|subscription| subscription.outbox()).collect()
}

/// A user of the management API.
pub(crate) struct Operator {
    pub(crate) shared: Arc<Shared>,
    pub(crate) caller: SnsCaller,
}

impl Operator {
    pub(super) fn actor(&self) -> Actor<'_> {
        let SnsCaller { user, author, vhost } = &self.caller;
        Actor::of_user(&self.shared, user, vhost, author.clone())
    }
}

pub(crate) struct ManagedTopic {
    pub(crate) operator: Operator,
    pub(crate) name: String,
}

impl ManagedTopic {
    fn actor(&self) -> Actor<'_> {
        self.operator.actor()
    }

    fn topic(&self) -> Result<Arc<Topic>, Error> {
        self.operator.shared.sns().catalog().topic(&self.operator.caller.vhost, &self.name)
    }
}

impl TopicOperations for ManagedTopic {
    fn get(&self, with_subscriptions: bool) -> Pending<'_, TopicDetails> {
        pending(async move { get(&self.actor(), &self.topic()?, with_subscriptions).await })
    }

    fn put(&self, request: PutTopic) -> Pending<'_, Option<CreatedArn>> {
        pending(async move { put(&self.actor(), &self.name, self.topic().is_ok(), request).await })
    }

    fn delete(&self) -> Pending<'_, ()> {
        pending(async move { self.actor().delete_topic(&self.name).await })
    }

    fn publish(&self, message: PublishToTopic) -> Pending<'_, AcceptedMessage> {
        pending(async move {
            let parameters = parameters(message)?.to_string();
            publish::for_operator(&self.actor(), &self.name, &parameters).await
        })
    }

    fn test(&self, message: TestFilterPolicies) -> Pending<'_, Vec<FilterVerdict>> {
        pending(async move { test(&self.actor(), &*self.topic()?, message).await })
    }

    fn subscribe(&self, request: SubscribeToTopic) -> Pending<'_, TopicSubscription> {
        pending(async move {
            let SubscribeToTopic { protocol, mut endpoint, attributes, create_only } = request;
            let actor = &self.actor();
            let protocol = Protocol::parse(&protocol)?;
            if protocol == Protocol::Sqs && !endpoint.starts_with("arn:") {
                endpoint = queue_arn_prefix(actor, &*self.topic()?) + &endpoint;
            } else if protocol == Protocol::Firehose && !endpoint.starts_with("arn:") {
                let (topic, account) = (self.topic()?, &actor.account);
                endpoint =
                    firehose::Arn { region: topic.region(), account, name: &endpoint }.to_string();
            }
            if create_only {
                let topic = actor.topic(Need::Read, &self.name).await?;
                let endpoint = mobile::normalized(protocol, &endpoint);
                let old = actor.shared.sns().catalog().of_endpoint(&topic, protocol, &endpoint);
                if let Some(old) = old.filter(|old| old.state != State::Unsubscribed)
                    && !actor.has_lapsed(&old).await
                {
                    return Err(invalid("a subscription of this endpoint already exists"));
                }
            }
            let created =
                actor.subscribe(&self.name, protocol, &endpoint, &texts(attributes)).await?;
            // The catalog's copy has the delivery status.
            let stored = actor.shared.sns().catalog().subscriptions.get(&created.key).cloned();
            let row = SubscriptionRow::new(actor, stored.unwrap_or_else(|| Arc::new(created)));
            Ok(row.show(actor.shared))
        })
    }

    fn subscription(&self, id: String) -> Pending<'_, TopicSubscriptionDetails> {
        pending(async move { get_subscription(&self.actor(), &*self.topic()?, &id).await })
    }

    fn update_subscription(&self, id: String, request: UpdateSubscription) -> Pending<'_, ()> {
        pending(async move {
            let attributes = texts(request.attributes);
            self.actor().set_subscription_attributes(&self.name, &id, &attributes).await
        })
    }

    fn request_confirmation(&self, id: String) -> Pending<'_, ()> {
        pending(async move {
            let (actor, name) = (self.actor(), &self.name);
            let (_, own) = actor.own_subscription(name, &id).await?;
            if own.state != State::Pending {
                return Err(invalid("the subscription is already confirmed"));
            }
            actor.subscribe(name, own.protocol, &own.endpoint, &Attributes::new()).await.map(drop)
        })
    }

    fn unsubscribe(&self, id: String) -> Pending<'_, ()> {
        pending(async move { self.actor().unsubscribe(&self.name, &id).await })
    }
}

pub(crate) fn list(
    shared: &Arc<Shared>,
    user: Arc<dyn User>,
    vhosts: Vec<Arc<str>>,
) -> PendingList<'_, TopicSummary> {
    pending(async move {
        let mut items = Vec::new();
        for vhost in &vhosts {
            rows::add_topics(&Actor::of_user(shared, &user, vhost, None), &mut items).await;
        }
        Ok(listing(shared, items))
    })
}

pub(crate) fn list_subscriptions(
    shared: &Arc<Shared>,
    user: Arc<dyn User>,
    vhosts: Vec<Arc<str>>,
    topic: Option<String>,
) -> PendingList<'_, TopicSubscription> {
    pending(async move {
        let mut items = Vec::new();
        for vhost in &vhosts {
            let actor = Actor::of_user(shared, &user, vhost, None);
            rows::add_subscriptions(&actor, topic.as_deref(), &mut items).await?;
        }
        Ok(listing(shared, items))
    })
}

/// Parked notifications need the right to change their subscription, and to read its topic. Those
/// without a subscription, such as direct SMS, are for administrators.
pub(crate) fn check_parked(operator: Operator, queue: String) -> Pending<'static, ()> {
    pending(async move {
        let (actor, id) = (operator.actor(), queue.strip_prefix(QUEUE_PREFIX).unwrap_or_default());
        let found = actor.shared.sns().catalog().of_id(&actor.vhost, id);
        match found.filter(|subscription| subscription.ended_s.is_none()) {
            Some(subscription) => {
                actor.own_subscription(subscription.topic(), id).await?;
                actor.may(Need::Read, subscription.topic()).await
            }
            None if rows::is_administrator(&actor) => Ok(()),
            None => {
                let why = format!("only administrators may use the parked messages of '{queue}'");
                Err(Error::new(Code::AccessDenied, why))
            }
        }
    })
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

pub(super) fn pending<'a, T>(
    operation: impl Future<Output = Result<T, Error>> + Send + 'a,
) -> Pending<'a, T> {
    Box::pin(operation.map_err(command_error))
}

/// An error of SNS in the terms of the management API.
pub(super) fn command_error(error: Error) -> CommandError {
    let why =
        error.explanation().trim_start_matches(INVALID).trim_start_matches("Attributes Reason: ");
    let why = why.replacen(" Reason:", ":", 1);
    let error = error.for_sns();
    match error.code {
        Code::NOT_FOUND => CommandError::NotFound(why),
        Code::AUTHORIZATION_ERROR => CommandError::Refused(why),
        Code::ServiceUnavailable => CommandError::NotLeader,
        _ => CommandError::Invalid(why),
    }
}

async fn put(
    actor: &Actor<'_>,
    name: &str,
    exists: bool,
    request: PutTopic,
) -> Result<Option<CreatedArn>, Error> {
    let PutTopic { region, attributes, tags, create_only } = request;
    let attributes = texts(attributes);
    let set = tags.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
    if !exists {
        let region = region.as_deref().unwrap_or(DEFAULT_REGION);
        let arn = actor.create_topic(name, region, &attributes, set).await?;
        return Ok(Some(CreatedArn { arn }));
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
    Ok(None)
}

/// A message as the parameters of Publish.
fn parameters(request: PublishToTopic) -> Result<Value, Error> {
    let PublishToTopic { mut message, subject, group_id, deduplication_id, attributes, .. } =
        request;
    let mut by_protocol = request.protocol_messages;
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
    crate::common::address::arn(topic.region(), &actor.account, "")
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
) -> Result<TopicDetails, Error> {
    may_see_subscriptions(actor, &topic.key.name).await?;
    let mut subscriptions = None;
    if with_subscriptions {
        let rows = first_subscriptions(actor, topic, |_| true).await;
        subscriptions = Some(with_backlogs(actor.shared, rows.iter().collect()).await?);
    }
    Ok(TopicDetails {
        summary: TopicRow::of(actor.shared, topic).await.show(actor.shared),
        attributes: topic.reported_attributes(actor.shared.reports_encryption()),
        tags: topic.tags.clone(),
        archive: archive::show(actor.shared, topic).await?,
        queue_arn_prefix: queue_arn_prefix(actor, topic),
        dead_lettered: topic.counts.dead_lettered.load(Ordering::Relaxed),
        dropped: topic.counts.dropped.load(Ordering::Relaxed),
        subscriptions,
    })
}

async fn get_subscription(
    actor: &Actor<'_>,
    topic: &Topic,
    id: &str,
) -> Result<TopicSubscriptionDetails, Error> {
    may_see_subscriptions(actor, &topic.key.name).await?;
    let key = Subscription::key(&actor.vhost, &topic.key.name, id);
    let found = actor.shared.sns().catalog().subscriptions.get(&key).cloned();
    let row = SubscriptionRow::new(actor, found.ok_or_else(no_subscription)?);
    let delivery = row.subscription.delivery(topic).map(|policy| policy.shown_for_subscription());
    Ok(TopicSubscriptionDetails {
        subscription: with_backlogs(actor.shared, vec![&row]).await?.remove(0),
        effective_delivery_policy: delivery,
        queue_arn_prefix: queue_arn_prefix(actor, topic),
    })
}

async fn test(
    actor: &Actor<'_>,
    topic: &Topic,
    test: TestFilterPolicies,
) -> Result<Vec<FilterVerdict>, Error> {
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
        return Ok(vec![FilterVerdict { matches: reason.is_none(), reason, subscription: None }]);
    }
    may_see_subscriptions(actor, &topic.key.name).await?;
    let verdict = |row: SubscriptionRow| {
        let one = &row.subscription;
        let reason = match one.state.is_active() {
            true if one.is_paused() => Some("a replay with an end has paused it".to_owned()),
            true => one.filter()?.and_then(mismatch),
            false => Some("the subscription is not confirmed".to_owned()),
        };
        let subscription = Some(TestedSubscription {
            id: one.id().to_owned(),
            protocol: one.protocol.name().to_owned(),
            endpoint: routing::local_queue(actor.shared, one).unwrap_or(row.endpoint()).to_owned(),
            blocked: one.status.lock().blocked.clone(),
        });
        Ok(FilterVerdict { matches: reason.is_none(), reason, subscription })
    };
    let may_miss = |one: &Subscription| {
        one.get(FILTER_POLICY).is_some() || one.status.lock().blocked.is_some()
    };
    first_subscriptions(actor, topic, may_miss).await.into_iter().map(verdict).collect()
}
