//! Messages that reach no queue or are dropped, connection churn, and refused SQS requests.

mod loops;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::Topology;
use isthmus_model::ExchangeKind;

use crate::api::findings::finding::{About, Finding, Kind, Name, Severity};
use crate::api::findings::trend::{Growth, Increase};
use crate::api::findings::words::{counted, messages};
use crate::api::view::{View, spawn_blocking};
use crate::api::{Api, ApiError};
use crate::{Snapshot, pace};

/// How long an unroutable or dropped message is reported. Neither is a loss: a specification or a user
/// has asked for it, so it is only counted.
const MEMORY: Duration = Duration::from_secs(60);

/// Closed connections per second that point to clients which connect for each message, or fail.
const CHURN_MIN: f64 = 5.0;

/// The window over which rates are measured.
const WINDOW: Duration = Duration::from_secs(15);

/// Exchanges whose counters are read in one turn.
const SLICE: usize = 500;

/// The topics of STOMP, JMS, SNS and by default MQTT. There a topic without subscribers is normal.
const TOPIC_EXCHANGE: &str = "amq.topic";

#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// Unroutable messages in all, and those that were not published to a protocol's topics.
    unroutable: (u64, u64),
    by_exchange: HashMap<Name, Increase>,
    dropped: Increase,
    closed: Growth,
    /// All SQS requests, and the refused ones.
    sqs: [Growth; 2],
}

impl Checks {
    pub(crate) async fn check(
        &mut self,
        api: &Api,
        view: &View,
        snapshot: &Snapshot,
        now: Instant,
    ) -> Result<Vec<Finding>, ApiError> {
        if snapshot.messages_unroutable_total != self.unroutable.0 {
            self.count_unroutable(api, &view.topology, now).await?;
        }
        let mut found = Vec::new();
        self.by_exchange.retain(|name, increase| {
            let Ok(def) = view.topology.exchange(&name.0, &name.1) else { return false };
            let count = increase.observe(increase.total(), MEMORY, now);
            found.extend((count > 0).then(|| unroutable(&view.topology, name, def.kind, count)));
            true
        });
        found.sort_unstable_by(|a, b| a.title.cmp(&b.title));
        found.extend(self.discards(snapshot, now));
        let logins = api.broker()?.logins();
        found.extend(loops::reconnects(logins, self.churn(snapshot, now)));
        found.extend(loops::failed_logins(logins));
        found.extend(self.sqs_refusals(snapshot, now));
        Ok(found)
    }

    /// Reads the counters of all exchanges only if the topic exchanges do not explain the increase.
    async fn count_unroutable(
        &mut self,
        api: &Api,
        topology: &Topology,
        now: Instant,
    ) -> Result<(), ApiError> {
        let mut topics: Vec<Arc<str>> = vec![TOPIC_EXCHANGE.into()];
        topics.extend(api.findings.mqtt_exchange.get().map(|name| name[..].into()));
        topics.dedup();
        let mut of_topics = Vec::new();
        for vhost in topology.vhosts() {
            of_topics.extend(topics.iter().map(|name| (Arc::clone(vhost), Arc::clone(name))));
        }
        let (total, counts) = unroutable_counts(api, of_topics).await?;
        let others = total.saturating_sub(counts.iter().map(|(_, count)| count).sum());
        if std::mem::replace(&mut self.unroutable, (total, others)).1 == others {
            return Ok(());
        }
        let topology = topology.clone();
        let all = spawn_blocking(move || {
            let mut all: Vec<Name> = Vec::new();
            for vhost in topology.vhosts() {
                let defs = pace::each(topology.exchanges(vhost).unwrap_or_default());
                let defs = defs.filter(|def| def.kind != ExchangeKind::JmsTopic);
                let names = defs.map(|def| &def.name).filter(|name| !topics.contains(name));
                all.extend(names.map(|name| (Arc::clone(vhost), Arc::clone(name))));
            }
            all
        });
        for (name, count) in unroutable_counts(api, all.await?).await?.1 {
            self.by_exchange.entry(name).or_default().observe(count, MEMORY, now);
        }
        Ok(())
    }

    fn discards(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<Finding> {
        let by_reason = snapshot.messages_discarded_total.by_label();
        let dead_letters = by_reason.filter(|(reason, _)| reason.starts_with("dead_letter_"));
        let dead_letters: u64 = dead_letters.map(|(_, count)| count).sum();
        let others = snapshot.messages_dropped_total.saturating_sub(dead_letters);
        let mut found = Vec::new();
        if let count @ 1.. = self.dropped.observe(others, MEMORY, now) {
            found.push(Finding::new(
                Kind::Dropped,
                About::Exchanges,
                "Messages are being dropped",
                format!("{} rejected, expired or over a limit.", messages(count, "was", "were")),
                "To keep such messages, give their queues a dead-letter exchange.",
            ));
        }
        found
    }

    /// SDKs probe for queues by requests that fail, so only a majority of refusals counts.
    fn sqs_refusals(&mut self, snapshot: &Snapshot, now: Instant) -> Option<Finding> {
        let names = ["isthmus_sqs_requests_total", "isthmus_sqs_requests_refused_total"];
        for (growth, name) in self.sqs.iter_mut().zip(names) {
            let count = snapshot.counts.iter().find(|count| count.name == name)?;
            growth.observe(count.total as f64, WINDOW, now);
        }
        let (all, refused) = (self.sqs[0].rate(1.0)?, self.sqs[1].rate(1.0)?);
        (refused > all / 2.0).then(|| {
            Finding::new(
                Kind::SqsRefused,
                About::Connections,
                "Most SQS requests are refused",
                format!("{refused:.1} of {all:.1} requests/s fail."),
                "Check the clients' credentials, permissions and queue URLs. The log has details.",
            )
        })
    }

    /// Counts closed connections, so that a fleet that connects once is not reported.
    fn churn(&mut self, snapshot: &Snapshot, now: Instant) -> Option<f64> {
        let closed = snapshot.connections_opened_total.saturating_sub(snapshot.connections);
        self.closed.observe(closed as f64, WINDOW, now);
        self.closed.rate(CHURN_MIN)
    }
}

/// The unroutable messages of the broker, and of those `exchanges` that have had any.
async fn unroutable_counts(
    api: &Api,
    exchanges: Vec<Name>,
) -> Result<(u64, Vec<(Name, u64)>), ApiError> {
    let (mut total, mut counts) = (0, Vec::new());
    for slice in exchanges.chunks(SLICE).map(<[_]>::to_vec) {
        let read = api.inspect(move |leader| {
            let dispatcher = leader.dispatcher();
            (dispatcher.counters().unroutable, dispatcher.exchange_counters(&slice), slice)
        });
        let (all, counters, names) = read.await?;
        total = all;
        let of_slice = names.into_iter().zip(counters.iter().map(|one| one.unroutable));
        counts.extend(of_slice.filter(|(_, count)| *count > 0));
        tokio::task::yield_now().await;
    }
    Ok((total, counts))
}

fn unroutable(topology: &Topology, name: &Name, kind: ExchangeKind, count: u64) -> Finding {
    let (about, lost) = (About::Exchange(name.clone()), counted(count, "message"));
    if name.1.is_empty() {
        return Finding::new(
            Kind::Unroutable,
            about,
            "Messages are sent to a queue that does not exist",
            format!("{lost} published to the default exchange reached no queue."),
            "Create the queue, or fix its name in the publisher. isthmus trace shows the name.",
        );
    }
    // Publish/subscribe without any subscriber is often intended.
    let is_unsubscribed = matches!(kind, ExchangeKind::Fanout | ExchangeKind::Topic)
        && topology.binding_count(&name.0, &name.1) == 0;
    let finding = Finding::new(
        Kind::Unroutable,
        about,
        format!("Exchange {} has unroutable messages", name.1),
        format!("{lost} matched no binding."),
        "Test the routing key on the exchange's page, and bind the queue that needs them.",
    );
    finding.graded(Severity::Note, is_unsubscribed)
}
