//! Creating, changing and deleting topics and subscriptions.

use std::sync::Arc;

use isthmus_broker::{Author, Client};
use isthmus_contract::{Command, ManageOp};
use isthmus_iam::{Key, TagChange};
use isthmus_model::{CommandError, SettingKey, Table};
use isthmus_notify::is_mail_address;
use isthmus_notify::outbound::aws::FunctionArn;
use tokio::sync::OwnedMutexGuard;

use super::actor::{Actor, Need, stored_subscriber};
use super::attributes::{Attributes, among_attributes, are_same};
use super::catalog::{self, Scan, Selection};
use super::subscription::{FILTER_POLICY, Protocol, REDRIVE, State, Subscription, queue_of};
use super::topic::{Topic, no_topic};
use super::{
    Changed, SnsOptions, delivery, ended, invalid, mobile, replay, routing, wrong_endpoint,
};
use crate::common::encryption::{Origin, Warning};
use crate::common::error::{Code, Error};
use crate::common::queue::settings::{POLICY, is_fifo};
use crate::common::shared::Shared;
use crate::firehose;

/// Filter policies of one topic. Its publishers evaluate them all.
pub(super) const FILTERS_MAX: usize = 200;

/// What the configurable limits count, for errors.
pub(super) const TOPICS: &str = "topics (aws.sns.topics_max)";
pub(super) const SUBSCRIPTIONS: &str = "subscriptions (aws.sns.subscriptions_max)";

const TAGS_MAX: usize = 50;

/// Subscribing again mails another confirmation only after this many seconds.
const RESEND_AFTER_S: i64 = 60;

/// Settings that are written in one turn.
const SLICE: usize = 256;

/// The exclusive right to change topics and subscriptions.
pub(super) struct Change<'c> {
    shared: &'c Shared,
    author: Option<Author>,
    guard: OwnedMutexGuard<()>,
}

impl<'c> Change<'c> {
    pub(super) async fn begin(shared: &'c Shared, author: Option<Author>) -> Change<'c> {
        Change { shared, author, guard: Arc::clone(&shared.sns().changing).lock_owned().await }
    }

    /// Sets or removes settings, in order.
    pub(super) async fn write(
        self,
        settings: Vec<(SettingKey, Option<Table>)>,
    ) -> Result<(), Error> {
        let operator = self.shared.broker.operator().await?;
        if let Some(author) = self.author {
            operator.act_for(author);
        }
        let guard = self.guard;
        // In its own task: if the client disconnects, the lock must still be held until the commit.
        let writing = isthmus_tasks::reported("aws-request", async move {
            let _guard = guard;
            set_all(&operator, settings).await
        })
        .spawn();
        Ok(writing.await.unwrap_or(Err(CommandError::NotLeader))?)
    }

    /// Writes settings, and waits until the bindings follow them.
    async fn commit(self, settings: Vec<(SettingKey, Option<Table>)>) -> Result<(), Error> {
        let (shared, last) = (self.shared, settings.last().map(|(key, _)| key.clone()));
        self.write(settings).await?;
        shared.sns().reconciler.catch_up(last.map_or(Changed::Settings, Changed::Setting)).await
    }

    /// Lets the outboxes of subscriptions outlive them. This is no change for the audit log.
    async fn keep_outboxes(&self, topic: &Topic, of: &[Arc<Subscription>]) -> Result<(), Error> {
        let now_s = self.shared.env.now_s();
        let with_outbox = of.iter().filter(|one| !one.status.lock().lacks_outbox);
        let records: Vec<_> = with_outbox
            .map(|one| (ended::record_key(&one.key), Some(ended::record(topic, one, now_s))))
            .collect();
        set_all(&self.shared.broker.operator().await?, records).await?;
        // The records take over the status of subscriptions that the catalog still has.
        self.shared.sns().catalog().refresh();
        Ok(())
    }

    pub(super) async fn unsubscribe(
        self,
        topic: &Topic,
        one: Arc<Subscription>,
    ) -> Result<(), Error> {
        self.keep_outboxes(topic, std::slice::from_ref(&one)).await?;
        self.commit(vec![(one.key.clone(), None)]).await
    }

    async fn store_topic(self, topic: &Topic) -> Result<(), Error> {
        let old = self.shared.sns().catalog().topics.get(&topic.key).cloned();
        let warning = check_encryption(self.shared, old.as_deref(), topic, Origin::Client)?;
        let table = topic.clone().dated(old.as_deref(), self.shared.env.now_s()).table();
        self.commit(vec![(topic.key.clone(), Some(table))]).await?;
        warning.log(&topic.arn);
        Ok(())
    }

    /// Stores a subscription. Unless it is active, its endpoint is sent a link that makes it so.
    pub(super) async fn store_and_tell(self, subscription: &Subscription) -> Result<(), Error> {
        let shared = self.shared;
        self.commit(vec![(subscription.key.clone(), Some(subscription.table()))]).await?;
        if subscription.state.is_active() {
            return Ok(());
        }
        delivery::send_confirmation(shared, subscription).await
    }
}

/// Checks the encryption that a new or changed topic requests.
pub(super) fn check_encryption(
    shared: &Shared,
    old: Option<&Topic>,
    new: &Topic,
    origin: Origin,
) -> Result<Warning, Error> {
    let old_key = old.and_then(Topic::requested_key);
    shared.check_encryption(old_key, new.requested_key(), origin, Code::INVALID_PARAMETER)
}

async fn set_all(
    operator: &Client,
    settings: Vec<(SettingKey, Option<Table>)>,
) -> Result<(), CommandError> {
    let commands = settings.into_iter().map(|(key, value)| {
        |token| Command::Manage { token, op: ManageOp::Set { key, value: value.map(Arc::new) } }
    });
    let mut commands = commands.collect::<Vec<_>>().into_iter();
    while commands.len() > 0 {
        let slice: Vec<_> = commands.by_ref().take(SLICE).collect();
        operator.ask_all(slice).await?.into_iter().try_for_each(|answer| answer.map(drop))?;
    }
    Ok(())
}

/// Deletes a topic with its subscriptions. Other changes can be made between the slices.
pub(super) async fn delete_in_slices(
    shared: Arc<Shared>,
    author: Option<Author>,
    topic: Arc<Topic>,
) -> Result<(), Error> {
    loop {
        let change = Change::begin(&shared, author.clone()).await;
        let current = shared.sns().catalog().topics.get(&topic.key).cloned();
        let Some(topic) = current.filter(|current| current.id == topic.id) else { return Ok(()) };
        topic.check_deletable()?;
        let mut scan = Scan::new(Selection::Topic(topic.key.clone()));
        let slice = scan.next(&shared.sns().catalog(), catalog::SLICE);
        change.keep_outboxes(&topic, &slice).await?;
        let mut gone: Vec<_> = slice.iter().map(|one| (one.key.clone(), None)).collect();
        if scan.is_done() {
            // The topic goes last: after a crash, a namesake must not inherit subscriptions.
            gone.push((topic.key.clone(), None));
            return change.commit(gone).await;
        }
        change.commit(gone).await?;
    }
}

fn check_count(count: usize, max: usize, code: Code, what: &str) -> Result<(), Error> {
    if count <= max {
        return Ok(());
    }
    Err(Error::new(code, format!("Could not complete request: the limit is {max} {what}")))
}

/// Checks the tags of a request. This also bounds the work of policies that look at them.
pub(super) fn check_tags(change: &TagChange) -> Result<(), Error> {
    let count = change.set.len() + change.removed.len();
    check_count(count, TAGS_MAX, Code::TAG_LIMIT_EXCEEDED, "tags for a topic")?;
    let mut keys = change.set.keys().chain(&change.removed);
    if keys.all(|key| (1..=128).contains(&key.chars().count()))
        && change.set.values().all(|value| value.chars().count() <= 256)
    {
        return Ok(());
    }
    Err(invalid("Tags Reason: a key has 1 to 128 characters, and a value up to 256"))
}

/// The topic with more tags.
pub(super) fn tagged(topic: &Topic, tags: Attributes) -> Result<Topic, Error> {
    let change = TagChange { set: tags, ..TagChange::default() };
    check_tags(&change)?;
    let mut topic = topic.clone();
    topic.tags.extend(change.set);
    check_count(topic.tags.len(), TAGS_MAX, Code::TAG_LIMIT_EXCEEDED, "tags for a topic")?;
    Ok(topic)
}

/// Whether this broker can deliver a topic's messages to an endpoint, whoever subscribes it.
pub(super) fn validate_endpoint(
    options: &SnsOptions,
    topic: &Topic,
    protocol: Protocol,
    endpoint: &str,
) -> Result<(), Error> {
    let name = protocol.name();
    let missing = |key: &str| invalid(format!("Protocol Reason: {name} needs the setting {key}"));
    match protocol {
        Protocol::Sqs if is_fifo(endpoint) && !topic.is_fifo() && queue_of(endpoint).is_some() => {
            Err(invalid(
                "Endpoint Reason: FIFO SQS Queues can not be subscribed to standard SNS topics",
            )
            .explained("a FIFO queue can subscribe only to a FIFO topic"))
        }
        Protocol::Sqs => routing::route(topic.account(), &topic.key.name, endpoint).map(drop),
        _ if topic.is_fifo() => Err(invalid(format!("Invalid protocol type: {name}"))
            .explained(format!("a FIFO topic delivers only to queues, and not by {name}"))),
        Protocol::Http | Protocol::Https if !endpoint.starts_with(&format!("{name}://")) => {
            Err(invalid("Endpoint must match the specified protocol")
                .explained(format!("the endpoint must begin with {name}://")))
        }
        Protocol::Http | Protocol::Https => {
            let checked = options.web_hooks.check_url(endpoint);
            checked.map_err(|why| invalid(format!("Endpoint Reason: {why}")))
        }
        Protocol::Email | Protocol::EmailJson => {
            if options.mailer.is_none() && !options.mobile.capture {
                return Err(missing(
                    "aws.sns.mail.relay, or aws.sns.capture = true for development",
                ));
            }
            if is_mail_address(endpoint) {
                Ok(())
            } else {
                Err(invalid("Email address").explained("the endpoint must be an email address"))
            }
        }
        Protocol::Sms | Protocol::Application => {
            mobile::validate(&options.mobile, topic, protocol, endpoint)
        }
        Protocol::Firehose => {
            let arn = firehose::Arn::parse(endpoint);
            arn.map(drop)
                .ok_or_else(|| wrong_endpoint("Firehose", "the name or ARN of a delivery stream"))
        }
        Protocol::Lambda => {
            let lambda =
                options.lambda.as_ref().ok_or_else(|| missing("aws.sns.lambda.endpoint"))?;
            let arn = FunctionArn::parse(endpoint)
                .ok_or_else(|| wrong_endpoint("Lambda", "the ARN of a Lambda function"))?;
            let keys = "aws.sns.lambda.endpoint, or this function in aws.sns.lambda.emulators";
            lambda.reaches(arn).then_some(()).ok_or_else(|| missing(keys))
        }
    }
}

/// Whether a dead-letter queue can take a topic's messages.
pub(super) fn validate_dead_letter_queue(topic: &Topic, arn: &str) -> Result<(), Error> {
    if is_fifo(arn) && !topic.is_fifo() {
        return Err(invalid("RedrivePolicy: a standard topic needs a standard dead-letter queue"));
    }
    Ok(())
}

impl Actor<'_> {
    async fn begin(&self) -> Change<'_> {
        Change::begin(self.shared, self.author.clone()).await
    }

    /// Returns the topic's ARN. An equal topic may exist: applications ask so for the ARN of a
    /// topic that they may only publish to.
    pub(super) async fn create_topic(
        &self,
        name: &str,
        region: &str,
        attributes: &Attributes,
        tags: Attributes,
    ) -> Result<String, Error> {
        let mut blank =
            Topic::new(&self.shared.env, Topic::key(&self.vhost, name), region, &self.account)?;
        blank.creator = self.creator();
        let change = self.begin().await;
        let existing = self.look_up(Need::Any, name, &[]).await?;
        let topic = existing.as_deref().unwrap_or(&blank).with(attributes);
        let topic = tagged(&topic.map_err(among_attributes)?, tags)?;
        if let Some(existing) = existing {
            if !are_same(&existing.attributes, &topic.attributes) {
                return Err(invalid(
                    "Attributes Reason: Topic already exists with different attributes",
                ));
            }
            if existing.tags != topic.tags {
                return Err(invalid("Tags Reason: Topic already exists with different tags"));
            }
            return Ok(topic.arn);
        }
        self.may(Need::Configure, name).await?;
        let count = self.shared.sns().catalog().topics.len() + 1;
        let max = self.shared.sns().options.topics_max;
        check_count(count, max, Code::TOPIC_LIMIT_EXCEEDED, TOPICS)?;
        change.store_topic(&topic).await?;
        Ok(topic.arn)
    }

    pub(super) async fn change_topic(
        &self,
        name: &str,
        edit: impl FnOnce(&Topic) -> Result<Topic, Error>,
    ) -> Result<(), Error> {
        let change = self.begin().await;
        let topic = edit(&*self.topic(Need::Configure, name).await?)?;
        change.store_topic(&topic).await
    }

    pub(super) async fn set_topic_attributes(
        mut self,
        name: &str,
        attributes: &Attributes,
    ) -> Result<(), Error> {
        // A policy must not lock administrators out for good.
        if attributes.keys().eq([POLICY]) && self.call.is_some_and(|call| call.may_replace_policy())
        {
            self.check_policies(name, None, &[]).await?;
            self.call = None;
        }
        self.change_topic(name, |topic| topic.with(attributes)).await
    }

    /// Lets what a FIFO topic has accepted reach its subscriptions, before any of them ends.
    async fn flush(&self, name: &str) {
        let topic = self.shared.sns().catalog().topic(&self.vhost, name);
        if let Ok(topic) = topic {
            topic.intake.flush().await;
        }
    }

    pub(super) async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        self.flush(name).await;
        let topic = self.topic(Need::Configure, name).await?;
        // In its own task, so that a client that disconnects does not leave half a topic.
        let deletion = delete_in_slices(Arc::clone(self.shared), self.author.clone(), topic);
        isthmus_tasks::reported("aws-request", deletion)
            .spawn()
            .await
            .unwrap_or_else(|_| Err(CommandError::NotLeader.into()))
    }

    /// Subscribes an endpoint, or returns the subscription that it has.
    pub(super) async fn subscribe(
        &self,
        name: &str,
        protocol: Protocol,
        endpoint: &str,
        attributes: &Attributes,
    ) -> Result<Subscription, Error> {
        let change = self.begin().await;
        let endpoint = &*mobile::normalized(protocol, endpoint);
        let keys = [(Key::SnsProtocol, protocol.name()), (Key::SnsEndpoint, endpoint)];
        let topic = self.look_up(Need::Read, name, &keys).await?.ok_or_else(no_topic)?;
        self.check_endpoint(&topic, protocol, endpoint).await?;
        let env = &self.shared.env;
        let id = self.shared.sns().catalog().new_subscription_id(env, &topic, endpoint);
        let mut new = Subscription::new(
            env,
            &topic,
            &id,
            protocol,
            endpoint,
            self.subscriber().await?.text(),
        );
        new.creator = self.creator();
        let existing = self.shared.sns().catalog().of_endpoint(&topic, protocol, endpoint);
        let is_new = existing.as_ref().is_none_or(|old| old.state == State::Unsubscribed);
        let mut subscription = match existing {
            Some(old) if old.state != State::Unsubscribed => {
                let asked = old.with(attributes).map_err(among_attributes)?;
                if !are_same(&old.attributes, &asked.attributes) {
                    return Err(invalid(
                        "Attributes Reason: Subscription already exists with different attributes",
                    ));
                }
                let mut again = old.in_state(old.state, env.now_s());
                // This is how a subscription is taken over from a user who has left.
                if self.has_lapsed(&old).await {
                    again.subscriber = new.subscriber;
                } else if protocol.is_mail() && again.since_s - old.since_s < RESEND_AFTER_S {
                    return Ok(again);
                }
                again
            }
            Some(ended) => {
                let new = Subscription { key: ended.key.clone(), arn: ended.arn.clone(), ..new };
                new.with(attributes).map_err(among_attributes)?
            }
            None => {
                let count = self.shared.sns().catalog().subscriptions.len() + 1;
                let max = self.shared.sns().options.subscriptions_max;
                check_count(count, max, Code::SUBSCRIPTION_LIMIT_EXCEEDED, SUBSCRIPTIONS)?;
                new.with(attributes).map_err(among_attributes)?
            }
        };
        // Programs subscribe again at each start, which must not repeat a replay.
        if is_new {
            subscription = subscription.begin_replay(env, &topic).map_err(among_attributes)?;
        }
        self.check_attributes(&topic, &subscription, attributes).await?;
        change.store_and_tell(&subscription).await?;
        Ok(subscription)
    }

    /// Only the subscriber and administrators get the password in a web hook's URL.
    pub(super) async fn may_see_login(&self, subscription: &Subscription) -> bool {
        self.user.tags().iter().any(|tag| tag == "administrator")
            || stored_subscriber(&subscription.subscriber)
                .is_ok_and(|subscriber| *subscriber.user() == **self.user.name())
    }

    /// Whether the subscriber has lost a permission that the subscription needs.
    pub(super) async fn has_lapsed(&self, subscription: &Subscription) -> bool {
        let checked = async {
            routing::check_topic(self.shared, subscription).await?;
            routing::check_endpoint(self.shared, subscription).await
        };
        checked.await.is_err_and(|error| error.code == Code::AccessDenied)
    }

    async fn check_endpoint(
        &self,
        topic: &Topic,
        protocol: Protocol,
        endpoint: &str,
    ) -> Result<(), Error> {
        validate_endpoint(&self.shared.sns().options, topic, protocol, endpoint)?;
        match protocol {
            Protocol::Sqs => self.check_queue(topic, endpoint).await,
            Protocol::Lambda => {
                let (mut access, vhost) = (self.access().await?, &topic.key.vhost);
                super::functions::resolve(self.shared, &mut *access, vhost, endpoint)
                    .await
                    .map(drop)
            }
            Protocol::Firehose => {
                firehose::may_put(self.shared, &self.subscriber().await?, endpoint).await
            }
            Protocol::Sms | Protocol::Application => {
                mobile::check_subscription(self, protocol, endpoint)
            }
            Protocol::Http | Protocol::Https | Protocol::Email | Protocol::EmailJson => Ok(()),
        }
    }

    /// Whether the actor may have the topic's messages sent to a queue.
    async fn check_queue(&self, topic: &Topic, arn: &str) -> Result<(), Error> {
        let route = routing::route(&self.account, &topic.key.name, arn)?;
        self.subscriber().await?.may_subscribe(self.shared, &route).await
    }

    /// Checks those of the `given` attributes that concern more than the subscription.
    async fn check_attributes(
        &self,
        topic: &Topic,
        subscription: &Subscription,
        given: &Attributes,
    ) -> Result<(), Error> {
        if subscription.get(FILTER_POLICY).is_some() {
            let catalog = self.shared.sns().catalog();
            let old = catalog.subscriptions.get(&subscription.key);
            let is_added = old.is_none_or(|old| old.get(FILTER_POLICY).is_none());
            let count = catalog.filter_count(&topic.key) + usize::from(is_added);
            let code = Code::FILTER_POLICY_LIMIT_EXCEEDED;
            check_count(count, FILTERS_MAX, code, "filter policies for a topic")?;
        }
        match subscription.dead_letter_queue().filter(|_| given.contains_key(REDRIVE)) {
            Some(arn) => {
                validate_dead_letter_queue(topic, &arn)?;
                // Imports are not checked, because stored subscriptions can have this.
                if topic.is_fifo() && is_fifo(&subscription.endpoint) && !is_fifo(&arn) {
                    return Err(invalid(
                        "RedrivePolicy: must use a FIFO queue as DLQ for a FIFO Subscription to a \
                         FIFO Topic.",
                    )
                    .explained(
                        "the dead-letter queue of a FIFO subscription must be a FIFO queue",
                    ));
                }
                // Dead letters are the topic's messages.
                self.may(Need::Read, &topic.key.name).await?;
                self.check_queue(topic, &arn).await?;
                // They are delivered with the rights of the subscriber, who may be somebody else.
                let route = routing::route(&self.account, &topic.key.name, &arn)?;
                stored_subscriber(&subscription.subscriber)?
                    .may_subscribe(self.shared, &route)
                    .await
            }
            None => Ok(()),
        }
    }

    /// A subscription that the actor may change: their own, or any of a topic that they configure.
    pub(super) async fn own_subscription(
        &self,
        name: &str,
        id: &str,
    ) -> Result<(Arc<Topic>, Arc<Subscription>), Error> {
        self.look_up(Need::Any, name, &[]).await?;
        let key = Subscription::key(&self.vhost, name, id);
        let (topic, subscription) = self.shared.sns().catalog().subscription(&key)?;
        let is_own = match (stored_subscriber(&subscription.subscriber), self.subscriber().await) {
            (Ok(stored), Ok(actor)) => stored.user() == actor.user(),
            _ => false,
        };
        if !is_own {
            self.may(Need::Configure, name).await?;
        }
        Ok((topic, subscription))
    }

    pub(super) async fn set_subscription_attributes(
        &self,
        name: &str,
        id: &str,
        attributes: &Attributes,
    ) -> Result<(), Error> {
        let change = self.begin().await;
        let (topic, subscription) = self.own_subscription(name, id).await?;
        let mut subscription = subscription.with(attributes)?;
        if attributes.contains_key(replay::POLICY) {
            // Somebody who may only configure the topic must not have its archive sent anywhere.
            if subscription.replay().is_some() {
                self.may(Need::Read, name).await?;
            }
            subscription = subscription.begin_replay(&self.shared.env, &topic)?;
        }
        self.check_attributes(&topic, &subscription, attributes).await?;
        change.commit(vec![(subscription.key.clone(), Some(subscription.table()))]).await
    }

    pub(super) async fn unsubscribe(&self, name: &str, id: &str) -> Result<(), Error> {
        self.flush(name).await;
        let change = self.begin().await;
        let (topic, subscription) = self.own_subscription(name, id).await?;
        change.unsubscribe(&topic, subscription).await
    }
}
