//! The messages that the broker has parked for a queue.

use std::cmp::Reverse;
use std::sync::Arc;

use isthmus_api::queues::ParkedMessages;
use isthmus_broker::Parked;
use isthmus_model::internal::{
    BRIDGE_RETRY_PREFIX, SERVICE_QUEUE_PREFIX, parked_from, parking_queue,
};

use crate::api::findings::finding::{About, Finding, Kind, Severity};
use crate::api::findings::words::counted;
use crate::api::{Api, ApiError};

/// Queues that are reported: those with the most parked messages.
const REPORTED_MAX: usize = 1_000;

impl Api {
    /// The parked messages of the queue `source`, if it has any.
    pub(crate) async fn parked_of(
        &self,
        vhost: &str,
        source: &str,
    ) -> Result<Option<ParkedMessages>, ApiError> {
        let (vhost, name) = (vhost.to_owned(), parking_queue(source));
        let parked = self.inspect(move |leader| leader.dispatcher().parked_in(&vhost, &name));
        Ok(parked.await?.map(|Parked { queue, messages, refuses_publishers, .. }| ParkedMessages {
            queue: queue.to_string(),
            messages,
            refuses_publishers,
        }))
    }
}

pub(crate) async fn findings(api: &Api) -> Result<Vec<Finding>, ApiError> {
    let mut all = api.inspect(|leader| Vec::from_iter(leader.dispatcher().parked())).await?;
    all.sort_unstable_by_key(|parked| Reverse(parked.messages));
    Ok(all.into_iter().take(REPORTED_MAX).map(|parked| finding(api, parked)).collect())
}

/// What the parked messages of the queue `source` belong to, in words and as a subject.
fn owner(api: &Api, vhost: Arc<str>, source: &str) -> (String, About) {
    let id = source.strip_prefix(SERVICE_QUEUE_PREFIX).unwrap_or_default();
    if let Some(to) = api.mirror.topics.get().and_then(|sns| sns.subscriber(&vhost, id)) {
        let words = format!("A subscription of topic {}", to.topic);
        (words, About::Subscription((vhost, to.topic.into()), id.to_owned()))
    } else if let Some(bridge) = source.strip_prefix(BRIDGE_RETRY_PREFIX) {
        (format!("Bridge {bridge}"), About::Bridge((vhost, bridge.into())))
    } else {
        (format!("Queue {source}"), About::Queue((vhost, source.into())))
    }
}

fn finding(api: &Api, Parked { vhost, queue, messages, refuses_publishers }: Parked) -> Finding {
    let (owner, about) = owner(api, Arc::clone(&vhost), parked_from(&queue).unwrap_or(&queue));
    let mut reason = format!(
        "The broker gave up on {}. They wait in {queue}, each with its reason.",
        counted(messages, "message")
    );
    if refuses_publishers {
        reason += " They fill the disk, so new messages for their source are refused.";
    }
    let finding = Finding::new(
        Kind::Parked,
        About::Queue((vhost, queue)),
        format!("{owner} has parked messages"),
        reason,
        "Inspect the messages, fix the cause, and redrive or delete them.",
    );
    Finding { related: vec![about], ..finding }.graded(Severity::Urgent, refuses_publishers)
}
