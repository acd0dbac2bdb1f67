//! Empties the outbox of a subscription.
//!
//! A message is taken by a lease, and deleted once it is delivered, dead-lettered or parked. A
//! retry is the end of a lease. Leases and delivery counts are in the log, so the next leader goes on
//! with the retry policy where this one stopped.

mod firehose;
pub(super) mod kept;
mod lambda;
mod queue;
pub(super) mod replay;

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Client, RestorePause};
use isthmus_model::{
    CommandError, Delivery, EnqueueOptions, LeaseChange, LeaseEnd, SettingKey, Table, Take,
};
use isthmus_notify::outbound::aws::FunctionArn;
use isthmus_notify::{
    ATTEMPT_TIMEOUT, Confirmation, DeliveryPolicy, Envelope, Failure, Post, RetryPolicy, Signer,
};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::dead_letters::Undelivered;
use super::mark::Mark;
use super::mobile::{self, Miss, Pace};
use super::notification::{Addressing, Notification};
use super::parking::{self, Fate};
use super::replay::is_running as is_replaying;
use super::subscription::{Protocol, State, Subscription};
use super::topic::Topic;
use super::{dropped, links, routing, service_client};
use crate::common::error::Error;
use crate::common::head::{Field, uuid, write_field};
use crate::common::message::{Draft, Message, message_id};
use crate::common::queue::refusal;
use crate::common::shared::Shared;
use crate::common::stats::{Discard, add};

/// How long a taken message waits for one of the node's outgoing requests to end.
pub(super) const PLACE_TIMEOUT: Duration = Duration::from_secs(3);

/// How soon the next leader repeats an interrupted attempt.
const LEASE: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(10));

/// How long a task waits for more messages before it ends.
const LINGER_MS: u32 = 1_000;

/// How long a message waits for room in a dead-letter or parking queue, or for a subscriber with the
/// right to it.
pub(super) const HELD_MS: u64 = 20_000;

/// A subscription logs one failure in this many seconds.
pub(super) const LOG_EVERY_S: i64 = 60;

/// For this many seconds after a subscription of another server is deleted, its messages still get a
/// first attempt. So a publish just before arrives, and Unsubscribe still stops a flood.
const GRACE_S: i64 = 3;

/// Messages of a FIFO topic that are delivered together.
const ORDERED_MAX: u32 = 100;

/// Retries that a subscription remembers: as many as a queue can hide.
const RETRIES_MAX: usize = 120_000;

/// The most leases that one request can change.
const CHANGES_MAX: usize = 1_000;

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
    let mut draft = Draft::new(&shared.env, "", &outbox, 1, 0);
    draft.add(&Message::default(), message_id(&shared.env), "", |head| {
        write_field(head, Field::Confirmation, to.state.name().as_bytes());
    });
    let client = service_client(&shared.broker, &to.key.vhost).await?;
    let stored = client.enqueue(&outbox, draft.finish(), vec![EnqueueOptions::default()]).await?;
    stored.into_iter().try_for_each(|result| result.map(drop).map_err(refusal))
}

/// Makes the messages of a deleted subscription visible that wait for a retry, to give them up now.
pub(super) async fn end_retries(client: &Client, of: &Subscription) -> Result<(), CommandError> {
    let retries = std::mem::take(&mut of.status.lock().retries).into_values();
    let changes: Vec<_> =
        retries.map(|retry| LeaseChange { to: LeaseEnd::VisibleAfter(0), ..retry }).collect();
    let outbox = of.outbox();
    let requests: Vec<_> = changes
        .chunks(CHANGES_MAX)
        .map(|slice| client.change_leases(&outbox, slice.to_vec()))
        .collect();
    futures_util::future::try_join_all(requests).await.map(drop)
}

/// Delivers until no message is ready. If no `slots` are free, it ends after one round, so that other
/// outboxes get their turn.
pub(super) async fn run(shared: Arc<Shared>, key: SettingKey, slots: &Semaphore) {
    shared.wait_until_serving().await;
    if let Err(error) = empty_outbox(&shared, &key, slots).await {
        tracing::debug!(%key, %error, "SNS delivery task ended");
    }
}

async fn empty_outbox(
    shared: &Arc<Shared>,
    key: &SettingKey,
    slots: &Semaphore,
) -> Result<(), CommandError> {
    let is_crowded = || slots.available_permits() == 0;
    let client = service_client(&shared.broker, &key.vhost).await?;
    let current = || shared.sns().catalog().of_outbox(key);
    if current().is_none_or(|(_, subscription)| !subscription.protocol.is_local()) {
        wait_until_resumed(shared).await?;
    }
    let (mut attempts, pace) = (JoinSet::new(), Arc::<Pace>::default());
    let mut settings = shared.broker.settings();
    while let Some((topic, subscription)) = current() {
        // New messages follow the replayed ones.
        if is_replaying(shared, &subscription) {
            settings.changed().await.map_err(|_| CommandError::NotLeader)?;
            continue;
        }
        let is_kept = subscription.status.lock().is_kept();
        let window: usize = match subscription.protocol {
            Protocol::Sqs if topic.is_fifo() => 4,
            Protocol::Sqs | Protocol::Firehose => 64,
            // Nothing is sent, and parking must keep up with the publishers.
            _ if is_kept => 64,
            _ if subscription.ended_s.is_some() && !is_in_grace(shared, &subscription, &topic) => {
                64
            }
            Protocol::Email | Protocol::EmailJson | Protocol::Sms => 1,
            // Endpoints that hang must not hold all of the node's requests.
            _ if subscription.status.lock().last_error.is_some() => 2,
            Protocol::Lambda if is_serial(shared, &subscription) => 2,
            Protocol::Application => 4,
            Protocol::Http | Protocol::Https | Protocol::Lambda => 16,
        };
        while attempts.try_join_next().is_some() {}
        while attempts.len() >= window {
            attempts.join_next().await;
        }
        let rate = subscription.delivery(&topic).and_then(|policy| policy.rate_max());
        let rate = rate.filter(|_| subscription.ended_s.is_none() && !is_kept);
        let max = if topic.is_fifo() { ORDERED_MAX } else { (window - attempts.len()) as u32 };
        let max = rate.map_or(max, |rate| max.min(rate.get().div_ceil(10)));
        let wait_ms = if is_crowded() { 0 } else { LINGER_MS };
        let Some(entries) = take(&client, &subscription.outbox(), max, wait_ms).await? else {
            if is_crowded() {
                break;
            }
            continue;
        };
        // Either may have changed during the wait.
        let Some((topic, subscription)) = current() else { break };
        if is_replaying(shared, &subscription) {
            let back = entries.iter().map(|entry| entry.change(LeaseEnd::NotDelivered)).collect();
            client.change_leases(&subscription.outbox(), back).await?;
            continue;
        }
        kept::review(shared, &subscription).await?;
        let (policy, is_sms) =
            (subscription.delivery(&topic), subscription.protocol == Protocol::Sms);
        let (client, own_pace) = (client.clone(), Arc::clone(&pace));
        let courier = Arc::new(Courier {
            shared: Arc::clone(shared),
            client,
            topic,
            subscription,
            policy,
            pace: own_pace,
            is_replay: false,
        });
        let count = entries.len() as u64;
        if !courier.topic.is_fifo() {
            for entry in entries {
                isthmus_tasks::reported("sns-delivery", Arc::clone(&courier).handle(entry))
                    .spawn_in(&mut attempts);
            }
        } else if count > 0 {
            isthmus_tasks::reported("sns-delivery", courier.handle_in_order(entries))
                .spawn_in(&mut attempts);
        }
        if let Some(rate) = rate {
            sleep(Duration::from_secs(count) / rate.get()).await;
        }
        if is_sms {
            while attempts.join_next().await.is_some() {}
            // The slot must be used before another outbox gets its turn.
            if pace.wait(shared).await {
                continue;
            }
        }
        if is_crowded() || (count == 0 && attempts.is_empty()) {
            break;
        }
    }
    while attempts.join_next().await.is_some() {}
    Ok(())
}

/// Whether the subscription's function runs one invocation at a time.
fn is_serial(shared: &Shared, subscription: &Subscription) -> bool {
    let lambda = shared.sns().options.lambda.as_ref();
    let lambda = lambda.filter(|_| subscription.protocol == Protocol::Lambda);
    lambda.is_some_and(|lambda| {
        FunctionArn::parse(&subscription.endpoint).is_some_and(|arn| lambda.is_serial(arn))
    })
}

/// Nothing goes to other servers while a restored broker is paused.
pub(super) async fn wait_until_resumed(shared: &Shared) -> Result<(), CommandError> {
    let mut settings = shared.broker.settings();
    let resumed = settings.wait_for(|settings| RestorePause::of(settings).is_none());
    resumed.await.map(drop).map_err(|_| CommandError::NotLeader)
}

/// Takes messages for one attempt each. `None`, after a pause, if as many messages wait for a retry as
/// a queue can hide.
pub(super) async fn take(
    client: &Client,
    outbox: &str,
    max: u32,
    wait_ms: u32,
) -> Result<Option<Vec<Entry>>, CommandError> {
    let lease_ms = LEASE.as_millis() as u64;
    let take = |token| Take { token, queue: outbox.into(), max, wait_ms, lease_ms, attempt: 0 };
    match client.take(take).await {
        Err(CommandError::Limit(_)) => {
            sleep(Duration::from_secs(1)).await;
            Ok(None)
        }
        taken => Ok(Some(taken?.deliveries.iter().flat_map(Entry::each).collect())),
    }
}

/// See [`GRACE_S`]. A throttled endpoint gets none, since its outbox is drained at full speed.
fn is_in_grace(shared: &Shared, subscription: &Subscription, topic: &Topic) -> bool {
    subscription.ended_s.is_some_and(|ended_s| shared.env.now_s() - ended_s <= GRACE_S)
        && subscription.delivery(topic).is_none_or(|policy| policy.rate_max().is_none())
}

/// One message that is taken from an outbox.
pub(super) struct Entry(pub(super) Delivery);

impl Entry {
    fn each(run: &Delivery) -> impl Iterator<Item = Entry> {
        (0..run.len).map(|at| {
            let (first, record) = (run.first + u64::from(at), run.record + at);
            Entry(Delivery { first, record, len: 1, ..run.clone() })
        })
    }

    pub(super) fn change(&self, to: LeaseEnd) -> LeaseChange {
        let Delivery { queue, first, salt, epoch, .. } = self.0;
        LeaseChange { queue, sequence: first, salt, epoch, to }
    }

    /// Keeps the lease while an attempt runs, which can take minutes on a slow link.
    pub(super) async fn renew(&self, client: &Client, outbox: &str) -> ! {
        loop {
            sleep(LEASE / 2).await;
            let change = self.change(LeaseEnd::VisibleAfter(LEASE.as_millis() as u64));
            // If this fails, the message may be delivered twice.
            client.change_leases(outbox, vec![change]).await.ok();
        }
    }

    /// Only the binding marks messages so. Anybody may have put others into the outbox.
    fn is_from(&self, topic: &Topic) -> bool {
        self.0.annotations.as_ref().and_then(|known| known.mark.as_deref()) == Some(&topic.arn)
            || parking::redrives(&self.0) > 0
    }

    /// Whether a release before 0.6 queued it only to count it as dropped.
    fn is_forbidden(&self) -> bool {
        self.0.annotations.as_ref().and_then(|known| Mark::of(known)) == Some(Mark::Raw)
    }
}

/// Delivers messages for a subscription as it was when they were taken.
struct Courier {
    shared: Arc<Shared>,
    client: Client,
    topic: Arc<Topic>,
    subscription: Arc<Subscription>,
    /// Only web hooks have one.
    policy: Option<DeliveryPolicy>,
    pace: Arc<Pace>,
    /// Whether the messages come from the archive, and not from the outbox.
    is_replay: bool,
}

impl Courier {
    async fn handle(self: Arc<Self>, entry: Entry) {
        let Subscription { status, protocol, ended_s, .. } = &*self.subscription;
        status.lock().retries.remove(&entry.0.first);
        let outbox = self.subscription.outbox();
        let change = tokio::select! {
            biased;
            end = self.attempt(&entry) => entry.change(end),
            never = entry.renew(&self.client, &outbox) => match never {},
        };
        self.settle(vec![change]).await;
        if matches!(change.to, LeaseEnd::VisibleAfter(1_000..))
            && !protocol.is_local()
            && ended_s.is_none()
        {
            let retries = &mut status.lock().retries;
            retries.insert(change.sequence, change);
            // Messages that expire in the outbox leave their entries behind.
            if retries.len() > RETRIES_MAX {
                retries.pop_first();
            }
        }
    }

    async fn handle_in_order(self: Arc<Self>, entries: Vec<Entry>) {
        let ends = self.deliver_in_order(&entries).await;
        self.settle(entries.iter().zip(ends).map(|(entry, end)| entry.change(end)).collect()).await;
    }

    /// Delivers messages of a FIFO topic: together if that works, and else one by one until one must
    /// wait. Returns what becomes of each.
    async fn deliver_in_order(&self, entries: &[Entry]) -> Vec<LeaseEnd> {
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        if entries.len() > 1
            && entries.iter().all(|entry| entry.is_from(&self.topic))
            && routing::check_topic(&self.shared, &self.subscription).await.is_ok()
            && self.enqueue(entries, &self.subscription.endpoint, &Table::default()).await.is_ok()
        {
            self.count_delivered(entries.len() as u64);
            return vec![LeaseEnd::Delete; entries.len()];
        }
        let mut ends = vec![LeaseEnd::NotDelivered; entries.len()];
        for (entry, end) in entries.iter().zip(&mut ends) {
            *end = self.attempt(entry).await;
            if !end.removes() || Instant::now() > deadline {
                break;
            }
        }
        ends
    }

    async fn settle(&self, changes: Vec<LeaseChange>) {
        // If this fails, the leases run out and the messages are delivered again.
        self.client.change_leases(&self.subscription.outbox(), changes).await.ok();
    }

    /// What becomes of a message that gets no attempt.
    async fn withhold(&self, entry: &Entry, message: &Notification<'_>) -> Option<LeaseEnd> {
        let subscription = &*self.subscription;
        let (has_ended, is_notification) =
            (subscription.ended_s.is_some(), entry.is_from(&self.topic));
        if !is_notification {
            if entry.is_forbidden() {
                let reason = "the subscriber was deleted or was not allowed to read the topic";
                return Some(self.set_aside(entry, Discard::Rejected, reason.to_owned()).await);
            }
            let Some(state) = message.text(Field::Confirmation) else {
                self.shared.counts.discard(Discard::NotPublished, 1);
                return Some(LeaseEnd::Delete);
            };
            if has_ended || state != subscription.state.name() {
                return Some(LeaseEnd::Delete);
            }
        }
        match routing::check_attempts(&self.shared, subscription).await {
            // Nobody can take the subscription over any more.
            Err(error) if has_ended && error.is_of_sender() => {
                return Some(self.discard(Discard::Unsubscribed, error.message.into_owned()));
            }
            Err(error) => {
                let is_kept = error.is_of_sender() && !self.is_replay;
                let limit = is_kept.then(|| kept::limit(subscription, entry));
                return Some(match limit.flatten() {
                    Some((kind, why)) => {
                        self.set_aside(entry, kind, format!("{} ({why})", error.message)).await
                    }
                    None => LeaseEnd::VisibleAfter(HELD_MS),
                });
            }
            Ok(()) => {}
        }
        let is_wanted = !has_ended
            || subscription.protocol.is_local()
            || (entry.0.delivery_count == 0
                && is_in_grace(&self.shared, subscription, &self.topic));
        if !is_notification || (is_wanted && subscription.state.is_active()) {
            return None;
        }
        let failure = Failure::Permanent("the subscription has ended".into());
        Some(self.give_up(entry, &failure.into(), Discard::Unsubscribed).await)
    }

    /// Tries a message once, and returns what becomes of it.
    async fn attempt(&self, entry: &Entry) -> LeaseEnd {
        let subscription = &self.subscription;
        let message = Notification::of(&entry.0, 0, &self.shared);
        if let Some(end) = self.withhold(entry, &message).await {
            return end;
        }
        let places = if subscription.protocol.is_mail() {
            &self.shared.sns().mails
        } else {
            &self.shared.sns().requests
        };
        let mut rejection = Discard::Rejected;
        let result = if subscription.protocol == Protocol::Sqs {
            let entries = std::slice::from_ref(entry);
            self.enqueue(entries, &subscription.endpoint, &Table::default()).await
        } else if subscription.protocol == Protocol::Firehose {
            Box::pin(self.put_record(&message)).await.map_err(Undelivered::from)
        } else if subscription.protocol.is_mobile() {
            let sending =
                mobile::notify(&self.shared, &self.topic, subscription, &entry.0, &self.pace);
            // Boxed, so that other attempts do not have room for it.
            match Box::pin(sending).await {
                Ok(()) => Ok(()),
                Err(Miss::Deferred) => return LeaseEnd::NotDelivered,
                Err(Miss::Failed(failure, reason, _)) => {
                    rejection = reason;
                    Err(failure.into())
                }
            }
        } else if is_serial(&self.shared, subscription) {
            // It takes no place, because it can wait for minutes without a connection.
            Box::pin(self.send(&message)).await.map_err(Undelivered::from)
        } else if let Ok(_place) = timeout(PLACE_TIMEOUT, places.acquire()).await {
            self.send(&message).await.map_err(Undelivered::from)
        } else {
            return LeaseEnd::NotDelivered;
        };
        let Err(undelivered) = result else {
            self.count_delivered(u64::from(subscription.state.is_active()));
            return LeaseEnd::Delete;
        };
        add(&self.shared.counts.sns_failed_attempts, 1);
        add(&self.topic.counts.failed_attempts, 1);
        self.shared.sns().note_counted(&self.topic);
        subscription.status.lock().failed_attempts += 1;
        let failure = &undelivered.failure;
        let reason = match (failure, self.retries().delay(entry.0.delivery_count)) {
            (Failure::Permanent(_), _) => rejection,
            (_, None) => Discard::RetriesExhausted,
            _ if subscription.ended_s.is_some() && !subscription.protocol.is_local() => {
                Discard::Unsubscribed
            }
            (_, Some(delay)) => {
                self.report(failure.to_string(), "retrying");
                return LeaseEnd::VisibleAfter(delay.as_millis() as u64);
            }
        };
        if subscription.state.is_active() {
            return self.give_up(entry, &undelivered, reason).await;
        }
        self.report(failure.to_string(), "subscribe again to resend the confirmation");
        LeaseEnd::Delete
    }

    fn count_delivered(&self, notifications: u64) {
        add(&self.shared.counts.sns_delivered, notifications);
        add(&self.topic.counts.delivered, notifications);
        self.shared.sns().note_counted(&self.topic);
        let mut status = self.subscription.status.lock();
        status.delivered += notifications;
        status.last_error = None;
    }

    fn retries(&self) -> RetryPolicy {
        match (&self.policy, self.subscription.protocol) {
            (Some(policy), _) => policy.retries(),
            (None, protocol) if protocol.is_mail() || protocol.is_mobile() => RetryPolicy::MAIL,
            (None, _) => RetryPolicy::SERVICES,
        }
    }

    async fn give_up(&self, entry: &Entry, undelivered: &Undelivered, kind: Discard) -> LeaseEnd {
        let failure = &undelivered.failure;
        let Some(arn) = self.subscription.dead_letter_queue() else {
            return self.set_aside(entry, kind, failure.to_string()).await;
        };
        let stored =
            self.enqueue(std::slice::from_ref(entry), &arn, &undelivered.headers(kind)).await;
        let Err(Undelivered { failure: why, .. }) = stored else {
            add(&self.shared.counts.sns_dead_lettered, 1);
            add(&self.topic.counts.dead_lettered, 1);
            self.subscription.status.lock().dead_lettered += 1;
            self.report(failure.to_string(), "moved the message to the dead-letter queue");
            return LeaseEnd::Delete;
        };
        let reason = format!("{failure} (dead-letter queue: {why})");
        if let Failure::Temporary(_) = why {
            self.report(reason, "retrying");
            return LeaseEnd::VisibleAfter(HELD_MS);
        }
        self.set_aside(entry, kind, reason).await
    }

    /// Parks a message that no dead-letter queue takes, unless it is to be discarded.
    async fn set_aside(&self, entry: &Entry, kind: Discard, reason: String) -> LeaseEnd {
        // Parked messages are deleted with their subscription.
        let kind = if self.subscription.ended_s.is_some() { Discard::Unsubscribed } else { kind };
        let outbox = self.subscription.outbox();
        let parking = parking::park(&self.shared, &self.client, &outbox, &entry.0, (kind, &reason));
        // Boxed, so that other attempts do not have room for it.
        match Box::pin(parking).await {
            Ok(Fate::Unwanted)
                if matches!(kind, Discard::Unsubscribed) && self.uses_trash().await =>
            {
                LeaseEnd::Discard
            }
            Ok(Fate::Unwanted) => self.discard(kind, reason),
            Ok(Fate::Parked) => {
                self.report(reason, "parked the message");
                LeaseEnd::Delete
            }
            Err(error) => {
                self.report(format!("{reason} (parking: {})", error.message), "retrying");
                LeaseEnd::VisibleAfter(HELD_MS)
            }
        }
    }

    /// Whether an operator has deleted the subscription, and the trash keeps its backlog.
    async fn uses_trash(&self) -> bool {
        let (vhost, outbox) =
            (Arc::clone(&self.subscription.key.vhost), self.subscription.outbox());
        let keeps = self
            .shared
            .broker
            .inspect(move |it| it.dispatcher().keeps_discards_of(&vhost, &outbox));
        Box::pin(keeps).await.unwrap_or(false)
    }

    fn discard(&self, kind: Discard, reason: String) -> LeaseEnd {
        self.shared.counts.discard(kind, 1);
        add(&self.topic.counts.dropped, 1);
        self.shared.sns().note_counted(&self.topic);
        dropped::record(&self.shared, &self.subscription, &reason);
        self.report(reason, "dropped the message");
        LeaseEnd::Discard
    }

    fn report(&self, reason: String, next: &str) {
        let (mut status, now_s) = (self.subscription.status.lock(), self.shared.env.now_s());
        if now_s - status.logged_s >= LOG_EVERY_S {
            status.logged_s = now_s;
            let subscription = &self.subscription.arn;
            tracing::warn!(subscription, reason, "SNS delivery failed; {next}");
        }
        status.last_error = Some(reason);
    }

    fn addressing<'a>(&'a self, signer: Option<&'a Signer>, has_token: bool) -> Addressing<'a> {
        let has_token = has_token && self.subscription.state == State::Confirmed;
        Addressing {
            sns: self.shared.sns(),
            topic_arn: &self.topic.arn,
            subscription_id: self.subscription.id().to_owned(),
            signer,
            version: self.topic.signature_version(),
            token: has_token.then(|| links::token(&self.subscription)),
            is_replay: self.is_replay,
        }
    }

    /// Sends a notification, or the confirmation that is due, to another server.
    async fn send(&self, notification: &Notification<'_>) -> Result<(), Failure> {
        let (sns, subscription) = (self.shared.sns(), &*self.subscription);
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
        envelope.sign(&signer, self.topic.signature_version(), sns.certificate_url(), None)?;
        self.transmit(&envelope).await
    }

    async fn transmit(&self, envelope: &Envelope<'_>) -> Result<(), Failure> {
        let options = &self.shared.sns().options;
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
            let function = routing::function(&self.shared, &self.subscription).await?;
            self.invoke(lambda, function, envelope).await
        } else {
            let (as_json, vhost) = (*protocol == Protocol::EmailJson, &self.topic.key.vhost);
            if options.mobile.capture {
                return mobile::capture_mail(&self.shared, vhost, endpoint, as_json, envelope)
                    .await;
            }
            let mailer = options.mailer.as_ref().ok_or_else(|| missing("aws.sns.mail.relay"))?;
            mailer.send(endpoint, self.topic.get("DisplayName"), as_json, envelope).await
        }
    }
}
