//! Bridges as the management API shows them. No password is in it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use isthmus_api::bridges::{
    BridgeEnds, BridgeError, BridgeRequestDurations, BridgeSourceQueue, BridgeStatus, BridgeType,
};
use isthmus_broker::Unrestricted;
use isthmus_broker::losses::Row;
use isthmus_model::loss::{LossReason, Subject, SubjectKind};
use tokio::time::Instant;

use crate::definition::{Consuming, Definition, Input, declares_stream};
use crate::local;
use crate::meter::{Meter, REQUEST_BUCKETS_S, State, Stats};
use crate::stored::{Key, Owner, Plan};
use crate::supervisor::Bridges;

const NO_OWNER: &str =
    "imported, or stored by an earlier release; resume it to run it with your permissions";

const SCHEDULED: &str =
    "scheduled messages may still arrive in its source queue; resume it until they are due";

fn seconds(duration: Duration) -> f64 {
    duration.as_millis() as f64 / 1000.0
}

/// An end in a few words, such as `queue orders at billing.example`.
fn describe(definition: &Definition, end: &str) -> String {
    let field = |name: &str| definition.shown(&format!("{end}-{name}"));
    // Only registered kinds have no URI.
    let Some(uri) = field("uri") else { return field("protocol").unwrap_or_default().to_owned() };
    if let Some(service @ ("sqs" | "sns")) = field("protocol") {
        return format!(
            "{} {}",
            service.to_uppercase(),
            uri.rsplit(['/', ':']).next().unwrap_or(uri)
        );
    }
    if field("protocol") == Some("http") {
        return uri.to_owned();
    }
    if field("protocol") == Some("lambda") {
        return format!("Lambda {}", uri.split_once(":function:").map_or(uri, |(_, name)| name));
    }
    if field("protocol") == Some("kinesis") {
        return format!("Kinesis {}", uri.rsplit('/').next().unwrap_or(uri));
    }
    let kinds = ["super-stream", "queue", "exchange", "address", "topic", "topics", "client-id"];
    let mut words = kinds
        .iter()
        .find_map(|kind| Some(format!("{} {}", kind.replace('-', " "), field(kind)?)))
        .unwrap_or_else(|| "same address".to_owned());
    words.extend(field("exchange-key").map(|key| format!(" ({key})")));
    match uri.split_once("://").map_or("", |(_, place)| place) {
        "" => words,
        vhost if vhost.starts_with('/') => {
            format!("{words} in vhost {}", vhost[1..].replace("%2F", "/"))
        }
        server => format!("{words} at {server}"),
    }
}

fn ends(definition: &Definition) -> BridgeEnds {
    let key = |key| definition.shown(key).map(str::to_owned);
    BridgeEnds {
        src_protocol: key("src-protocol"),
        src_uri: key("src-uri"),
        src_super_stream: key("src-super-stream"),
        src_queue: key("src-queue"),
        src_exchange: key("src-exchange"),
        src_exchange_key: key("src-exchange-key"),
        src_address: key("src-address"),
        src_topic: key("src-topic"),
        src_topics: key("src-topics"),
        src_client_id: key("src-client-id"),
        dest_protocol: key("dest-protocol"),
        dest_uri: key("dest-uri"),
        dest_super_stream: key("dest-super-stream"),
        dest_queue: key("dest-queue"),
        dest_exchange: key("dest-exchange"),
        dest_exchange_key: key("dest-exchange-key"),
        dest_address: key("dest-address"),
        dest_topic: key("dest-topic"),
        dest_topics: key("dest-topics"),
        dest_client_id: key("dest-client-id"),
    }
}

/// The virtual host and the source, if it is a queue of this broker.
fn local_source<'d>(
    plan: &Plan,
    definition: &'d Result<Definition, String>,
) -> Option<(&'d str, &'d Consuming)> {
    // Nobody has checked what a bridge without an owner may read.
    let definition = definition.as_ref().ok().filter(|_| plan.owner != Owner::Nobody)?;
    let Input::Local(place, from) = &definition.input else { return None };
    Some((&place.vhost, from))
}

/// The latest error of a function or an API that fails every request.
fn failing_requests(stats: &Stats) -> Option<&str> {
    let failure = stats.function_failure.as_ref().filter(|_| stats.state == State::Running)?;
    (failure.consecutive_invocations > 0).then_some(&failure.error)
}

fn state(stats: &Stats) -> State {
    match stats.failures.iter().flatten().next() {
        Some(failure) => failure.state,
        None if failing_requests(stats).is_some() => State::Retrying,
        None => stats.state,
    }
}

impl Bridges {
    /// The status of all bridges, or of those with this virtual host and name. It never waits for a
    /// worker or for another broker.
    #[inline(never)]
    pub fn list<'a>(
        &'a self,
        vhost: Option<&'a str>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Vec<BridgeStatus>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for (key, plan, meter) in self.running() {
                if vhost.is_none_or(|vhost| *vhost == *key.vhost)
                    && name.is_none_or(|name| *name == *key.name)
                {
                    let definition = self.shared.config.read(&key.vhost, &key.name, &plan.value);
                    let mut stats = meter.lock().clone();
                    if let Some(source) = local_source(&plan, &definition) {
                        let is_function =
                            definition.as_ref().is_ok_and(|it| it.destination.function.is_some());
                        self.measure_lag(source, is_function, &mut stats).await;
                    } else if let (Ok(Definition { input, .. }), None) =
                        (&definition, stats.backlog)
                        && plan.owner != Owner::Nobody
                    {
                        stats.backlog =
                            local::super_stream::backlog(&self.shared, &key, input).await;
                    }
                    if let Ok(definition) = &definition {
                        let broker = &self.shared.broker;
                        stats.parked = local::parking::measure(broker, &key, definition).await;
                    }
                    all.push(self.status(&key, &plan, &meter, &definition, &stats));
                }
            }
            all
        })
    }

    /// The status of all bridges, without asking their source queues.
    pub fn summaries(&self) -> Vec<BridgeStatus> {
        let summary = |(key, plan, meter): (Key, Plan, Arc<Meter>)| {
            let definition = self.shared.config.read(&key.vhost, &key.name, &plan.value);
            let stats = meter.lock().clone();
            self.status(&key, &plan, &meter, &definition, &stats)
        };
        self.running().into_iter().map(summary).collect()
    }

    fn status(
        &self,
        key: &Key,
        plan: &Plan,
        meter: &Meter,
        definition: &Result<Definition, String>,
        stats: &Stats,
    ) -> BridgeStatus {
        let failure = stats.failures.iter().flatten().next();
        let reason = (definition.as_ref().err().map(String::as_str))
            .or(failure.map(|failure| &*failure.text))
            .or(failing_requests(stats))
            .or(stats.has_scheduled.then_some(SCHEDULED))
            .or((plan.owner == Owner::Nobody).then_some(NO_OWNER));
        let last_error = stats.last_error.as_ref().map(|last| BridgeError {
            text: last.failure.text.to_string(),
            since: last.since_ms,
            at: last.at_ms,
            count: last.count,
            retry_in_seconds: failure
                .filter(|it| !it.halts())
                .map(|_| seconds(last.retry_at - Instant::now())),
        });
        let without_progress = stats.progress_at.map_or(meter.age(), |at| at.elapsed());
        let buckets = REQUEST_BUCKETS_S.into_iter().zip(stats.request_buckets).collect();
        let source_queue = local_source(plan, definition).map(|(vhost, from)| BridgeSourceQueue {
            vhost: vhost.into(),
            name: from.queue.name.as_str().into(),
            offset_name: from.offset_name().to_owned(),
            kind: None,
        });
        let settings = self.shared.broker.settings().borrow().clone();
        let subject = Subject::new(SubjectKind::Bridge, &key.vhost, &key.name);
        let last_ms = |reason| Row::of(&settings, &subject, reason).map(|row| row.last_ms);
        let gap_ms = last_ms(LossReason::Overtaken).max(last_ms(LossReason::SourceGap));
        let since = |ms| Duration::from_millis(self.shared.env.now_ms().saturating_sub(ms));
        let definition = definition.as_ref().ok();
        BridgeStatus {
            name: key.name.to_string(),
            vhost: key.vhost.to_string(),
            // The HTTP handler sets it.
            node: String::new(),
            kind: if plan.owner == Owner::File { BridgeType::Static } else { BridgeType::Dynamic },
            owner: plan.owner.name().map(str::to_owned),
            state: state(stats),
            reason: reason.map(str::to_owned),
            last_error,
            function_failure: stats.function_failure.clone(),
            since: meter.since_ms,
            backlog: stats.backlog,
            in_flight: stats.in_flight,
            parked: stats.parked.as_ref().map_or(0, |(_, messages)| *messages),
            parking_queue: stats.parked.as_ref().map(|(queue, _)| queue.clone()),
            window_bytes: stats.window_bytes,
            oldest_seconds: stats.oldest.map(seconds),
            lag_seconds: stats.lag.map(seconds),
            rate: stats.rate.round() as u64,
            rate_limit: definition.and_then(|it| it.rate_limit).map(|limit| limit.per_second),
            last_progress_seconds: seconds(without_progress),
            last_gap_seconds: gap_ms.map(since).map(seconds),
            last_return_seconds: last_ms(LossReason::BridgeLoop).map(since).map(seconds),
            remaining: stats.remaining,
            counts: stats.counts.clone(),
            request_seconds: BridgeRequestDurations { sum: seconds(stats.request_time), buckets },
            ends: definition.map(ends).unwrap_or_default(),
            source_queue,
            dead_letter_queue: definition.map(|definition| definition.dead_letter_queue.clone()),
            from: definition.map(|definition| describe(definition, "src")),
            to: definition.map(|definition| describe(definition, "dest")),
        }
    }

    /// Asks a local source queue itself, so that a paused or failing bridge shows its lag too.
    async fn measure_lag(
        &self,
        (vhost, from): (&str, &Consuming),
        is_function: bool,
        stats: &mut Stats,
    ) -> Option<()> {
        let broker = &self.shared.broker;
        let client = broker.client(vhost.into(), Box::new(Unrestricted)).await.ok()?;
        let queue = client.describe_queue(&from.queue.name).await.ok()?;
        let ready = match declares_stream(&queue.arguments) {
            true => {
                local::source::stream::backlog(&client, from).await?.saturating_sub(stats.in_flight)
            }
            // Failed messages are hidden until their retry.
            false if is_function => queue.ready + queue.taken.saturating_sub(stats.in_flight),
            false => state(stats).backlog(queue.ready, queue.taken, stats.in_flight),
        };
        stats.backlog = Some(ready);
        if stats.state == State::Drained {
            stats.has_scheduled = queue.delayed > 0
                || local::scheduled::may_arrive(broker, vhost, &from.queue.name).await.ok()?;
        }
        if ready > 0 && stats.in_flight == 0 {
            let first = local::source::peek(&self.shared, &client, from).await?;
            stats.oldest = Some(Duration::from_millis(first.waited_ms));
        }
        Some(())
    }
}
