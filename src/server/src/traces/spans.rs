//! Spans for what happens to messages, named as OpenTelemetry's conventions for messaging have it
//! (<https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/>).
//!
//! | span | from | to |
//! |---|---|---|
//! | `receive` | the message has come | its publisher is answered |
//! | `deliver` | the message is in the queue | it is sent to a consumer |
//! | `ack`, `requeue`, `reject` | it was sent | the consumer has settled it |
//! | `dead_letter` | the moment in which it goes to another queue | |
//!
//! The publisher's headers are passed on as they are, so the spans of its consumers have the same
//! parent as these.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use isthmus_broker::{TraceEvent, Traced, TracedClient};
use isthmus_model::internal::{GENERATED_PREFIX, MQTT_SESSION_PREFIX, STOMP_SUBSCRIPTION_PREFIX};
use isthmus_model::{
    Batch, Delivery, Encodings, LeaseEpoch, Outcome, PublishRefusal, QueueId, REPLY_QUEUE_PREFIX,
    Record, Sequence, SessionId, Settlement, Token,
};

use super::context::{Context, Given, given};
use super::random::Random;
use super::recent::Recent;

/// Messages that are remembered of each kind: those that are delivered and not settled, and those
/// whose trace has begun here.
const REMEMBERED_MAX: usize = 50_000;

/// Spans that wait for the answer to their publisher, each of about a kilobyte. The answer may have been
/// left out, so some wait in vain.
const UNANSWERED_MAX: usize = 16_384;

/// How a span is seen from outside: OTLP's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Internal = 1,
    Producer = 4,
    Consumer = 5,
}

/// A value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    Text(String),
    Number(i64),
    Flag(bool),
    List(Vec<Arc<str>>),
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// A span that is over.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) context: Context,
    /// Whether it begins its trace: its context has no parent then.
    pub(super) is_first: bool,
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) begun: SystemTime,
    pub(super) ended: SystemTime,
    pub(super) attributes: Vec<(&'static str, Value)>,
    /// Why the message was refused.
    pub(super) error: Option<&'static str>,
}

/// A message that was delivered.
struct Held {
    context: Context,
    since: SystemTime,
}

/// Makes spans of events.
pub(super) struct Spans {
    encodings: Encodings,
    /// Which of the messages are traced that come without a trace.
    share: f64,
    random: Random,
    /// Traces that have begun here, by the batch's address and the record. The batch is kept from
    /// being replaced by another at the same address, and not in memory.
    begun: Recent<(usize, u32), (Weak<Batch>, Context)>,
    /// Spans of publishes that are not answered, by the records of their messages.
    unanswered: Recent<(SessionId, Token, u32), Span>,
    held: Recent<(QueueId, Sequence, LeaseEpoch), Held>,
}

impl Spans {
    pub(super) fn new(encodings: Encodings, share: f64, random: Random) -> Self {
        Self {
            encodings,
            share,
            random,
            begun: Recent::new(REMEMBERED_MAX),
            unanswered: Recent::new(UNANSWERED_MAX),
            held: Recent::new(REMEMBERED_MAX),
        }
    }

    /// Adds the spans that end with an event.
    pub(super) fn add(&mut self, traced: &Traced, spans: &mut Vec<Span>) {
        match &traced.event {
            TraceEvent::Published { token, batch, first, len, queues, .. } => {
                for number in *first..first + len {
                    let Some(span) = self.receive(traced, batch, number, queues) else { continue };
                    match traced.client.as_ref().filter(|_| *token != Token::SILENT) {
                        None => spans.push(span),
                        Some(client) => self.wait_for_answer(client, *token, number, span),
                    }
                }
            }
            TraceEvent::Refused { token, record, refusal, .. } => {
                let Some(client) = &traced.client else { return };
                if let Some(span) = self.unanswered.get_mut(&(client.session, *token, *record)) {
                    span.error = Some(reason(*refusal));
                }
            }
            TraceEvent::Answered { token } => {
                let Some(client) = &traced.client else { return };
                let (session, ended) = (client.session, traced.at);
                let of_command = (session, *token, 0)..(session, *token, u32::MAX);
                let answered = self.unanswered.take_range(of_command, |_| true);
                spans.extend(answered.into_iter().map(|span| Span { ended, ..span }));
            }
            TraceEvent::Delivered { queue, delivery } => {
                self.deliver(traced, queue, delivery, spans);
            }
            TraceEvent::Settled { queue, settlement, .. } => {
                self.settle(traced, queue, *settlement, spans);
            }
            TraceEvent::DeadLettered { queue, reason, to, message, .. } => {
                let Some((batch, number)) = message else { return };
                let Some(context) = self.context_of(batch, *number) else { return };
                let mut span = self.span(traced, context, "dead_letter", Kind::Internal, queue);
                span.attributes.push(("isthmus.reason", reason.name().into()));
                span.attributes.push(("isthmus.queues", Value::List(to.clone())));
                self.describe(&mut span, batch, &batch.records[*number as usize]);
                spans.push(span);
            }
        }
    }

    /// The broker has received a message.
    fn receive(
        &mut self,
        traced: &Traced,
        batch: &Arc<Batch>,
        number: u32,
        queues: &[Arc<str>],
    ) -> Option<Span> {
        let record = &batch.records[number as usize];
        let (context, is_first) = match given(self.encodings, batch, record) {
            Given::Sampled(context) => (context, false),
            Given::Nothing if self.random.is_within(self.share) => {
                let (trace, parent) = (self.random.trace(), self.random.span());
                let context = Context { trace, parent, state: String::new() };
                let key = (Arc::as_ptr(batch).addr(), number);
                self.begun.add(key, (Arc::downgrade(batch), context.clone()));
                (context, true)
            }
            Given::Nothing | Given::NotSampled => return None,
        };
        let destination = match batch.exchange(record) {
            "" => batch.routing_key(record),
            exchange => exchange,
        };
        let mut span = self.span(traced, context, "receive", Kind::Consumer, destination);
        if is_first {
            span.is_first = true;
            span.id = span.context.parent;
        }
        span.attributes.push(("isthmus.queues", Value::List(queues.to_vec())));
        self.describe(&mut span, batch, record);
        Some(span)
    }

    fn wait_for_answer(&mut self, client: &TracedClient, token: Token, number: u32, span: Span) {
        self.unanswered.add((client.session, token, number), span);
    }

    fn deliver(
        &mut self,
        traced: &Traced,
        queue: &Arc<str>,
        delivery: &Delivery,
        spans: &mut Vec<Span>,
    ) {
        let Delivery { batch, epoch, waited_ms, .. } = delivery;
        for at in 0..delivery.len {
            let number = delivery.record + at;
            let Some(context) = self.context_of(batch, number) else { continue };
            let mut span = self.span(traced, context, "deliver", Kind::Producer, queue);
            let waited = Duration::from_millis(*waited_ms);
            span.begun = traced.at.checked_sub(waited).unwrap_or(traced.at);
            span.attributes.push(("isthmus.redelivered", Value::Flag(delivery.redelivered)));
            self.describe(&mut span, batch, &batch.records[number as usize]);
            // Its settlement comes after it.
            let context = Context { parent: span.id, ..span.context.clone() };
            let key = (delivery.queue, delivery.first + u64::from(at), *epoch);
            self.held.add(key, Held { context, since: traced.at });
            spans.push(span);
        }
    }

    fn settle(
        &mut self,
        traced: &Traced,
        queue: &Arc<str>,
        settlement: Settlement,
        spans: &mut Vec<Span>,
    ) {
        let Settlement { queue: id, first, len, epoch, outcome } = settlement;
        let name = match outcome {
            Outcome::Accept => "ack",
            Outcome::Requeue | Outcome::Nack | Outcome::Fail | Outcome::Modify { .. } => "requeue",
            Outcome::Reject | Outcome::DeadLetter(_) => "reject",
            Outcome::Delete => "delete",
        };
        let range = (id, first, LeaseEpoch(0))..(id, first + u64::from(len), LeaseEpoch(0));
        for held in self.held.take_range(range, |(_, _, of)| *of == epoch) {
            let mut span = self.span(traced, held.context, name, Kind::Internal, queue);
            span.begun = held.since;
            spans.push(span);
        }
    }

    /// The trace of a message that has been received before, if it is recorded.
    fn context_of(&self, batch: &Arc<Batch>, number: u32) -> Option<Context> {
        match given(self.encodings, batch, batch.records.get(number as usize)?) {
            Given::Sampled(context) => Some(context),
            Given::NotSampled => None,
            Given::Nothing => {
                let begun = self.begun.get(&(Arc::as_ptr(batch).addr(), number));
                begun.map(|(_, context)| context.clone())
            }
        }
    }

    /// A span of this moment.
    fn span(
        &mut self,
        traced: &Traced,
        context: Context,
        operation: &'static str,
        kind: Kind,
        destination: &str,
    ) -> Span {
        let kind_of_operation = match operation {
            "receive" => Some("receive"),
            "deliver" => Some("send"),
            "dead_letter" => None,
            _ => Some("settle"),
        };
        let mut attributes: Vec<(&'static str, Value)> = vec![
            ("messaging.system", "isthmus".into()),
            ("messaging.operation.name", operation.into()),
            ("messaging.destination.name", destination.into()),
            ("isthmus.vhost", (&*traced.vhost).into()),
        ];
        attributes.extend(kind_of_operation.map(|kind| ("messaging.operation.type", kind.into())));
        if let Some(client) = &traced.client {
            attributes.push(("user.name", (&*client.user).into()));
            attributes.push(("isthmus.protocol", client.protocol.into()));
            if let Some(address) = client.address {
                attributes.push(("network.peer.address", Value::Text(address.ip().to_string())));
                attributes.push(("network.peer.port", Value::Number(address.port().into())));
            }
        }
        // Names that differ for every client would make as many kinds of spans.
        let is_made_up = MADE_UP.iter().any(|prefix| destination.starts_with(prefix));
        let name = match destination {
            _ if is_made_up => operation.to_owned(),
            "" => operation.to_owned(),
            destination => format!("{operation} {destination}"),
        };
        Span {
            context,
            is_first: false,
            id: self.random.span(),
            name,
            kind,
            begun: traced.at,
            ended: traced.at,
            attributes,
            error: None,
        }
    }

    /// Adds what is known of the message itself.
    fn describe(&self, span: &mut Span, batch: &Batch, record: &Record) {
        let size = Value::Number(record.body.len.into());
        span.attributes.push(("messaging.message.body.size", size));
        let key = batch.routing_key(record).into();
        span.attributes.push(("messaging.rabbitmq.destination.routing_key", key));
        let encoding = self.encodings.get(batch.encoding);
        let property = |name| encoding.and_then(|e| e.property(batch.head(record), name));
        let properties = [
            ("messaging.message.id", property("message_id")),
            ("messaging.message.conversation_id", property("correlation_id")),
        ];
        let known = properties.into_iter().filter_map(|(name, value)| Some((name, value?)));
        span.attributes.extend(known.map(|(name, value)| (name, Value::Text(value))));
    }
}

/// What names of queues begin with that clients do not choose.
const MADE_UP: [&str; 7] = [
    GENERATED_PREFIX,
    REPLY_QUEUE_PREFIX,
    isthmus_model::JMS_SUBSCRIPTION_PREFIX,
    "jms-temp-topic.",
    MQTT_SESSION_PREFIX,
    STOMP_SUBSCRIPTION_PREFIX,
    "stomp-temp-topic.",
];

/// A refusal in a word, for `error.type`.
fn reason(refusal: PublishRefusal) -> &'static str {
    match refusal {
        PublishRefusal::Unroutable => "unroutable",
        PublishRefusal::Full => "queue_full",
        PublishRefusal::Duplicate => "duplicate",
        PublishRefusal::TooLarge => "too_large",
        PublishRefusal::NoExchange => "no_exchange",
        PublishRefusal::InternalExchange => "internal_exchange",
        PublishRefusal::Forbidden => "forbidden",
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use isthmus_model::{ConsumerId, DeathReason, EncodingId, NO_TTL, RecordFlags, Time};

    use super::*;
    use crate::protocols::Protocols;

    const TOKEN: Token = Token(1);
    const QUEUE: QueueId = QueueId(7);

    fn spans(share: f64) -> Spans {
        Spans::new(Protocols::default().encodings(), share, Random::new())
    }

    /// A message for the queue `q`.
    fn batch() -> Arc<Batch> {
        let record = Record {
            exchange: isthmus_model::Span::default(),
            routing_key: isthmus_model::Span::new(0, 1),
            head: isthmus_model::Span::default(),
            body: isthmus_model::Span::new(1, 4),
            ttl_ms: NO_TTL,
            priority: 0,
            flags: RecordFlags::default(),
        };
        Arc::new(Batch::new(EncodingId::AMQP_0_9_1, b"qbody".to_vec().into(), vec![record]))
    }

    /// The spans that end with an event, which happens `second` seconds after the beginning.
    fn at(spans: &mut Spans, second: u64, event: TraceEvent) -> Vec<Span> {
        let (session, user) = (SessionId(3), "anna".into());
        let client = TracedClient { session, user, address: None, protocol: "test" };
        let at = UNIX_EPOCH + Duration::from_secs(100 + second);
        let traced = Traced { at, vhost: "/".into(), client: Some(Arc::new(client)), event };
        let mut made = Vec::new();
        spans.add(&traced, &mut made);
        made
    }

    fn published(batch: &Arc<Batch>) -> TraceEvent {
        TraceEvent::Published {
            token: TOKEN,
            batch: Arc::clone(batch),
            first: 0,
            len: 1,
            queues: vec!["q".into()],
            is_delayed: false,
            in_transaction: false,
        }
    }

    fn seconds(span: &Span) -> u64 {
        span.ended.duration_since(span.begun).expect("in order").as_secs()
    }

    #[test]
    fn trace_that_begins_here_goes_on_to_the_settlement() {
        let (mut spans, batch) = (spans(1.0), batch());
        assert!(at(&mut spans, 0, published(&batch)).is_empty(), "its publisher still waits");
        let receive = at(&mut spans, 2, TraceEvent::Answered { token: TOKEN }).remove(0);
        assert!(receive.is_first && receive.name == "receive q" && seconds(&receive) == 2);
        let epoch = LeaseEpoch::new(1, 1);
        let delivery = Delivery {
            consumer: ConsumerId(1),
            queue: QUEUE,
            first: 5,
            len: 1,
            epoch,
            deadline: Time::NEVER,
            batch: Arc::clone(&batch),
            record: 0,
            redelivered: false,
            delivery_count: 0,
            waited_ms: 3000,
            appended_at: None,
            salt: isthmus_contract::model::IdSalt::NONE,
            annotations: None,
        };
        let deliver = TraceEvent::Delivered { queue: "q".into(), delivery };
        let deliver = at(&mut spans, 5, deliver).remove(0);
        assert_eq!((&*deliver.name, seconds(&deliver)), ("deliver q", 3));
        assert_eq!(
            (deliver.context.trace, deliver.context.parent),
            (receive.context.trace, receive.id)
        );
        let settled = |epoch| {
            let settlement =
                Settlement { queue: QUEUE, first: 1, len: 10, epoch, outcome: Outcome::Reject };
            TraceEvent::Settled { queue: "q".into(), settlement, in_transaction: false }
        };
        assert!(
            at(&mut spans, 6, settled(LeaseEpoch::new(1, 2))).is_empty(),
            "of another delivery"
        );
        let reject = at(&mut spans, 9, settled(epoch)).remove(0);
        assert_eq!((&*reject.name, seconds(&reject)), ("reject q", 4));
        assert_eq!(
            (reject.context.trace, reject.context.parent),
            (receive.context.trace, deliver.id)
        );
        assert!(at(&mut spans, 9, settled(epoch)).is_empty(), "it is settled once");
        let letter = TraceEvent::DeadLettered {
            queue: "q".into(),
            sequence: 5,
            reason: DeathReason::Rejected,
            to: vec!["dead".into()],
            message: Some((batch, 0)),
        };
        let letter = at(&mut spans, 9, letter).remove(0);
        assert_eq!((&*letter.name, letter.context.trace), ("dead_letter q", receive.context.trace));
    }

    #[test]
    fn refusal_is_an_error_of_its_message() {
        let (mut spans, batch) = (spans(1.0), batch());
        at(&mut spans, 0, published(&batch));
        let refusal = PublishRefusal::Full;
        at(&mut spans, 1, TraceEvent::Refused { token: TOKEN, batch, record: 0, refusal });
        let receive = at(&mut spans, 1, TraceEvent::Answered { token: TOKEN }).remove(0);
        assert_eq!(receive.error, Some("queue_full"));
    }

    #[test]
    fn without_a_share_nothing_begins_here() {
        let (mut spans, batch) = (spans(0.0), batch());
        at(&mut spans, 0, published(&batch));
        assert!(at(&mut spans, 1, TraceEvent::Answered { token: TOKEN }).is_empty());
    }
}
