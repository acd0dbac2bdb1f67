//! Empties the outbox of a subscription.
//!
//! A message is taken by a lease, and deleted once its endpoint or its dead-letter queue has it. A
//! retry is the end of a lease. Leases and delivery counts are in the log, so the next leader goes on
//! with the retry policy where this one stopped.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Client, RestorePause};
use isthmus_model::{
    CommandError, Delivery, EnqueueOptions, LeaseChange, LeaseEnd, SettingKey, Take,
};
use isthmus_notify::{
    ATTEMPT_TIMEOUT, Confirmation, DeliveryPolicy, Envelope, Failure, Post, RetryPolicy, Signer,
};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::notification::{Addressing, Notification};
use super::subscription::{Protocol, State, Subscription, queue_of};
use super::topic::Topic;
use super::{links, routing, service_client};
use crate::endpoint::Shared;
use crate::error::Error;
use crate::figures::add;
use crate::head::{Field, uuid, write_field};
use crate::send::{self, Draft, Message, message_ids};

/// How long a taken message waits for one of the node's outgoing requests to end.
const PLACE_TIMEOUT: Duration = Duration::from_secs(3);

/// Outlasts that wait, an attempt and a dead letter.
const LEASE: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(10));

/// How long a message waits for a full dead-letter queue, or for a subscriber with the right to it.
const HELD_MS: u64 = 20_000;

/// A subscription logs one failure in this many seconds.
const LOG_EVERY_S: i64 = 60;

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let kind = if error.is_of_sender() { Failure::Permanent } else { Failure::Temporary };
        kind(error.message.into_owned())
    }
}

/// Puts the request for a confirmation into the outbox. The token is added when it is sent: whoever
/// can read the outbox must not be able to confirm.
pub(super) async fn send_confirmation(shared: &Shared, to: &Subscription) -> Result<(), Error> {
    let outbox = to.outbox();
    let mut draft = Draft::new("", &outbox, 0);
    for id in message_ids(1) {
        draft.add(&Message::default(), id, "", |head| {
            write_field(head, Field::Confirmation, to.state.name().as_bytes());
        });
    }
    let client = service_client(&shared.broker, &to.key.vhost).await?;
    let stored = client.enqueue(&outbox, draft.finish(), vec![EnqueueOptions::default()]).await?;
    stored.into_iter().try_for_each(|result| result.map(drop).map_err(send::refusal))
}

/// Delivers until the subscription, its outbox or this node's leadership ends.
pub(super) async fn run(shared: Arc<Shared>, key: SettingKey) {
    if let Err(error) = empty_outbox(&shared, &key).await {
        tracing::debug!(%key, %error, "SNS delivery task ended");
    }
}

async fn empty_outbox(shared: &Arc<Shared>, key: &SettingKey) -> Result<(), CommandError> {
    let client = service_client(&shared.broker, &key.vhost).await?;
    let current = || shared.sns.catalog().any_subscription(key);
    if current().is_none_or(|(_, subscription)| subscription.protocol != Protocol::Sqs) {
        let mut settings = shared.broker.settings();
        let resumed = settings.wait_for(|settings| RestorePause::of(settings).is_none());
        resumed.await.map(drop).map_err(|_| CommandError::NotLeader)?;
    }
    let mut attempts = JoinSet::new();
    while let Some((topic, subscription)) = current() {
        let window: usize = match subscription.protocol {
            Protocol::Sqs => 64,
            Protocol::Email | Protocol::EmailJson => 1,
            // Endpoints that hang must not hold all of the node's requests.
            _ if subscription.status.lock().last_error.is_some() => 2,
            Protocol::Http | Protocol::Https | Protocol::Lambda => 16,
        };
        while attempts.try_join_next().is_some() {}
        while attempts.len() >= window {
            attempts.join_next().await;
        }
        let rate = subscription.delivery(&topic).and_then(|policy| policy.rate_max());
        // One take could have several messages of a group, which must not race each other.
        let max = if topic.is_fifo() { 1 } else { (window - attempts.len()) as u32 };
        let take = |token| Take {
            token,
            queue: subscription.outbox().into(),
            max: rate.map_or(max, |rate| max.min(rate.get().div_ceil(10))),
            wait_ms: 60_000,
            lease_ms: LEASE.as_millis() as u64,
            attempt: 0,
        };
        let runs = match client.take(take).await {
            // As many messages wait for a retry as a queue can hide.
            Err(CommandError::Limit(_)) => {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            taken => taken?.deliveries,
        };
        // Either may have changed during the wait.
        let Some((topic, subscription)) = current() else { break };
        let (shared, client) = (Arc::clone(shared), client.clone());
        let policy = subscription.delivery(&topic);
        let courier = Arc::new(Courier { shared, client, topic, subscription, policy });
        for run in &runs {
            for at in 0..run.len {
                attempts.spawn(Arc::clone(&courier).handle(run.clone(), at));
            }
        }
        if let Some(rate) = rate {
            let count: u32 = runs.iter().map(|run| run.len).sum();
            sleep(Duration::from_secs(count.into()) / rate.get()).await;
        }
    }
    Ok(())
}

/// Delivers messages for a subscription as it was when they were taken.
struct Courier {
    shared: Arc<Shared>,
    client: Client,
    topic: Arc<Topic>,
    subscription: Arc<Subscription>,
    /// Only web hooks have one.
    policy: Option<DeliveryPolicy>,
}

impl Courier {
    async fn handle(self: Arc<Self>, run: Delivery, at: u32) {
        let to = self.attempt(&run, at).await;
        let sequence = run.first + u64::from(at);
        let change =
            LeaseChange { queue: run.queue, sequence, salt: run.salt, epoch: run.epoch, to };
        // If this fails, the lease runs out and the message is delivered again.
        self.client.change_leases(&self.subscription.outbox(), vec![change]).await.ok();
    }

    /// Tries a message once, and returns what becomes of it.
    async fn attempt(&self, run: &Delivery, at: u32) -> LeaseEnd {
        let (subscription, counts) = (&self.subscription, &self.shared.counts);
        let message = Notification::of(run, at, self.shared.broker.encodings());
        let mark = run.annotations.as_ref().and_then(|annotations| annotations.mark.as_deref());
        let is_due = match subscription.state {
            // Only the binding marks messages. Anybody may have put others into the outbox.
            state if state.is_active() => mark == Some(&self.topic.arn),
            state => message.text(Field::Confirmation) == Some(state.name()),
        };
        if !is_due {
            return LeaseEnd::Delete;
        }
        if routing::check_topic(&self.shared, subscription).await.is_err() {
            return LeaseEnd::VisibleAfter(HELD_MS);
        }
        let places = if subscription.protocol.is_mail() {
            &self.shared.sns.mails
        } else {
            &self.shared.sns.requests
        };
        let result = if subscription.protocol == Protocol::Sqs {
            self.enqueue(&message, &subscription.endpoint).await
        } else if let Ok(_place) = timeout(PLACE_TIMEOUT, places.acquire()).await {
            self.send(&message).await
        } else {
            return LeaseEnd::NotDelivered;
        };
        let Err(failure) = result else {
            let notifications = u64::from(subscription.state.is_active());
            add(&counts.sns_delivered, notifications);
            let mut status = subscription.status.lock();
            status.delivered += notifications;
            status.last_error = None;
            return LeaseEnd::Delete;
        };
        add(&counts.sns_failed_attempts, 1);
        subscription.status.lock().failed_attempts += 1;
        match (&failure, self.retries().delay(run.delivery_count)) {
            (Failure::Temporary(_), Some(delay)) => {
                self.report(failure.to_string(), "retrying");
                LeaseEnd::VisibleAfter(delay.as_millis() as u64)
            }
            _ if subscription.state.is_active() => self.give_up(&message, &failure).await,
            _ => {
                self.report(failure.to_string(), "subscribe again to resend the confirmation");
                LeaseEnd::Delete
            }
        }
    }

    fn retries(&self) -> RetryPolicy {
        match (&self.policy, self.subscription.protocol) {
            (Some(policy), _) => policy.retries(),
            (None, Protocol::Email | Protocol::EmailJson) => RetryPolicy::MAIL,
            (None, _) => RetryPolicy::SERVICES,
        }
    }

    async fn give_up(&self, message: &Notification<'_>, failure: &Failure) -> LeaseEnd {
        let stored = match self.subscription.dead_letter_queue() {
            Some(arn) => self.enqueue(message, &arn).await,
            None => Err(Failure::Permanent("none is set".into())),
        };
        let Err(why) = stored else {
            add(&self.shared.counts.sns_dead_lettered, 1);
            self.subscription.status.lock().dead_lettered += 1;
            self.report(failure.to_string(), "moved the message to the dead-letter queue");
            return LeaseEnd::Delete;
        };
        let reason = format!("{failure} (dead-letter queue: {why})");
        if let Failure::Temporary(_) = why {
            self.report(reason, "retrying");
            return LeaseEnd::VisibleAfter(HELD_MS);
        }
        add(&self.shared.counts.sns_dropped, 1);
        self.subscription.status.lock().dropped += 1;
        self.report(reason, "dropped the message");
        LeaseEnd::Delete
    }

    fn report(&self, reason: String, next: &str) {
        let (mut status, now_s) = (self.subscription.status.lock(), crate::now_s());
        if now_s - status.logged_s >= LOG_EVERY_S {
            status.logged_s = now_s;
            let subscription = &self.subscription.arn;
            tracing::warn!(subscription, reason, "SNS delivery failed; {next}");
        }
        status.last_error = Some(reason);
    }

    fn addressing<'a>(&'a self, signer: Option<&'a Signer>, has_token: bool) -> Addressing<'a> {
        let known = Some((&*self.topic, &*self.subscription));
        Addressing { sns: &self.shared.sns, topic_arn: &self.topic.arn, known, signer, has_token }
    }

    /// Stores what the endpoint is to get in a queue: the subscribed one, or that for dead letters.
    async fn enqueue(&self, notification: &Notification<'_>, arn: &str) -> Result<(), Failure> {
        let (shared, subscription) = (&*self.shared, &*self.subscription);
        routing::check_queue(shared, subscription, arn).await?;
        let (account, name) = queue_of(arn).ok_or_else(Error::no_queue)?;
        let vhost = shared.accounts.vhost(&shared.broker, account).await?;
        let client = match vhost == subscription.key.vhost {
            true => self.client.clone(),
            false => service_client(&shared.broker, &vhost).await.map_err(Error::from)?,
        };
        let queue = shared.queues.get(&client, &vhost, name).await?;
        let signer = match subscription.protocol {
            Protocol::Sqs => shared.sns.signing.for_queues(shared).await?,
            _ => Some(shared.sns.signing.signer(shared).await?),
        };
        let addressing =
            (!subscription.is_raw()).then(|| self.addressing(signer.as_deref(), false));
        let mut message = notification.for_queue(subscription.protocol, addressing.as_ref())?;
        if notification.body.len() > queue.message_bytes_max {
            let why = format!("the message exceeds the MaximumMessageSize of the queue {name}");
            return Err(Failure::Permanent(why));
        }
        message.delay_s = queue.delay_s;
        // The topic has dropped duplicates. This key drops only a repetition of this delivery.
        let key = [subscription.id().as_bytes(), &notification.id].concat();
        let sender = notification.text(Field::Sender).unwrap_or("sns");
        Ok(send::deliver(&client, &queue, &message, sender, &key).await?)
    }

    /// Sends a notification, or the confirmation that is due, to another server.
    async fn send(&self, notification: &Notification<'_>) -> Result<(), Failure> {
        let (sns, subscription) = (&self.shared.sns, &*self.subscription);
        routing::check_endpoint(&self.shared, subscription).await?;
        let signer = sns.signing.signer(&self.shared).await?;
        let kind = match subscription.state {
            State::Pending => Confirmation::Subscribe,
            State::Unsubscribed => Confirmation::Unsubscribe,
            State::Confirmed | State::Authenticated => {
                let content = notification.content(subscription.protocol);
                let addressing =
                    self.addressing((!subscription.is_raw()).then_some(&*signer), true);
                return self.transmit(&notification.envelope(&content, &addressing)?).await;
            }
        };
        let (id, token, url) = (uuid(&notification.id), links::token(subscription), sns.base_url());
        let mut envelope =
            Envelope::confirmation(kind, id, &self.topic.arn, token, url, notification.sent_ms);
        envelope.sign(&signer, self.topic.signature_version(), url)?;
        self.transmit(&envelope).await
    }

    async fn transmit(&self, envelope: &Envelope<'_>) -> Result<(), Failure> {
        let options = &self.shared.sns.options;
        let Subscription { arn, endpoint, protocol, state, .. } = &*self.subscription;
        // Another node, or this one after a restart, may have the setting.
        let missing = |key: &str| Failure::Temporary(format!("{key} is not set on this node"));
        if let Some(policy) = &self.policy {
            let post = Post {
                url: endpoint,
                subscription_arn: (*state != State::Pending).then_some(arn),
                content_type: policy.content_type(),
                is_raw: state.is_active() && self.subscription.is_raw(),
            };
            options.web_hooks.post(post, envelope).await
        } else if *protocol == Protocol::Lambda {
            let lambda =
                options.lambda.as_ref().ok_or_else(|| missing("aws.sns.lambda.endpoint"))?;
            lambda.invoke(endpoint, arn, envelope).await
        } else {
            let mailer = options.mailer.as_ref().ok_or_else(|| missing("aws.sns.mail.relay"))?;
            let as_json = *protocol == Protocol::EmailJson;
            mailer.send(endpoint, self.topic.get("DisplayName"), as_json, envelope).await
        }
    }
}
