//! The destinations of ActiveMQ's statistics plugin: a request is answered with map messages at its
//! reply address. They cover only what the user may read.
//!
//! Applications read every key, and a missing one would throw. So what Isthmus does not measure is 0.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use isthmus_contract::jms::{Destination, is_pattern};
use isthmus_model::advisory::{Subject, Target};
use isthmus_model::{Action, Batch, Command, CommandError, Properties, Publish, Typed, Use};

use super::advisory::prefetch_size;
use super::{
    BROKER_NAME, DestinationStatistics, Destinations, Entries, MapMessages, entries, text,
    text_or_null,
};
use crate::access::Access;
use crate::connection::{Requester, check_now};

const BROKER: &str = "ActiveMQ.Statistics.Broker";
const DESTINATION: &str = "ActiveMQ.Statistics.Destination";

/// Asks for an empty message after the last, as a property or as part of the name.
const END_OF_LIST: &str = "ActiveMQ.Statistics.Destination.List.End.With.Null";

// Properties of a request.
const WITH_FIRST_TIMESTAMP: &str =
    "ActiveMQ.Statistics.Destination.Include.First.Message.Timestamp";
const RESET: &str = "ActiveMQ.Statistics.Broker.Reset";

/// Replies that are published together.
const REPLIES_AT_ONCE: usize = 100;

/// A request that is being answered.
struct Answering {
    requester: Requester,
    access: Box<dyn Access>,
    destinations: Destinations,
    reply_to: Destination,
    replies: MapMessages,
}

/// Answers `request`, which is one message to a statistics destination.
pub(crate) async fn serve_statistics(
    requester: Requester,
    access: Box<dyn Access>,
    request: &Batch,
) -> Result<(), CommandError> {
    let (record, properties) = (&request.records[0], &requester.request);
    let name = request.routing_key(record);
    let Some(reply_to) = properties.reply_to.as_deref().filter(|to| !to.is_empty()) else {
        let text = format!("a request to '{name}' needs a reply address (JMSReplyTo)");
        return Err(CommandError::Invalid(text));
    };
    if properties.headers.get(RESET).is_some() {
        let text = format!("statistics cannot be reset: send the request without '{RESET}'");
        return Err(CommandError::NotImplemented(text));
    }
    let (common, vhost) = (Arc::clone(&requester.common), Arc::clone(&requester.vhost));
    let mut answering = Answering {
        reply_to: Destination::from_reply_to(reply_to),
        replies: MapMessages::new(common.encodings),
        destinations: Destinations { common, vhost },
        requester,
        access,
    };
    let Destination { exchange, key } = answering.reply_to.clone();
    answering.check(&Use::Topic(Action::Write, exchange, key)).await?;
    answering.requester.ensure_reply_queue(&mut *answering.access).await?;
    match name.strip_prefix(DESTINATION) {
        Some(query) => {
            answering.of_destinations(request.exchange(record).is_empty(), query).await?
        }
        None if name.starts_with(BROKER) => answering.of_broker().await?,
        None => answering.of_subscriptions().await?,
    }
    answering.publish().await
}

/// Whether a name matches a pattern with ActiveMQ's wildcards.
fn matches(pattern: &str, name: &str) -> bool {
    let mut words = name.split('.');
    for wanted in pattern.split('.') {
        match (wanted, words.next()) {
            (">" | "#", _) => return true,
            (_, Some(word)) if wanted == "*" || wanted == word => {}
            _ => return false,
        }
    }
    words.next().is_none()
}

fn long(count: u64) -> Typed {
    Typed::Long(count.cast_signed())
}

fn broker_entries() -> Entries {
    entries([("brokerName", text(BROKER_NAME)), ("brokerId", text(BROKER_NAME))])
}

/// The entries that the broker and a destination have in common.
fn counts(of: &DestinationStatistics) -> Entries {
    let mut all = broker_entries();
    all.extend(entries([
        ("size", long(of.size)),
        ("enqueueCount", long(of.enqueued)),
        ("dequeueCount", long(of.dequeued)),
        ("dispatchCount", long(of.dispatched)),
        ("expiredCount", long(of.expired)),
        ("inflightCount", long(of.in_flight)),
        ("consumerCount", long(of.consumers)),
        ("producerCount", long(of.producers)),
        ("averageMessageSize", long(of.ready_bytes.checked_div(of.ready).unwrap_or(0))),
        ("memoryPercentUsage", Typed::Int(0)),
    ]));
    all.extend(entries(["messagesCached", "memoryUsage", "memoryLimit"].map(|key| (key, long(0)))));
    let times = ["averageEnqueueTime", "maxEnqueueTime", "minEnqueueTime"];
    all.extend(entries(times.map(|key| (key, Typed::Double(0.0)))));
    all
}

impl Answering {
    async fn check(&mut self, what: &Use) -> Result<(), CommandError> {
        check_now(&mut *self.access, what).await
    }

    async fn may_read(&mut self, target: &Target) -> Result<bool, CommandError> {
        tokio::task::consume_budget().await;
        match self.check(&target.reading()).await {
            Err(error) if error.is_temporary() => Err(error),
            result => Ok(result.is_ok() && !target.is_temporary()),
        }
    }

    async fn reply(&mut self, body: Entries) -> Result<(), CommandError> {
        let correlation_id = self.requester.request.correlation_id.clone();
        let now = self.requester.common.threads.wall_clock().duration_since(UNIX_EPOCH);
        let timestamp_ms = now.ok().map(|now| now.as_millis() as i64);
        let properties = Properties { correlation_id, timestamp_ms, ..Properties::default() };
        self.replies.add((&self.reply_to.exchange, &self.reply_to.key), properties, body);
        if self.replies.batch.len() < REPLIES_AT_ONCE { Ok(()) } else { self.publish().await }
    }

    async fn publish(&mut self) -> Result<(), CommandError> {
        let batch = Arc::new(self.replies.batch.take());
        let publish = |token| {
            Command::Publish(Publish { token, batch, transaction: None, independent: false })
        };
        self.requester.ask(publish).await.map(drop)
    }

    /// As in ActiveMQ, a request to a queue is about queues, and one to a topic about topics.
    async fn of_destinations(&mut self, of_queues: bool, query: &str) -> Result<(), CommandError> {
        let has = |property| self.requester.request.headers.get(property).is_some();
        let marks_end = query.contains(END_OF_LIST) || has(END_OF_LIST);
        let wants_first = has(WITH_FIRST_TIMESTAMP);
        let pattern = query.strip_prefix('.').unwrap_or(query).replace(END_OF_LIST, "");
        let found = match of_queues {
            true if !is_pattern(&pattern) => {
                self.destinations.queues_named(&[pattern.into()]).await
            }
            true => self.destinations.queues(move |name| matches(&pattern, name)).await,
            false => self.destinations.topics(move |name| matches(&pattern, name)).await,
        };
        for (target, statistics) in found? {
            if self.may_read(&target).await? {
                let mut body = counts(&statistics);
                body.extend(entries([("destinationName", text(&target.qualified_name()))]));
                if let Some(ms) = statistics.first_at_ms.filter(|_| wants_first) {
                    body.extend(entries([("firstMessageTimestamp", long(ms))]));
                }
                self.reply(body).await?;
            }
        }
        if marks_end { self.reply(Entries::new()).await } else { Ok(()) }
    }

    async fn of_broker(&mut self) -> Result<(), CommandError> {
        let queues = self.destinations.queues(|_| true).await?;
        let topics = self.destinations.topics(|_| true).await?;
        let mut total = DestinationStatistics::default();
        for (target, statistics) in queues.into_iter().chain(topics) {
            if self.may_read(&target).await? {
                total = DestinationStatistics::total([&total, &statistics]);
            }
        }
        let mut body = counts(&total);
        let percentages = ["storePercentUsage", "tempPercentUsage"];
        body.extend(entries(percentages.map(|key| (key, Typed::Int(0)))));
        let usages = ["storeUsage", "storeLimit", "tempUsage", "tempLimit"];
        body.extend(entries(usages.map(|key| (key, long(0)))));
        let places = ["openwire", "stomp", "ssl", "stomp+ssl", "vm", "dataDirectory"];
        body.extend(entries(places.map(|key| (key, text("")))));
        self.reply(body).await
    }

    async fn of_subscriptions(&mut self) -> Result<(), CommandError> {
        let mut next = Some(0);
        while let Some(from) = next {
            let consumers;
            (consumers, next) = self.destinations.consumers(from).await?;
            for each in consumers {
                let Subject::Consumer(target, info) = &each.subject else { continue };
                if !self.may_read(target).await? {
                    continue;
                }
                let mut body = broker_entries();
                body.extend(entries([
                    ("destinationName", text(&target.name())),
                    ("clientId", text_or_null(info.owner.client_id.as_deref())),
                    ("connectionId", text(&info.owner.connection_id)),
                    ("sessionId", Typed::Long(info.id.0)),
                    ("selector", text_or_null(info.selector.as_deref())),
                    ("enqueueCounter", long(each.delivered + each.pending)),
                    ("dequeueCounter", long(each.delivered.saturating_sub(each.unsettled.into()))),
                    ("dispatchedCounter", long(each.delivered)),
                    ("dispatchedQueueSize", long(each.unsettled.into())),
                    ("prefetchSize", prefetch_size(info)),
                    ("maximumPendingMessageLimit", Typed::Int(0)),
                    ("exclusive", Typed::Bool(info.is_exclusive)),
                    ("retroactive", Typed::Bool(false)),
                    ("slowConsumer", Typed::Bool(false)),
                ]));
                self.reply(body).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn wildcards_are_activemqs() {
        for (pattern, name) in [(">", "a.b"), ("a.>", "a"), ("a.*", "a.b"), ("a.b", "a.b")] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [("a.*", "a"), ("*", "a.b"), ("a.>", "b.a"), ("a", "ab"), ("", "a")]
        {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
