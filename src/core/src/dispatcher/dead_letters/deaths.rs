//! A dead letter's history, which its consumers see as `x-death`.

use std::sync::Arc;

use isthmus_model::{Annotations, Death, DeathReason, Table, Value};

use super::DeadLetters;
use crate::MessageRun;
use crate::dispatcher::queues::Queue;
use crate::dispatcher::routing::headers_of;

impl DeadLetters<'_> {
    /// The annotations of a message, with its death in `queue` added. Deaths in the same queue for the
    /// same reason are counted together; the latest comes first.
    ///
    /// If the publisher had the message before, and sends it again with the headers that it came with,
    /// the count goes on from theirs. But only deaths since then are in the list, so no publisher can
    /// make a message look as if it went in a circle.
    pub(super) fn with_death(
        &self,
        run: &MessageRun,
        queue: &Queue,
        reason: DeathReason,
    ) -> Annotations {
        let record = &run.batch.records[run.record as usize];
        let (name, options) = (&queue.def.name, queue.options());
        let old = run.annotations_to_move();
        let exchange = old.exchange.unwrap_or_else(|| run.batch.exchange(record).into());
        let key = old.routing_key.unwrap_or_else(|| run.batch.routing_key(record).into());
        let mut deaths = old.deaths;
        let first_death = deaths.is_empty();
        let known = deaths.iter().position(|d| d.queue == *name && d.reason == reason);
        let death = match known {
            Some(i) => {
                let death = deaths.remove(i);
                Death { count: death.count.saturating_add(1), ..death }
            }
            None => {
                let headers = headers_of(self.turn.options.encodings, &run.batch, record);
                let mut routing_keys = vec![Arc::clone(&key)];
                if *key == *run.batch.routing_key(record) {
                    routing_keys.extend(copied_to(&headers));
                }
                Death {
                    queue: Arc::clone(name),
                    reason,
                    count: count_sent(&headers, name, reason).saturating_add(1),
                    first_at: self.turn.unix_time(),
                    exchange,
                    routing_keys,
                    original_ttl_ms: record.ttl_ms.get().filter(|_| first_death),
                }
            }
        };
        deaths.insert(0, death);
        Annotations {
            exchange: options.dead_letter_exchange.clone(),
            routing_key: Some(options.dead_letter_routing_key.clone().unwrap_or(key)),
            deaths,
            delay_spent: old.delay_spent,
            // To the consumers of its new queue it is a new message.
            recalled: false,
            mark: old.mark,
            marked_for: old.marked_for,
            stamp: old.stamp,
            headers: old.headers,
            redriven_at: old.redriven_at,
        }
    }
}

/// The routing keys of a message beside its own that its consumers may know of.
fn copied_to(headers: &Table) -> impl Iterator<Item = Arc<str>> + '_ {
    let keys = match headers.get("CC") {
        Some(Value::List(keys)) => &keys[..],
        _ => &[],
    };
    keys.iter().filter_map(|key| key.as_str().map(Arc::from))
}

/// How often a message had died so before, as its publisher says.
fn count_sent(headers: &Table, queue: &str, reason: DeathReason) -> u64 {
    let Some(Value::List(deaths)) = headers.get("x-death") else { return 0 };
    let same = deaths.iter().find_map(|death| match death {
        Value::Map(death)
            if death.get("queue").and_then(Value::as_str) == Some(queue)
                && death.get("reason").and_then(Value::as_str) == Some(reason.name()) =>
        {
            death.get("count")
        }
        _ => None,
    });
    same.and_then(Value::as_i64).and_then(|count| u64::try_from(count).ok()).unwrap_or(0)
}

/// Whether a message with these deaths (latest first) returns to `queue` without a consumer having
/// rejected it in between.
pub(super) fn is_cycle(queue: &str, deaths: &[Death]) -> bool {
    deaths.iter().take_while(|d| d.reason != DeathReason::Rejected).any(|d| &*d.queue == queue)
}
