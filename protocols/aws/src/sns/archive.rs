//! The archive of a FIFO topic: a hidden stream that is bound like a subscription.
//!
//! So a message enters it in the log entry that delivers it, in the topic's order, and after
//! deduplication.

use isthmus_api::sns::TopicArchive;
use isthmus_broker::Client;
use isthmus_broker::topology::SERVICE_STREAM_PREFIX;
use isthmus_model::stream::StreamOp;
use isthmus_model::{
    BindingDef, CommandError, Destination, QueueDef, Table, TopologyChange, Value, binding,
};
use serde_json::{Map, Value as Json};

use super::mark::Mark;
use super::topic::Topic;
use super::{EXCHANGE, apply, service_client};
use crate::common::error::{Code, Error};
use crate::common::shared::Shared;

pub(super) const POLICY: &str = "ArchivePolicy";

/// The field of a topic's setting with [`Topic::archived_since_s`].
pub(super) const SINCE: &str = "archived_since_s";

const RETENTION: &str = "MessageRetentionPeriod";
const DAYS_MAX: i64 = 365;
const DAY_S: i64 = 86_400;

/// The retention of a policy in days; `None` if it disables the archive.
pub(super) fn days(policy: &str) -> Result<Option<i64>, String> {
    let mut fields: Map<String, Json> =
        serde_json::from_str(policy).map_err(|_| "Unable to parse JSON".to_owned())?;
    if fields.is_empty() {
        return Ok(None);
    }
    let days = fields.remove(RETENTION).filter(|_| fields.is_empty());
    match days.and_then(|days| days.as_i64().or_else(|| days.as_str()?.parse().ok())) {
        Some(days @ 1..=DAYS_MAX) => Ok(Some(days)),
        _ => Err(format!("must have only {RETENTION}, with 1 to {DAYS_MAX} days")),
    }
}

impl Topic {
    fn retention_s(&self) -> Option<i64> {
        Some(days(self.get(POLICY)?).ok()?? * DAY_S)
    }

    /// The name of its archive's stream, if it has one.
    pub(super) fn archive(&self) -> Option<String> {
        self.get(POLICY).map(|_| isthmus_model::internal::sns_archive(&self.id))
    }

    /// The earliest start of a replay, in milliseconds since 1970.
    pub(super) fn archive_beginning_ms(&self, now_s: i64) -> Option<u64> {
        u64::try_from(self.archived_since_s?.max(now_s - self.retention_s()?) * 1_000).ok()
    }

    /// The topic as it is stored in place of `old`.
    pub(super) fn dated(mut self, old: Option<&Topic>, now_s: i64) -> Topic {
        self.archived_since_s = self.retention_s().map(|retention_s| {
            match old.and_then(|old| old.archived_since_s.zip(old.retention_s())) {
                // A longer retention does not bring back what has expired.
                Some((since_s, old_s)) if old_s < retention_s => since_s.max(now_s - old_s),
                Some((since_s, _)) => since_s,
                None => now_s,
            }
        });
        self
    }

    pub(super) fn check_deletable(&self) -> Result<(), Error> {
        if self.get(POLICY).is_none() {
            return Ok(());
        }
        let text = "Invalid state: Cannot delete a topic with an ArchivePolicy";
        Err(Error::new(Code::Sns("InvalidState", 400), text))
    }
}

/// Whether a stream is the archive of some topic.
pub(super) fn is_archive(name: &str) -> bool {
    name.strip_prefix(SERVICE_STREAM_PREFIX).is_some_and(|rest| rest.starts_with("sns."))
}

/// Creates the stream `name` for a topic, or updates its retention.
pub(super) async fn create(client: &Client, topic: &Topic, name: &str) -> Result<(), CommandError> {
    // The mark gives the messages of other protocols an id that a replay repeats.
    let mark = (binding::MARK.to_owned(), Value::String(Mark::Topic(&topic.arn).to_string()));
    let bind = TopologyChange::Bind(BindingDef {
        source: EXCHANGE.into(),
        destination: Destination::Queue(name.into()),
        routing_key: topic.key.name.clone(),
        arguments: Table(vec![mark]),
    });
    apply(client, vec![TopologyChange::DeclareOwnQueue(QueueDef::stream(name.into())), bind])
        .await?;
    let age_ms = topic.retention_s().map(|seconds| seconds.unsigned_abs() * 1_000);
    client.ask_stream(name, StreamOp::SetMaxAge(age_ms)).await.map(drop)
}

/// The archive of a topic for the management API; null if it has none.
pub(super) async fn show(
    shared: &Shared,
    topic: &Topic,
) -> Result<Option<TopicArchive>, CommandError> {
    let Some(name) = topic.archive() else { return Ok(None) };
    let client = service_client(&shared.broker, &topic.key.vhost).await?;
    // It may not be created yet.
    let stream = client.describe_stream(&name).await.ok();
    Ok(Some(TopicArchive {
        retention_days: topic.retention_s().map(|seconds| seconds / DAY_S),
        beginning: topic.archive_beginning_ms(shared.env.now_s()),
        messages: stream.map_or(0, |stream| stream.next - stream.first),
        bytes: stream.map_or(0, |stream| stream.bytes),
    }))
}

#[cfg(test)]
mod tests {
    use isthmus_broker::Environment;

    use super::*;

    #[test]
    fn the_beginning_follows_the_retention_and_never_moves_back() {
        let blank = Topic::new(&Environment::system(), Topic::key("/", "t.fifo"), "r", "1");
        let set = |old: &Topic, days: i64, day: i64| {
            let policy = serde_json::json!({ RETENTION: days }).to_string();
            let changed = old.with(&[(POLICY.to_owned(), policy)].into()).expect("a policy");
            changed.dated(Some(old), day * DAY_S)
        };
        let beginning = |topic: &Topic, day: i64| {
            topic.archive_beginning_ms(day * DAY_S).map(|ms| ms / 1_000 / DAY_S.unsigned_abs())
        };
        let short = set(&blank.expect("a topic"), 2, 10);
        assert_eq!((beginning(&short, 11), beginning(&short, 20)), (Some(10), Some(18)));
        assert_eq!(beginning(&set(&short, 30, 20), 25), Some(18));
    }
}
