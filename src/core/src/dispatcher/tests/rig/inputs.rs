//! Messages, definitions and requests for tests, with their usual values.

use super::*;

/// A message to publish.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    exchange: String,
    key: String,
    body: String,
    ttl_ms: TtlMs,
    priority: u8,
    flags: RecordFlags,
    head: String,
}

/// A durable message to a queue.
pub(crate) fn durable(queue: &str, body: impl Into<String>) -> Message {
    Message { flags: RecordFlags::DURABLE, ..transient(queue, body) }
}

/// A message without a delivery mode, whose publisher waits for a confirm.
pub(crate) fn confirmed(queue: &str, body: impl Into<String>) -> Message {
    Message { flags: RecordFlags::CONFIRMED, ..transient(queue, body) }
}

/// A transient message to a queue.
pub(crate) fn transient(queue: &str, body: impl Into<String>) -> Message {
    Message {
        exchange: String::new(),
        key: queue.into(),
        body: body.into(),
        ttl_ms: NO_TTL,
        priority: 0,
        flags: RecordFlags::default(),
        head: "\0\0".into(),
    }
}

/// `count` durable messages to a queue, with their numbers as bodies.
pub(crate) fn numbered(queue: &str, count: usize) -> Vec<Message> {
    (1..=count).map(|n| durable(queue, n.to_string())).collect()
}

impl Message {
    /// Through an exchange, the queue's name becoming the routing key.
    pub(crate) fn through(self, exchange: &str) -> Message {
        Message { exchange: exchange.into(), ..self }
    }

    pub(crate) fn ttl_ms(self, ms: u64) -> Message {
        Message { ttl_ms: TtlMs::new(ms), ..self }
    }

    pub(crate) fn priority(self, priority: u8) -> Message {
        Message { priority, ..self }
    }

    /// With a head of these fields ([`TestEncoding`]).
    pub(crate) fn head(self, head: impl Into<String>) -> Message {
        let head = head.into();
        let more_keys = head.split(';').any(|field| field.starts_with('+'));
        let more_keys = if more_keys { RecordFlags::MORE_KEYS } else { RecordFlags::default() };
        Message { head, flags: self.flags.with(more_keys), ..self }
    }

    /// To be kept by its exchange.
    pub(crate) fn retained(self) -> Message {
        Message { flags: self.flags.with(RecordFlags::RETAIN), ..self }
    }

    /// To be held by its virtual host for as long as its head says.
    pub(crate) fn delayed(self) -> Message {
        Message { flags: self.flags.with(RecordFlags::DELAYED), ..self }
    }

    pub(crate) fn mandatory(self) -> Message {
        Message { flags: self.flags.with(RecordFlags::MANDATORY), ..self }
    }
}

/// One batch of messages, each with a head of two bytes if it has no other.
pub(crate) fn batch(messages: impl IntoIterator<Item = Message>) -> Arc<Batch> {
    let mut chunk = Vec::new();
    let mut put = |bytes: &str| {
        let start = chunk.len();
        chunk.extend_from_slice(bytes.as_bytes());
        Span::new(start, bytes.len())
    };
    let records = messages
        .into_iter()
        .map(|m| Record {
            exchange: put(&m.exchange),
            routing_key: put(&m.key),
            head: put(&m.head),
            body: put(&m.body),
            ttl_ms: m.ttl_ms,
            priority: m.priority,
            flags: m.flags,
        })
        .collect();
    Arc::new(Batch::new(EncodingId::AMQP_0_9_1, chunk.into(), records))
}

// Declarations.

/// A durable queue.
pub(crate) fn queue(name: &str) -> QueueDef {
    QueueDef {
        name: name.into(),
        lifetime: Lifetime::Durable,
        auto_delete: false,
        options: SharedOptions::default(),
        arguments: Table::default(),
    }
}

/// A durable queue with options.
pub(crate) fn queue_with(name: &str, set: impl FnOnce(&mut QueueOptions)) -> QueueDef {
    let mut def = queue(name);
    set(&mut def.options);
    def
}

/// A queue declared as a quorum queue.
pub(crate) fn quorum_queue(name: &str) -> QueueDef {
    let arguments = table(&[("x-queue-type", Value::String("quorum".into()))]);
    QueueDef { arguments, ..queue(name) }
}

/// A queue that no restart survives.
pub(crate) fn volatile_queue(name: &str) -> QueueDef {
    QueueDef { lifetime: Lifetime::Volatile, ..queue(name) }
}

/// Dead messages go to the queue `to` through the default exchange.
pub(crate) fn dead_letters_to(options: &mut QueueOptions, to: &str) {
    options.dead_letter_exchange = Some("".into());
    options.dead_letter_routing_key = Some(to.into());
}

/// A durable exchange.
pub(crate) fn exchange(name: &str, kind: ExchangeKind) -> ExchangeDef {
    ExchangeDef {
        name: name.into(),
        kind,
        durable: true,
        auto_delete: false,
        internal: false,
        delayed: false,
        arguments: Table::default(),
    }
}

pub(crate) fn table(fields: &[(&str, Value)]) -> Table {
    Table(fields.iter().map(|(name, value)| ((*name).into(), value.clone())).collect())
}

pub(crate) fn binding(exchange: &str, key: &str, queue: &str) -> BindingDef {
    BindingDef {
        source: exchange.into(),
        destination: Destination::Queue(queue.into()),
        routing_key: key.into(),
        arguments: Table::default(),
    }
}

// Taking, and consumers.

/// A request for ten messages at the most, which waits for none and has them for ten seconds.
pub(crate) fn ten(queue: &str) -> Take {
    let (max, wait_ms, lease_ms, attempt) = (10, 0, 10_000, 0);
    Take { token: Token::SILENT, queue: queue.into(), max, wait_ms, lease_ms, attempt }
}

/// A consumer that settles, with no limit to its unsettled deliveries.
pub(crate) fn consuming(consumer: u64, queue: &str) -> Attach {
    Attach {
        token: Token::SILENT,
        consumer: ConsumerId(consumer),
        queue: queue.into(),
        mode: AttachMode::Consume,
        credit: Credit::Window { limit: None, shared: None },
        lease_ms: None,
        exclusive: false,
        look: false,
        no_local: false,
        filter: None,
        arguments: Table::default(),
        tag: "".into(),
    }
}

/// A consumer that settles, with `limit` unsettled deliveries at the most.
pub(crate) fn prefetching(consumer: u64, queue: &str, limit: u32) -> Attach {
    let credit = Credit::Window { limit: Some(limit), shared: None };
    Attach { credit, ..consuming(consumer, queue) }
}

/// A consumer that takes messages as settled.
pub(crate) fn taking(consumer: u64, queue: &str) -> Attach {
    let credit = Credit::Unlimited;
    Attach { mode: AttachMode::ConsumeSettled, credit, ..consuming(consumer, queue) }
}

/// Asks for one message now or none (AMQP 0-9-1's basic.get).
pub(crate) fn getting(consumer: u64, queue: &str) -> Attach {
    let credit = Credit::Explicit { credit: 1, drain: true, deadline: Time(0) };
    Attach { credit, look: true, ..consuming(consumer, queue) }
}

/// A non-durable exchange of the mesh. Unlike those of applications, it is not in the log.
pub(crate) fn unstored(mut def: ExchangeDef) -> ExchangeDef {
    use isthmus_model::federation::{MESH, PURPOSE};
    def.arguments.0.push((PURPOSE.to_owned(), Value::String(MESH.to_owned())));
    ExchangeDef { durable: false, ..def }
}
