//! The outboxes of direct publishes: one for the SMS of each virtual host, and one for each platform
//! application. They are emptied as those of subscriptions are, but have no dead-letter queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_broker::{Client, Environment, LeaderService, Topology};
use isthmus_model::{CommandError, LeaseEnd, TopologyChange};
use isthmus_notify::{Failure, RetryPolicy};
use parking_lot::Mutex;
use tokio::task::{JoinHandle, JoinSet};

use super::application::Application;
use super::capture::is_capture_queue;
use super::events::{self, Event, FailureReport};
use super::sending::{Attempt, Miss};
use super::{QUEUE_PREFIX, Recipient, settings};
use crate::common::head::{Field, uuid};
use crate::common::shared::Shared;
use crate::common::stats::{Discard, add};
use crate::sns::delivery::{self, Entry, HELD_MS, LOG_EVERY_S};
use crate::sns::notification::Notification;
use crate::sns::parking::{self, Fate};
use crate::sns::{apply, own_queue, service_client};

/// How often tasks that have ended, and deleted applications, are looked for.
const TICK: Duration = Duration::from_secs(1);

/// Attempts that one outbox has under way.
const WINDOW: usize = 32;

/// A virtual host and a queue.
type Place = (Arc<str>, String);

/// The name of an application's outbox, or of that for SMS.
pub(super) fn queue_name(application: Option<&Application>) -> String {
    format!("{QUEUE_PREFIX}{}", application.map_or("sms", |application| &application.id))
}

/// An outbox whose task runs, or has run, on this node.
struct Open {
    client: Client,
    task: JoinHandle<()>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
pub(super) struct Outboxes(Mutex<BTreeMap<Place, Open>>);

impl Outboxes {
    fn client(&self, place: &Place) -> Option<Client> {
        let all = self.0.lock();
        let open =
            all.get(place).filter(|open| !open.task.is_finished() && !open.client.is_closed());
        open.map(|open| open.client.clone())
    }
}

/// A session that can enqueue to an outbox. The queue exists then, and its task runs.
pub(super) async fn open(shared: &Arc<Shared>, place: &Place) -> Result<Client, CommandError> {
    let outboxes = &shared.sns().mobile.outboxes;
    if let Some(client) = outboxes.client(place) {
        return Ok(client);
    }
    let client = service_client(&shared.broker, &place.0).await?;
    apply(&client, vec![own_queue(&place.1)]).await?;
    let mut all = outboxes.0.lock();
    // Another publisher may have been faster. Its attempts must not be cut off.
    if all.get(place).is_none_or(|open| open.task.is_finished() || open.client.is_closed()) {
        let task =
            isthmus_tasks::reported("sns-mobile-outbox", run(Arc::clone(shared), place.clone()))
                .spawn();
        all.insert(place.clone(), Open { client: client.clone(), task });
    }
    Ok(client)
}

/// Continues the outboxes that earlier leaders have left, and removes those of deleted applications.
pub(crate) struct DirectDeliveries(pub(crate) Arc<Shared>);

impl LeaderService for DirectDeliveries {
    fn name(&self) -> &'static str {
        "sns-mobile"
    }

    fn lead<'a>(&'a mut self, _: &'a Environment) -> BoxFuture<'a, ()> {
        Box::pin(async {
            let (shared, mut places) = (&self.0, None);
            loop {
                if places.is_none() {
                    places = existing(shared).await;
                }
                if let Some(places) = &mut places {
                    supervise(shared, places).await;
                }
                tokio::time::sleep(TICK).await;
            }
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.0.sns().mobile.outboxes.0.lock().clear();
            self.0.sns().mobile.providers.retain(|_| false);
        })
    }
}

async fn existing(shared: &Shared) -> Option<Vec<Place>> {
    let topology: Topology =
        shared.broker.inspect(|leader| leader.dispatcher().topology().clone()).await?;
    // There may be a million other queues.
    let search = move || {
        let mut places = Vec::new();
        for vhost in topology.vhosts() {
            let names = topology.unsorted_queues(vhost).into_iter().flatten().map(|q| &*q.def.name);
            let own =
                names.filter(|name| name.starts_with(QUEUE_PREFIX) && !is_capture_queue(name));
            places.extend(own.map(|name| (Arc::clone(vhost), name.to_owned())));
        }
        places.sort();
        places
    };
    shared.broker.blocking("sns", search).await
}

/// Looks after the outboxes that are open, and those in `pending`. What fails stays there.
async fn supervise(shared: &Arc<Shared>, pending: &mut Vec<Place>) {
    let mobile = &shared.sns().mobile;
    let mut places = std::mem::take(pending);
    places.extend(mobile.outboxes.0.lock().keys().cloned());
    // After the list of outboxes, so that it has the application of each that is not deleted.
    let now = settings(shared);
    mobile.providers.retain(|key| now.get(key).is_some());
    if places.is_empty() {
        return;
    }
    let mut wanted: Vec<_> = Application::all(&now).map(|one| queue_name(Some(&one))).collect();
    wanted.push(queue_name(None));
    wanted.sort();
    for place in places {
        let result = match wanted.binary_search(&place.1) {
            Ok(_) => open(shared, &place).await.map(drop),
            Err(_) => remove(shared, &place).await,
        };
        if let Err(error) = result {
            mobile.outboxes.0.lock().remove(&place);
            // Otherwise its virtual host was deleted.
            let vhosts = crate::common::address::vhosts(&shared.broker).await;
            if vhosts.is_none_or(|all| all.contains(&place.0)) && !pending.contains(&place) {
                tracing::debug!(queue = place.1, %error, "opening an SNS outbox failed");
                pending.push(place);
            }
        }
    }
}

async fn remove(shared: &Shared, place: &Place) -> Result<(), CommandError> {
    shared.sns().mobile.outboxes.0.lock().remove(place);
    let (client, name) = (service_client(&shared.broker, &place.0).await?, &*place.1);
    let left = match client.describe_queue(name).await {
        Err(CommandError::NotFound(_)) => return Ok(()),
        described => described.map(|queue| queue.ready + queue.taken + queue.delayed)?,
    };
    let delete =
        TopologyChange::DeleteQueue { name: name.into(), if_unused: false, if_empty: false };
    apply(&client, vec![delete]).await?;
    shared.counts.discard(Discard::Unsubscribed, left);
    Ok(())
}

async fn run(shared: Arc<Shared>, place: Place) {
    shared.wait_until_serving().await;
    let queue = place.1.clone();
    let Err(error) = empty(shared, place).await;
    tracing::debug!(queue, %error, "SNS delivery task ended");
}

async fn empty(shared: Arc<Shared>, place: Place) -> Result<!, CommandError> {
    delivery::wait_until_resumed(&shared).await?;
    let client = service_client(&shared.broker, &place.0).await?;
    let courier = Arc::new(Courier { shared, client, place, logged_s: AtomicI64::new(0) });
    let mut attempts = JoinSet::new();
    loop {
        while attempts.try_join_next().is_some() {}
        if attempts.len() >= WINDOW {
            attempts.join_next().await;
        }
        let max = (WINDOW - attempts.len()) as u32;
        let taken = delivery::take(&courier.client, &courier.place.1, max, 60_000).await?;
        for entry in taken.into_iter().flatten() {
            isthmus_tasks::reported("sns-delivery", Arc::clone(&courier).handle(entry))
                .spawn_in(&mut attempts);
        }
    }
}

struct Courier {
    shared: Arc<Shared>,
    client: Client,
    place: Place,
    /// When a failure was last logged, in seconds since 1970.
    logged_s: AtomicI64,
}

impl Courier {
    async fn handle(self: Arc<Self>, entry: Entry) {
        let change = tokio::select! {
            biased;
            end = self.attempt(&entry) => entry.change(end),
            never = entry.renew(&self.client, &self.place.1) => match never {},
        };
        // If this fails, the lease runs out and the message is delivered again.
        self.client.change_leases(&self.place.1, vec![change]).await.ok();
    }

    /// Tries a message once, and returns what becomes of it.
    async fn attempt(&self, Entry(run): &Entry) -> LeaseEnd {
        let (shared, vhost) = (&*self.shared, &self.place.0);
        let message = Notification::of(run, 0, shared);
        // Anybody can publish to a queue by the default exchange, but only Publish writes this field.
        let Some(to) = message.text(Field::Recipient).and_then(Recipient::parse) else {
            shared.counts.discard(Discard::NotPublished, 1);
            return LeaseEnd::Delete;
        };
        let attempt = Attempt { shared, vhost, run, display_name: None, pace: None };
        let (failure, mut reason, kind) = match attempt.send(&to).await {
            Ok(()) => {
                add(&shared.counts.sns_delivered, 1);
                return LeaseEnd::Delete;
            }
            Err(Miss::Deferred) => return LeaseEnd::NotDelivered,
            Err(Miss::Failed(failure, reason, kind)) => (failure, reason, kind),
        };
        add(&shared.counts.sns_failed_attempts, 1);
        if let Failure::Temporary(_) = failure {
            if let Some(delay) = RetryPolicy::MAIL.delay(run.delivery_count) {
                self.report(&to, &failure, "retrying");
                return LeaseEnd::VisibleAfter(delay.as_millis() as u64);
            }
            reason = Discard::RetriesExhausted;
        }
        let why = (reason, &*failure.to_string());
        match parking::park(shared, &self.client, &self.place.1, run, why).await {
            Ok(Fate::Parked) => self.report(&to, &failure, "parked the message"),
            Ok(Fate::Unwanted) => {
                self.report(&to, &failure, "dropped the message");
                shared.counts.discard(reason, 1);
            }
            Err(error) => {
                self.report(&to, &failure, &format!("retrying (parking: {})", error.message));
                return LeaseEnd::VisibleAfter(HELD_MS);
            }
        }
        if let Recipient::Device(arn) = &to
            && let Some(application) = Application::find(&settings(shared), vhost, &arn.application)
        {
            let (message_id, attempts) = (uuid(&message.id), run.delivery_count + 1);
            let report = FailureReport { message_id, attempts, kind, reason: failure.to_string() };
            let event = Event::DeliveryFailure;
            events::report(shared, &application, &arn.endpoint_id, event, Some(report)).await;
        }
        LeaseEnd::Delete
    }

    fn report(&self, to: &Recipient, reason: &Failure, next: &str) {
        let now_s = self.shared.env.now_s();
        if now_s - self.logged_s.load(Ordering::Relaxed) < LOG_EVERY_S {
            return;
        }
        self.logged_s.store(now_s, Ordering::Relaxed);
        let to = match to {
            Recipient::Phone(number) => number.to_string(),
            Recipient::Device(arn) => format!("{}/{}", arn.application, arn.endpoint_id),
        };
        tracing::warn!(vhost = &*self.place.0, to, %reason, "SNS delivery failed; {next}");
    }
}
