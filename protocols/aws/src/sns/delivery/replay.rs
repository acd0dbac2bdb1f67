//! Delivers the archived messages that a subscription's [replay policy](crate::sns::replay) selects.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Client, Message};
use isthmus_model::stream::{Start, offset_of};
use isthmus_model::{
    Annotations, BindingFilter, CommandError, Delivery, FilterContext, Filtered, LeaseEnd,
    SettingKey,
};
use tokio::time::{Instant, sleep};

use super::{Courier, Entry, ORDERED_MAX};
use crate::common::error::Error;
use crate::common::head::{Field, Head};
use crate::common::shared::Shared;
use crate::sns::filter::PolicyFilter;
use crate::sns::replay::{Period, Progress, Status};
use crate::sns::{Changed, service_client};

/// How far the timestamp of a message may be out of the archive's order.
const DISORDER_MS: u64 = 60_000;

/// How often progress is stored, and how long a replay waits when it cannot continue.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs the replay `id` of a subscription until it is over.
pub(in crate::sns) async fn run(shared: Arc<Shared>, key: SettingKey, id: String) {
    shared.wait_until_serving().await;
    loop {
        let replayed = async {
            let client = service_client(&shared.broker, &key.vhost).await?;
            Replay { shared: &shared, key: &key, id: &id, client }.run().await
        };
        let Err(error) = replayed.await else { return };
        tracing::debug!(%key, reason = &*error.message, "SNS replay interrupted");
        sleep(INTERVAL).await;
    }
}

/// When a message was published. Only Publish vouches for the timestamp in a head.
fn published_ms(message: &Message) -> u64 {
    let (batch, record) = message.record();
    match Head::of(batch, record).filter(|head| head.field(Field::Sequence).is_some()) {
        Some(head) => head.fixed.sent_ms,
        None => message.delivery().appended_at.map_or(0, |at| at.as_millis()),
    }
}

struct Replay<'r> {
    shared: &'r Arc<Shared>,
    key: &'r SettingKey,
    id: &'r str,
    client: Client,
}

impl Replay<'_> {
    /// For the subscription as it is now; `None` if this replay was stopped or replaced.
    fn courier(&self) -> Option<Courier> {
        let found = self.shared.sns().catalog().any_subscription(self.key);
        let (topic, subscription) = found.filter(|(_, found)| found.replay_id == self.id)?;
        Some(Courier {
            shared: Arc::clone(self.shared),
            client: self.client.clone(),
            topic,
            subscription,
            policy: None,
            pace: Arc::default(),
            is_replay: true,
        })
    }

    async fn run(&self) -> Result<(), Error> {
        let Some(Courier { topic, subscription, .. }) = self.courier() else { return Ok(()) };
        let stored = Progress::of(self.shared, &subscription).zip(subscription.replay());
        let Some((mut progress, period)) = stored else { return Ok(()) };
        // What the topic has accepted must be in the archive before its end is looked up.
        self.shared.sns().reconciler.catch_up(Changed::Setting(topic.key.clone())).await?;
        topic.intake.flush().await;
        let mut archive = None;
        if let Some(name) = topic.archive() {
            archive = Some((self.client.describe_stream(&name).await?, name));
        }
        if let (Some((stream, _)), Status::Pending) = (&archive, progress.status) {
            let (archive, end) = (stream.id.0, stream.next);
            progress = Progress { status: Status::InProgress, archive, next: None, end };
            progress.store(self.shared, &subscription).await?;
        }
        if let Some((_, name)) = archive.filter(|(stream, _)| stream.id.0 == progress.archive) {
            if !self.deliver_all(&name, period, &mut progress).await? {
                return Ok(());
            }
            progress.status = Status::Completed;
        } else {
            let subscription = &subscription.arn;
            tracing::warn!(subscription, "SNS replay failed: the topic's archive is disabled");
            progress.status = Status::Failed;
        }
        Ok(progress.store(self.shared, &subscription).await?)
    }

    /// Returns false if the replay was stopped or replaced.
    async fn deliver_all(
        &self,
        archive: &str,
        period: Period,
        progress: &mut Progress,
    ) -> Result<bool, Error> {
        let first = Start::Time(period.start_ms.saturating_sub(DISORDER_MS).cast_signed());
        let start = progress.next.map_or(first, Start::Offset);
        let mut browser = self.client.browse_stream(archive, start, u32::MAX, None).await?;
        let (end, mut stored_at) = (progress.end, Instant::now());
        let is_before_end = |message: &Message| {
            offset_of(message.delivery().first) < end
                && period.end_ms.is_none_or(|end_ms| published_ms(message) < end_ms + DISORDER_MS)
        };
        loop {
            let read =
                browser.next_up_to(ORDERED_MAX as usize).await.map_err(CommandError::from)?;
            let messages = &read[..read.iter().take_while(|one| is_before_end(one)).count()];
            let Some(courier) = self.courier() else { return Ok(false) };
            if !self.deliver(courier.selected(messages, period)?).await? {
                return Ok(false);
            }
            let Some(last) = messages.last().filter(|_| messages.len() == read.len()) else {
                return Ok(true);
            };
            progress.next = Some(offset_of(last.delivery().first) + 1);
            if stored_at.elapsed() >= INTERVAL {
                progress.store(self.shared, &courier.subscription).await?;
                stored_at = Instant::now();
            }
            tokio::task::yield_now().await;
        }
    }

    /// Delivers or gives up each entry, as an outbox would. Returns false if the replay was stopped.
    async fn deliver(&self, mut entries: Vec<Entry>) -> Result<bool, CommandError> {
        while !entries.is_empty() {
            let Some(courier) = self.courier() else { return Ok(false) };
            if courier.topic.archive().is_none() {
                return Err(CommandError::NotFound("the archive was deleted".to_owned()));
            }
            // A missing queue or permission must not turn the whole archive into dead letters.
            if courier.subscription.status.lock().blocked.is_some() {
                sleep(INTERVAL).await;
                continue;
            }
            let ends = courier.deliver_in_order(&entries).await;
            let done = ends.iter().take_while(|end| end.removes()).count();
            entries.drain(..done);
            if let Some(&LeaseEnd::VisibleAfter(delay_ms)) = ends.get(done) {
                entries[0].0.delivery_count += 1;
                sleep(Duration::from_millis(delay_ms)).await;
            }
        }
        Ok(true)
    }
}

impl Courier {
    /// Those of `messages` that are in the period and match the filter policy.
    fn selected(&self, messages: &[Message], period: Period) -> Result<Vec<Entry>, Error> {
        let (filter, encodings) =
            (self.subscription.filter()?.map(PolicyFilter), self.shared.broker.encodings());
        let is_selected = |message: &&Message| {
            let (batch, record) = message.record();
            let mut filtered = Filtered::new(encodings, batch, record, FilterContext::default());
            period.contains(published_ms(message))
                && filter.as_ref().is_none_or(|filter| filter.passes(&mut filtered))
        };
        let entry = |message: &Message| {
            let archived = message.delivery().annotations.as_deref().cloned().unwrap_or_default();
            let marked = Annotations { mark: Some(self.topic.arn.as_str().into()), ..archived };
            Entry(Delivery { annotations: Some(Arc::new(marked)), ..message.delivery().clone() })
        };
        Ok(messages.iter().filter(is_selected).map(entry).collect())
    }
}
