//! Whether a subscription may get messages, and by which binding.

use isthmus_broker::topology::is_service_queue;
use isthmus_broker::{Access, Client};
use isthmus_model::{BindingDef, CommandError, Destination, Table, Value, binding};
use isthmus_notify::outbound::aws::FunctionArn;

use super::actor::{Need, stored_subscriber};
use super::filter::SCOPE;
use super::mark::{Mark, mix};
use super::subscription::{FILTER_POLICY, Protocol, Subscription, queue_of};
use super::topic::Topic;
use super::{EXCHANGE, QUEUE_PREFIX, functions, wrong_endpoint};
use crate::common::access::Route;
use crate::common::error::Error;
use crate::common::head::parse_uuid;
use crate::common::queue::Queue;
use crate::common::shared::Shared;
use crate::firehose;

/// The argument of a binding with the id of its subscription.
pub(super) const SUBSCRIPTION: &str = "x-sns-subscription";

/// The way from a topic to the queue `arn`, as policies see it.
pub(super) fn route<'r>(
    account: &'r str,
    topic: &'r str,
    arn: &'r str,
) -> Result<Route<'r>, Error> {
    let queue = queue_of(arn).filter(|(_, name)| !is_service_queue(name));
    let (queue_account, queue) =
        queue.ok_or_else(|| wrong_endpoint("SQS", "the name or ARN of a queue"))?;
    let region = arn.split(':').nth(3).unwrap_or_default();
    Ok(Route { topic_account: account, topic, queue_account, queue, region })
}

async fn access_of(shared: &Shared, subscription: &Subscription) -> Result<Box<dyn Access>, Error> {
    stored_subscriber(&subscription.subscriber)?.access(shared, &subscription.key.vhost).await
}

/// Whether the subscriber may still read the topic.
pub(super) async fn check_topic(shared: &Shared, subscription: &Subscription) -> Result<(), Error> {
    Need::Read.check(&mut *access_of(shared, subscription).await?, subscription.topic()).await
}

/// Whether messages get an attempt. Otherwise they are kept until the subscriber has a permission again.
pub(super) async fn check_attempts(shared: &Shared, of: &Subscription) -> Result<(), Error> {
    check_topic(shared, of).await?;
    // The attempt would fail for good, and park the message.
    if of.protocol == Protocol::Lambda && of.dead_letter_queue().is_none() {
        function(shared, of).await?;
    }
    Ok(())
}

/// Whether the subscriber may still write to the endpoint.
pub(super) async fn check_endpoint(shared: &Shared, to: &Subscription) -> Result<(), Error> {
    match to.protocol {
        Protocol::Sqs => check_queue(shared, to, &to.endpoint).await,
        Protocol::Lambda => function(shared, to).await.map(drop),
        Protocol::Firehose => {
            firehose::may_put(shared, &stored_subscriber(&to.subscriber)?, &to.endpoint).await
        }
        Protocol::Sms | Protocol::Application => super::mobile::check_subscriber(shared, to),
        // These endpoints have agreed themselves.
        Protocol::Http | Protocol::Https | Protocol::Email | Protocol::EmailJson => Ok(()),
    }
}

/// Whether the subscriber's permissions and the queue's policy allow a delivery to the queue `arn`.
pub(super) async fn check_queue(
    shared: &Shared,
    of: &Subscription,
    arn: &str,
) -> Result<(), Error> {
    let account = shared.accounts.of(&of.key.vhost);
    let route = route(&account, of.topic(), arn)?;
    stored_subscriber(&of.subscriber)?.may_deliver(shared, &route).await
}

/// The function that a Lambda subscription may invoke.
pub(super) async fn function<'a>(
    shared: &'a Shared,
    of: &'a Subscription,
) -> Result<FunctionArn<'a>, Error> {
    let mut access = access_of(shared, of).await?;
    functions::resolve(shared, &mut *access, &of.key.vhost, &of.endpoint).await
}

/// The subscribed queue, if it is in the topic's virtual host.
pub(super) fn local_queue<'s>(shared: &Shared, subscription: &'s Subscription) -> Option<&'s str> {
    let (account, name) = queue_of(&subscription.endpoint)?;
    (*account == *shared.accounts.of(&subscription.key.vhost)).then_some(name)
}

/// Where the binding of an active subscription leads.
pub(super) enum Plan {
    /// To the subscribed queue, which takes every message as it is.
    Direct,
    /// To the outbox, where each delivery is checked, tried again and dead-lettered by itself. If
    /// deliveries will fail, this says why.
    Outbox(Option<Error>),
}

pub(super) async fn plan(
    shared: &Shared,
    client: &Client,
    topic: &Topic,
    subscription: &Subscription,
) -> Result<Plan, Error> {
    match check_topic(shared, subscription).await {
        Err(error) if error.is_of_sender() => return Ok(Plan::Outbox(Some(error))),
        checked => checked?,
    }
    let mut is_plain = false;
    if let Some(name) = local_queue(shared, subscription) {
        let described = match client.describe_queue(name).await {
            Err(CommandError::NotLeader) => return Err(CommandError::NotLeader.into()),
            Err(error) => return Ok(Plan::Outbox(Some(error.into()))),
            Ok(described) => described,
        };
        let is_durable = described.is_durable;
        let queue = Queue::new(name, described);
        // A queue that refuses messages would fail the publish for all subscribers.
        is_plain = is_durable
            && !queue.refuses_when_full()
            && queue.delay_s == 0
            && queue.message_bytes_max >= topic.message_bytes_max()
            && !queue.policy.as_ref().is_some_and(|policy| policy.depends_on_time())
            && !stored_subscriber(&subscription.subscriber)?.depends_on_time(shared).await;
    }
    match check_endpoint(shared, subscription).await {
        Ok(()) if is_plain => Ok(Plan::Direct),
        Err(error) if !error.is_of_sender() => Err(error),
        checked => Ok(Plan::Outbox(checked.err())),
    }
}

/// Whether [`plan`] and [`binding`] give the same results for both versions of a topic.
pub(super) fn routes_alike(one: &Topic, other: &Topic) -> bool {
    one.id == other.id
        && one.message_bytes_max() == other.message_bytes_max()
        && one.signature_version() == other.signature_version()
}

/// The binding of a subscription to `queue`.
pub(super) fn binding(topic: &Topic, subscription: &Subscription, queue: &str) -> BindingDef {
    let (topic_arn, version) = (subscription.topic_arn(), topic.signature_version());
    let mark = match parse_uuid(subscription.id()) {
        // In an outbox, the mark proves which topic a message is from. Without that, it is dropped.
        _ if queue.starts_with(QUEUE_PREFIX) => Mark::Topic(topic_arn),
        _ if subscription.is_raw() => Mark::Raw,
        Some(id) => Mark::Subscription { topic_arn, seed: mix(id, queue), version },
        None => Mark::Topic(topic_arn),
    };
    let mark = mark.to_string();
    let mut arguments = vec![(binding::MARK, &*mark)];
    if let Some(policy) = subscription.get(FILTER_POLICY) {
        arguments.extend([(binding::FILTER_POLICY, policy), (SCOPE, subscription.scope().name())]);
    }
    arguments.push((SUBSCRIPTION, subscription.id()));
    let entry = |(name, text): (&str, &str)| (name.to_owned(), Value::String(text.to_owned()));
    BindingDef {
        source: EXCHANGE.into(),
        destination: Destination::Queue(queue.into()),
        routing_key: subscription.topic().into(),
        arguments: Table(arguments.into_iter().map(entry).collect()),
    }
}
