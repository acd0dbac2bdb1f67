//! Generates the options of queues and policies.

use isthmus_model::{Overflow, QueueDef, QueueOptions, Table, Value, attributes};

use super::super::rig::*;
use super::{QUEUES, STREAM};

/// SplitMix64, so that seeds do not depend on a library's version.
pub(super) struct Random {
    state: u64,
    /// How likely each option is set, in percent.
    density: u64,
}

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random { state: seed, density: [10, 25, 45][seed as usize % 3] }
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    pub(super) fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub(super) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len() as u64) as usize]
    }

    pub(super) fn sometimes(&mut self) -> bool {
        self.percent(self.density)
    }

    pub(super) fn maybe<T: Copy>(&mut self, values: &[T]) -> Option<T> {
        self.sometimes().then(|| self.pick(values))
    }

    fn rarely<T: Copy>(&mut self, values: &[T]) -> Option<T> {
        self.maybe(values).filter(|_| self.percent(40))
    }

    /// A durable queue or the stream.
    pub(super) fn target(&mut self) -> &'static str {
        self.pick(&[QUEUES[0], QUEUES[1], QUEUES[2], STREAM])
    }
}

/// What a declaration or a policy permits the broker to do with messages.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) ttl_ms: Option<u64>,
    pub(super) length: Option<u64>,
    pub(super) bytes: Option<u64>,
    pub(super) overflow: Option<Overflow>,
    pub(super) deliveries: Option<u64>,
    /// The delivery limit of a quorum queue for which nobody has set one.
    pub(super) default_deliveries: Option<u64>,
    pub(super) discards_undeliverable: bool,
    pub(super) expires_ms: Option<u64>,
    pub(super) retention_ms: Option<u64>,
    /// The queue that its dead-letter exchange routes to.
    pub(super) dead_letters: Option<&'static str>,
    pub(super) has_dead_letter_queue: bool,
    pub(super) at_least_once: bool,
    pub(super) deduplicates: bool,
    pub(super) keeps_last_values: bool,
    pub(super) stores_transient: bool,
}

fn text(text: &str) -> Value {
    Value::String(text.into())
}

fn number(value: Option<u64>) -> Option<Value> {
    value.map(|value| Value::Int(value.cast_signed()))
}

fn present<const N: usize>(fields: [(&str, Option<Value>); N]) -> Table {
    Table(fields.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect())
}

fn limits(random: &mut Random) -> Limits {
    let targets = [random.target(), random.target(), "missing"];
    Limits {
        ttl_ms: random.maybe(&[0, 20, 200, 2000]),
        length: random.maybe(&[0, 3, 10, 30]),
        bytes: random.rarely(&[100, 1000]),
        overflow: random.maybe(&[Overflow::RejectPublish, Overflow::RejectPublishDlx]),
        deliveries: random.maybe(&[0, 1, 2]),
        expires_ms: random.rarely(&[1500]),
        dead_letters: random.percent(45).then(|| random.pick(&targets)),
        at_least_once: random.sometimes(),
        ..Limits::default()
    }
}

pub(super) fn stream() -> QueueDef {
    QueueDef { arguments: table(&[("x-queue-type", text("stream"))]), ..queue(STREAM) }
}

/// A declaration and its attributes.
pub(super) fn declaration(random: &mut Random, name: &str) -> (QueueDef, Table, Limits) {
    let is_last = name == QUEUES[3];
    let mut def = if is_last && random.percent(40) { volatile_queue(name) } else { queue(name) };
    def.auto_delete = is_last && random.percent(30);
    let mut limits = Limits {
        deduplicates: random.rarely(&[()]).is_some(),
        retention_ms: random.rarely(&[300, 3000]),
        stores_transient: !is_last && random.sometimes(),
        ..limits(random)
    };
    // Far below the real one, which few seeds would reach.
    limits.default_deliveries = limits.stores_transient.then_some(1);
    *def.options = QueueOptions {
        message_ttl_ms: limits.ttl_ms,
        expires_ms: limits.expires_ms,
        length_max: limits.length,
        bytes_max: limits.bytes,
        overflow: limits.overflow.unwrap_or(Overflow::DropHead),
        dead_letter_exchange: limits.dead_letters.map(|_| "".into()),
        dead_letter_routing_key: limits.dead_letters.map(Into::into),
        priority_max: random.maybe(&[9]).filter(|_| !limits.stores_transient),
        single_active_consumer: random.rarely(&[()]).is_some(),
        delivery_limit: limits.deliveries.or(limits.default_deliveries),
    };
    def.arguments = present([
        ("x-queue-type", limits.stores_transient.then(|| text("quorum"))),
        ("x-delivery-limit", number(limits.deliveries)),
        ("x-overflow", limits.overflow.map(overflow)),
        ("x-dead-letter-strategy", limits.at_least_once.then(|| text("at-least-once"))),
        ("x-message-deduplication", limits.deduplicates.then_some(Value::Bool(true))),
    ]);
    let has_redrive =
        limits.dead_letters.is_none() && limits.deliveries.is_none() && random.sometimes();
    if has_redrive {
        (limits.dead_letters, limits.deliveries) = (Some(random.target()), Some(1));
    }
    let attributes = present([
        (attributes::RETENTION_MS, number(limits.retention_ms)),
        (attributes::GROUPS, random.maybe(&["strict", "sticky"]).map(text)),
        (attributes::DEAD_LETTER_QUEUE, limits.dead_letters.filter(|_| has_redrive).map(text)),
        (attributes::DELIVERY_LIMIT, number(limits.deliveries.filter(|_| has_redrive))),
        ("DelaySeconds", random.rarely(&["1"]).map(text)),
    ]);
    (def, attributes, limits)
}

fn overflow(overflow: Overflow) -> Value {
    text(if overflow == Overflow::RejectPublish { "reject-publish" } else { "reject-publish-dlx" })
}

/// A policy for one queue.
pub(super) fn policy(random: &mut Random, name: &str) -> (Table, Limits) {
    let limits = Limits {
        has_dead_letter_queue: random.sometimes(),
        discards_undeliverable: random.sometimes(),
        keeps_last_values: random.rarely(&[()]).is_some(),
        ..limits(random)
    };
    let retries = random.maybe(&["failed", "returned", "all"]);
    let (order, burst) = (random.maybe(&["key", "JMSXGroupID"]), random.rarely(&[1, 10]));
    let forward = |to| Value::List(vec![Value::Map(table(&[("queue", text(to))]))]);
    let definition = present([
        ("message-ttl", number(limits.ttl_ms)),
        ("max-length", number(limits.length)),
        ("max-length-bytes", number(limits.bytes)),
        ("overflow", limits.overflow.map(overflow)),
        ("delivery-limit", number(limits.deliveries)),
        ("expires", number(limits.expires_ms)),
        ("expires-when-empty", number(random.rarely(&[1000]))),
        ("dead-letter-exchange", limits.dead_letters.map(|_| text(""))),
        ("dead-letter-routing-key", limits.dead_letters.map(text)),
        ("dead-letter-strategy", limits.at_least_once.then(|| text("at-least-once"))),
        ("dead-letter-queue", limits.has_dead_letter_queue.then(|| text("DLQ.{queue}"))),
        ("undeliverable", limits.discards_undeliverable.then(|| text("discard"))),
        ("last-value-key", limits.keeps_last_values.then(|| text("key"))),
        // With this key, the policy applies to every type of queue.
        ("delayed-retry-type", Some(text(retries.unwrap_or("disabled")))),
        ("delayed-retry-min", number(retries.map(|_| 30))),
        ("transient-messages", random.rarely(&["memory", "auto", "store"]).map(text)),
        ("consumer-timeout", number(random.rarely(&[1000]))),
        ("expiry-scan-period", number(random.maybe(&[100]))),
        (
            "prioritized-messages",
            random.rarely(&[true]).filter(|_| order.is_none()).map(Value::Bool),
        ),
        ("order-by-header", order.map(text)),
        ("delivery-rate", number(burst.map(|_| 20))),
        ("delivery-burst", number(burst)),
        ("forward-to", random.rarely(&["copies", STREAM]).map(forward)),
    ]);
    // An order for the exact name of a FIFO queue is refused.
    let pattern = text(&format!("^{name}"));
    (table(&[("pattern", pattern), ("definition", Value::Map(definition))]), limits)
}
