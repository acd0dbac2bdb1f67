//! What happens to messages while the request goes on: a line of JSON for each event, as RabbitMQ's
//! firehose and its tracing plugin tell it.
//!
//! The client takes what it can; what it does not take in time is left out and counted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::header;
use futures_util::stream;
use isthmus_api::traces::{
    DeadLetterOrigin, MessageEvent, MessageEventKind as Kind, TraceEnd, TraceLine,
};
use isthmus_broker::{Access, Trace, TraceEvent, Traced, TracedClient, User, decide};
use isthmus_model::internal::permission_name;
use isthmus_model::{
    Action, Batch, CommandError, Delivery, Encodings, Outcome, PublishRefusal, QueueId,
    RecordFlags, Resource, Sequence, Settlement, unix_ms,
};
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::{browse, fetch};
use crate::api::caller::{Caller, Tag};
use crate::api::signature::Encoded;
use crate::api::{ApiError, ApiState};

/// Requests at the same time: each keeps some megabytes of messages in memory.
const TRACES_MAX: usize = 8;
static PLACES: Semaphore = Semaphore::const_new(TRACES_MAX);

/// Teams must leave some places for those who look after the whole broker.
const TEAM_TRACES_MAX: usize = 6;
static TEAM_PLACES: Semaphore = Semaphore::const_new(TEAM_TRACES_MAX);

/// How long a request may last, in seconds.
const SECONDS: u64 = 60;
const SECONDS_MAX: u64 = 3600;

/// An empty line is sent after so long without an event: so it is noticed that a client has gone.
const SILENCE: Duration = Duration::from_secs(5);

/// How often it is checked that the user may still use the API.
const CHECKED_EVERY: Duration = Duration::from_secs(1);

/// Bytes of each body that are shown.
const PAYLOAD_BYTES_MAX: usize = 4096;

/// Deliveries that are remembered, to show how they are settled.
const DELIVERIES_MAX: usize = 100_000;

/// Which messages, and for how long.
#[derive(Debug, Deserialize)]
pub(super) struct TraceQuery {
    queue: Option<String>,
    exchange: Option<String>,
    user: Option<String>,
    /// By its name in the list of connections.
    connection: Option<String>,
    #[serde(default)]
    payload: bool,
    seconds: Option<u64>,
    /// Events after which it ends.
    count: Option<u64>,
}

pub(super) async fn follow(
    State(api): ApiState,
    caller: Caller,
    Path(vhost): Path<String>,
    Query(query): Query<TraceQuery>,
) -> Result<Encoded<TraceLine>, ApiError> {
    let is_team = !caller.is(Tag::Monitoring);
    if is_team {
        caller.must_be(Tag::Policymaker)?;
    }
    let seconds = query.seconds.unwrap_or(SECONDS);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(ApiError::Invalid(format!("seconds: must be from 1 to {SECONDS_MAX}")));
    }
    caller.must_see(&api, &vhost).await?;
    // Administrators see everything but the bodies of messages that they may not read.
    let sees_all = caller.is(Tag::Administrator);
    let vhost: Arc<str> = vhost.into();
    let access = match sees_all && !query.payload {
        true => None,
        false => Some(api.broker()?.restrict(caller.user.enter(&vhost).await?)),
    };
    let acquire = |places: &'static Semaphore, max: usize| {
        let why = || format!("{max} traces are already running; stop one first");
        places.try_acquire().map_err(|_| CommandError::Limit(why()))
    };
    let team_place = is_team.then(|| acquire(&TEAM_PLACES, TEAM_TRACES_MAX)).transpose()?;
    let places = (acquire(&PLACES, TRACES_MAX)?, team_place);
    let broker = api.broker()?;
    let following = Following {
        trace: broker.trace(),
        leads: broker.leads(),
        encodings: broker.encodings(),
        vhost,
        left: query.count.unwrap_or(u64::MAX),
        query,
        reader: Reader { access, sees_all },
        user: caller.user,
        checked: Instant::now(),
        deliveries: BTreeSet::new(),
        until: Instant::now() + Duration::from_secs(seconds),
        spoken: Instant::now(),
        is_over: false,
        _places: places,
    };
    let (client, lines) = mpsc::channel(1);
    isthmus_tasks::reported("api-request", following.run(client)).spawn();
    let lines = stream::unfold(lines, |mut lines: mpsc::Receiver<String>| async move {
        let next = lines.recv().await?;
        Some((Ok::<_, !>(next), lines))
    });
    let headers =
        [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok(Encoded::new((headers, Body::from_stream(lines))))
}

/// What the user of the request may read.
struct Reader {
    access: Option<Box<dyn Access>>,
    sees_all: bool,
}

impl Reader {
    async fn may_read_queue(&mut self, queue: &str) -> bool {
        let queue = permission_name(queue, Action::Read);
        // No permission opens the queues and streams of services, which hold SMS, for example.
        (self.sees_all || !isthmus_broker::topology::is_service_queue(queue))
            && self.may_read(Resource::Queue(queue), None).await
    }

    /// Whether a binding could bring the user messages with this routing key.
    async fn may_read_exchange(&mut self, exchange: &str, key: &str) -> bool {
        self.may_read(Resource::Exchange(exchange), Some(key)).await
    }

    async fn may_read(&mut self, resource: Resource<'_>, key: Option<&str>) -> bool {
        let Some(access) = &mut self.access else { return false };
        let check =
            |access: &mut dyn Access| match (access.check(Action::Read, resource), resource, key) {
                (Ok(()), Resource::Exchange(exchange), Some(key)) => {
                    access.check_topic(Action::Read, exchange, key)
                }
                (checked, ..) => checked,
            };
        decide(&mut **access, check).await.is_ok()
    }

    async fn may_read_any(&mut self, queues: &[Arc<str>]) -> bool {
        for queue in queues {
            if self.may_read_queue(queue).await {
                return true;
            }
        }
        false
    }
}

/// A request that goes on.
struct Following {
    trace: Trace,
    leads: watch::Receiver<bool>,
    encodings: Encodings,
    vhost: Arc<str>,
    query: TraceQuery,
    reader: Reader,
    user: Arc<dyn User>,
    /// When the user's rights were checked last.
    checked: Instant,
    /// What was delivered and shown.
    deliveries: BTreeSet<(QueueId, Sequence)>,
    /// Events that may still be shown.
    left: u64,
    until: Instant,
    /// When something was sent last.
    spoken: Instant,
    is_over: bool,
    _places: (SemaphorePermit<'static>, Option<SemaphorePermit<'static>>),
}

impl Following {
    /// Sends lines to the client, until the end or until it has gone. One that reads nothing any more
    /// does not keep its place for longer than it requested.
    async fn run(mut self, client: mpsc::Sender<String>) {
        loop {
            let lines = tokio::select! {
                lines = self.next() => lines,
                () = client.closed() => return,
            };
            let Some(lines) = lines else { return };
            let deadline = self.until.max(Instant::now()) + SILENCE;
            if !matches!(timeout_at(deadline, client.send(lines)).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// The next lines; `None` at the end.
    async fn next(&mut self) -> Option<String> {
        if self.is_over {
            return None;
        }
        let mut lines = String::new();
        while lines.is_empty() {
            let deadline = self.until.min(self.checked + CHECKED_EVERY);
            let (events, end) = tokio::select! {
                biased;
                () = deposed(&mut self.leads) => (None, Some(TraceEnd::NotLeader)),
                events = timeout_at(deadline, self.trace.next()) => match events {
                    Ok(Some(events)) => (Some(events), None),
                    Ok(None) => (None, Some(TraceEnd::Stopped)),
                    Err(_) => (None, None),
                },
            };
            let begun = Instant::now();
            let mut end = end;
            if begun >= self.checked + CHECKED_EVERY {
                self.checked = begun;
                end = end.or_else(|| (!self.is_still_allowed()).then_some(TraceEnd::NotAllowed));
            }
            if end.is_none() {
                for event in events.iter().flatten() {
                    self.add(event, &mut lines).await;
                }
            }
            let end = end.or_else(|| (self.left == 0).then_some(TraceEnd::Count));
            let end = end.or_else(|| (begun >= self.until).then_some(TraceEnd::Time));
            match self.trace.take_skipped() {
                0 => {}
                messages => write(&mut lines, &TraceLine::Skipped { messages }),
            }
            if let Some(reason) = end {
                write(&mut lines, &TraceLine::End { reason });
                self.is_over = true;
            } else if lines.is_empty() && begun >= self.spoken + SILENCE {
                lines.push('\n');
            }
            self.trace.rest_from(begun.elapsed());
        }
        self.spoken = Instant::now();
        Some(lines)
    }

    /// Whether the user has the tags that it logged in with, and the login has not expired.
    fn is_still_allowed(&self) -> bool {
        let user = &self.user;
        let now = Caller { user: Arc::clone(user), tags: user.tags() };
        let has_tag = match self.reader.sees_all {
            true => now.is(Tag::Administrator),
            false => now.is(Tag::Monitoring) || now.is(Tag::Policymaker),
        };
        has_tag && user.expires_at().is_none_or(|at| at > SystemTime::now())
    }

    /// Adds the lines of an event, if it is wanted and the user may see it.
    async fn add(&mut self, traced: &Traced, lines: &mut String) {
        if traced.vhost != self.vhost || !self.is_of_client(traced.client.as_deref()) {
            return;
        }
        match &traced.event {
            TraceEvent::Published {
                batch, first, len, queues, is_delayed, in_transaction, ..
            } => {
                let exchange = batch.exchange(&batch.records[*first as usize]);
                if !self.is_of_exchange(exchange) || !self.is_of_any(queues) {
                    return;
                }
                let key = batch.routing_key(&batch.records[*first as usize]);
                let reads = self.query.payload || !self.reader.sees_all;
                let reads = reads && self.reader.may_read_any(queues).await;
                let sees = self.reader.sees_all
                    || reads
                    || self.reader.may_read_exchange(exchange, key).await;
                if !sees {
                    return;
                }
                for record in *first..first + len {
                    let mut shown = self.show(traced, Kind::Publish, Some((batch, record)), reads);
                    shown.queues = Some(queues.to_vec());
                    shown.delayed = *is_delayed;
                    shown.transaction = *in_transaction;
                    if !self.write(shown, lines) {
                        return;
                    }
                }
            }
            TraceEvent::Refused { batch, record, refusal, .. } => {
                let refused = &batch.records[*record as usize];
                let (exchange, key) = (batch.exchange(refused), batch.routing_key(refused));
                // It is in no queue.
                if !self.is_of_exchange(exchange) || self.query.queue.is_some() {
                    return;
                }
                if !(self.reader.sees_all || self.reader.may_read_exchange(exchange, key).await) {
                    return;
                }
                let mut shown = self.show(traced, Kind::Refuse, Some((batch, *record)), false);
                shown.reason = Some(reason(*refusal).to_owned());
                self.write(shown, lines);
            }
            TraceEvent::Delivered { queue, delivery } => {
                self.add_delivery(traced, queue, delivery, lines).await;
            }
            TraceEvent::Settled { queue, settlement, in_transaction } => {
                if !self.is_of_queue(queue)
                    || !self.has_shown(settlement)
                    || !self.sees_queue(queue).await
                {
                    return;
                }
                let event = match settlement.outcome {
                    Outcome::Accept | Outcome::Delete => Kind::Ack,
                    Outcome::Requeue | Outcome::Nack | Outcome::Fail | Outcome::Modify { .. } => {
                        Kind::Requeue
                    }
                    Outcome::Reject | Outcome::DeadLetter(_) => Kind::Reject,
                };
                let mut shown = self.show(traced, event, None, false);
                shown.queue = Some(Arc::clone(queue));
                shown.sequence = Some(settlement.first);
                shown.messages = Some(settlement.len);
                shown.transaction = *in_transaction;
                self.write(shown, lines);
            }
            TraceEvent::DeadLettered { queue, sequence, reason, to, message } => {
                let message = message.as_ref().map(|(batch, record)| (batch, *record));
                // Of a message that is on disk only, nobody knows the exchange.
                let is_of_exchange = match message {
                    Some((batch, at)) => {
                        self.is_of_exchange(batch.exchange(&batch.records[at as usize]))
                    }
                    None => self.query.exchange.is_none(),
                };
                if !(self.is_of_queue(queue) || self.is_of_any(to))
                    || !is_of_exchange
                    || !self.sees_queue(queue).await
                {
                    return;
                }
                let reads = self.query.payload && self.reader.may_read_queue(queue).await;
                let mut shown = self.show(traced, Kind::DeadLetter, message, reads);
                shown.queue = Some(Arc::clone(queue));
                shown.sequence = Some(*sequence);
                shown.reason = Some(reason.name().to_owned());
                shown.queues = Some(to.to_vec());
                self.write(shown, lines);
            }
            TraceEvent::Answered { .. } => {}
        }
    }

    async fn add_delivery(
        &mut self,
        traced: &Traced,
        queue: &Arc<str>,
        delivery: &Delivery,
        lines: &mut String,
    ) {
        if !self.is_of_queue(queue) || !self.sees_queue(queue).await {
            return;
        }
        let reads = self.query.payload && self.reader.may_read_queue(queue).await;
        let batch = &delivery.batch;
        for at in 0..delivery.len {
            let record = delivery.record + at;
            if !self.is_of_exchange(batch.exchange(&batch.records[record as usize])) {
                continue;
            }
            let mut shown = self.show(traced, Kind::Deliver, Some((batch, record)), reads);
            let sequence = delivery.first + u64::from(at);
            shown.queue = Some(Arc::clone(queue));
            shown.sequence = Some(sequence);
            shown.redelivered = Some(delivery.redelivered);
            shown.waited_ms = Some(delivery.waited_ms);
            let death = delivery.annotations.as_deref().and_then(|a| a.deaths.first());
            shown.died = death.map(|death| DeadLetterOrigin {
                queue: Arc::clone(&death.queue),
                reason: death.reason.name().to_owned(),
            });
            if !self.write(shown, lines) {
                return;
            }
            if self.query.exchange.is_some() {
                if self.deliveries.len() >= DELIVERIES_MAX {
                    self.deliveries.pop_first();
                }
                self.deliveries.insert((delivery.queue, sequence));
            }
        }
    }

    /// What every event has, and the message, with its body if `reads`.
    fn show(
        &self,
        traced: &Traced,
        event: Kind,
        message: Option<(&Arc<Batch>, u32)>,
        reads: bool,
    ) -> MessageEvent {
        let mut shown =
            MessageEvent { event, timestamp: unix_ms(traced.at), ..MessageEvent::default() };
        if let Some(client) = &traced.client {
            shown.user = Some(Arc::clone(&client.user));
            shown.protocol = Some(client.protocol.to_owned());
            shown.connection = connection_name(client);
        }
        if let Some((batch, record)) = message {
            let record = &batch.records[record as usize];
            shown.exchange = Some(batch.exchange(record).to_owned());
            shown.routing_key = Some(batch.routing_key(record).to_owned());
            shown.payload_bytes = Some(record.body.len);
            let encoding = self.encodings.get(batch.encoding);
            shown.message_id = encoding.and_then(|e| e.property(batch.head(record), "message_id"));
            if reads && self.query.payload {
                let (payload, payload_encoding) =
                    browse::payload(batch.body(record), PAYLOAD_BYTES_MAX, false);
                shown.payload = Some(payload);
                shown.payload_encoding = Some(payload_encoding);
                let head = batch.head(record);
                let mut properties = encoding.map(|e| e.properties(head)).unwrap_or_default();
                properties.durable = record.flags.has(RecordFlags::DURABLE);
                shown.group_id = properties.group_id.take();
                shown.properties = Some(fetch::show_properties(properties, None));
            }
        }
        shown
    }

    /// Writes an event, unless as many were written as were requested; returns whether it did.
    fn write(&mut self, event: MessageEvent, lines: &mut String) -> bool {
        let is_written = self.left > 0;
        if is_written {
            self.left -= 1;
            write(lines, &TraceLine::Message(Box::new(event)));
        }
        is_written
    }

    async fn sees_queue(&mut self, queue: &str) -> bool {
        self.reader.sees_all || self.reader.may_read_queue(queue).await
    }

    fn is_of_client(&self, client: Option<&TracedClient>) -> bool {
        let TraceQuery { user, connection, .. } = &self.query;
        let is_user = |user: &String| client.is_some_and(|client| *client.user == **user);
        let is_name = |name: &String| client.and_then(connection_name).as_ref() == Some(name);
        user.as_ref().is_none_or(is_user) && connection.as_ref().is_none_or(is_name)
    }

    fn is_of_exchange(&self, exchange: &str) -> bool {
        let wanted = self.query.exchange.as_deref();
        wanted.is_none_or(|wanted| crate::resources::exchanges::name_in_path(wanted) == exchange)
    }

    fn is_of_queue(&self, queue: &str) -> bool {
        self.query.queue.as_deref().is_none_or(|wanted| wanted == queue)
    }

    fn is_of_any(&self, queues: &[Arc<str>]) -> bool {
        self.query.queue.is_none() || queues.iter().any(|queue| self.is_of_queue(queue))
    }

    /// Whether a settlement is of messages whose delivery was shown. Only the exchange that they
    /// came through cannot be told by the settlement itself.
    fn has_shown(&mut self, settlement: &Settlement) -> bool {
        if self.query.exchange.is_none() {
            return true;
        }
        let Settlement { queue, first, len, .. } = *settlement;
        let range = (queue, first)..(queue, first + u64::from(len));
        let shown: Vec<_> = self.deliveries.range(range).copied().collect();
        for delivery in &shown {
            self.deliveries.remove(delivery);
        }
        !shown.is_empty()
    }
}

/// Waits until the node does not lead any more. It stops once such requests have ended.
async fn deposed(leads: &mut watch::Receiver<bool>) {
    leads.wait_for(|leads| !*leads).await.ok();
}

fn write(lines: &mut String, line: &TraceLine) {
    lines.push_str(&json!(line).to_string());
    lines.push('\n');
}

/// The name of a client in the list of connections; `None` for the broker itself.
fn connection_name(client: &TracedClient) -> Option<String> {
    client.address.map(|address| crate::mirror::session_name(address, client.session))
}

fn reason(refusal: PublishRefusal) -> &'static str {
    match refusal {
        PublishRefusal::Unroutable => "no queue is bound for it",
        PublishRefusal::Full => "a queue is full",
        PublishRefusal::Duplicate => "a queue holds a message with its deduplication key",
        PublishRefusal::TooLarge => "it exceeds a queue's MaximumMessageSize",
        PublishRefusal::NoExchange => "there is no such exchange",
        PublishRefusal::InternalExchange => "the exchange is internal",
        PublishRefusal::Forbidden => "its publisher has no permission",
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{Method, Request};
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;
    use isthmus_broker::Peer;
    use serde_json::Value;

    use super::*;
    use crate::api::router;
    use crate::api::tests::World;

    /// The events that `user` is told until the end, while `act` happens.
    async fn events(
        world: &World,
        user: &str,
        query: &str,
        act: impl Future<Output = ()>,
    ) -> Vec<Value> {
        let login = format!("Basic {}", STANDARD.encode(format!("{user}:secret")));
        let request = Request::builder()
            .uri(format!("/api/trace/%2F?seconds=20&{query}"))
            .header(header::AUTHORIZATION, login)
            .extension(Peer::plain(([127, 0, 0, 1], 1).into()));
        let request = request.body(Body::empty()).expect("a request");
        // From the answer's head on, messages are followed.
        let answer = TowerToHyperService::new(router(Arc::clone(&world.api))).call(request).await;
        act.await;
        let body = answer.expect("an answer").into_body();
        let body = axum::body::to_bytes(body, usize::MAX).await.expect("a body");
        let text = String::from_utf8(body.to_vec()).expect("text");
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn told(events: &[Value]) -> Vec<&str> {
        events.iter().filter_map(|event| event["event"].as_str()).collect()
    }

    #[tokio::test]
    async fn events_are_chosen_by_queue_and_exchange() {
        let world = World::start();
        for queue in ["a", "b"] {
            world.create_queue(&format!("queues/%2F/{queue}")).await;
        }
        let publish = async |queue: &str| {
            let body = json!({ "routing_key": queue, "payload": queue, "properties": {} });
            let answer = world.ask(Method::POST, "exchanges/%2F/amq.default/publish", &body).await;
            assert_eq!(answer.json["routed"], true);
        };
        let take = async |queue: &str| {
            let body = json!({ "count": 1, "ackmode": "ack_requeue_false", "encoding": "auto" });
            let path = format!("queues/%2F/{queue}/get");
            assert_eq!(world.ask(Method::POST, &path, &body).await.status, 200);
        };
        let act = async || {
            publish("b").await;
            publish("a").await;
            take("b").await;
            take("a").await;
        };
        let seen = events(&world, "root", "queue=a&count=3&payload=true", act()).await;
        assert_eq!(told(&seen), ["publish", "deliver", "ack", "end"], "{seen:?}");
        assert_eq!((&seen[0]["queues"], &seen[0]["payload"]), (&json!(["a"]), &json!("a")));
        assert_eq!((&seen[0]["user"], &seen[2]["sequence"]), (&json!("root"), &json!(1)));
        assert_eq!(seen[3]["reason"], "count");
        let seen = events(&world, "root", "exchange=amq.default&count=6", act()).await;
        assert_eq!(
            told(&seen),
            ["publish", "publish", "deliver", "ack", "deliver", "ack", "end"],
            "{seen:?}"
        );
        assert!(seen.iter().all(|event| event.get("payload").is_none()));
        assert_eq!(world.get("trace/%2F?seconds=0").await.status, 400);
        assert_eq!(world.get("trace/missing").await.status, 404);
    }

    #[tokio::test]
    async fn users_see_the_routing_keys_that_they_could_bind_to() {
        let world = World::with_users();
        let user = json!({ "password": "secret", "tags": "monitoring" });
        let may = json!({ "configure": "", "write": "", "read": "^amq\\.topic$" });
        let topics = json!({ "exchange": "amq.topic", "write": "", "read": "^eu\\." });
        for (path, body) in [
            ("users/anna", user),
            ("permissions/%2F/anna", may),
            ("topic-permissions/%2F/anna", topics),
        ] {
            assert!(world.put(path, &body).await < 300, "{path}");
        }
        let publish = async |key: &str| {
            let body = json!({ "routing_key": key, "payload": "", "properties": {} });
            let answer = world.ask(Method::POST, "exchanges/%2F/amq.topic/publish", &body).await;
            assert_eq!(answer.json["routed"], false);
        };
        let both = async {
            publish("us.a").await;
            publish("eu.a").await;
        };
        let seen = events(&world, "anna", "count=2", both).await;
        assert_eq!(told(&seen), ["publish", "refuse", "end"], "{seen:?}");
        assert_eq!(
            (&seen[0]["routing_key"], &seen[1]["routing_key"]),
            (&json!("eu.a"), &json!("eu.a"))
        );
    }
}
