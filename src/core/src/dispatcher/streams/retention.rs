//! Removing the oldest messages of a stream, by age, by size, and once they are released.

use std::time::Duration;

use isthmus_model::internal::{
    BRIDGE_BUFFER, BRIDGE_BUFFER_BYTES, KEPT_STREAMS, QUERY_INPUT_PREFIX, QUERY_OFFSET_PREFIX,
    firehose_buffer,
};
use isthmus_model::shards::ShardMap;
use isthmus_model::stream::{StreamOptions, sequence_of};
use isthmus_model::{Destination, QueueDef, Sequence, SettingKey, SettingKind, Time, Value};

use super::deliver::Held;
use super::{Stream, StreamManager, log_change};
use crate::Ledger;
use crate::dispatcher::queues::QueueEffect;
use crate::stream::{FIREHOSE_OFFSET_PREFIX, Found, Requester, StreamChange, StreamRead, Target};

/// A limit is exceeded by this fraction before anything is removed. Each trim may read a chunk, so
/// it should remove many messages.
const SLACK: u64 = 32;

/// The bounds of that slack for ages.
const SLACK_MS_MIN: u64 = 1000;
const SLACK_MS_MAX: u64 = 600_000;

fn slack_ms(age_ms: u64) -> u64 {
    (age_ms / SLACK).clamp(SLACK_MS_MIN, SLACK_MS_MAX)
}

/// How long a message stays even in a stream that is too large, so that consumers at its end get it.
const GRACE: Duration = Duration::from_secs(1);

/// The progress of a trim.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trimming {
    Idle,
    /// The stream was too large, or had released messages, when it had received `bytes` in total.
    Waiting {
        until: Time,
        bytes: u64,
    },
    /// The new beginning is being searched for, or committed.
    Busy,
}

/// How a service's buffer keeps unread messages from a retention that no user has set. That follows
/// from its declaration, because a leader enforces retention before a service could change the buffers
/// of an earlier release.
#[derive(Debug)]
pub(super) enum Hold {
    Nothing,
    /// Only what the query has released is removed.
    QueryInput,
    /// Retention passes neither this offset of the delivery stream, nor those of queries.
    Firehose(Box<str>),
    /// The default size limit does not pass this offset of the bridge.
    Bridge(Box<str>),
}

impl Hold {
    pub(super) fn of(def: &QueueDef) -> Hold {
        let name = &*def.name;
        if let Some(delivery_stream) = name.strip_prefix(&*firehose_buffer("")) {
            Hold::Firehose(format!("{FIREHOSE_OFFSET_PREFIX}{delivery_stream}").into())
        } else if name.starts_with(QUERY_INPUT_PREFIX) {
            Hold::QueryInput
        } else if name.starts_with("bridge.")
            && def.arguments.get(BRIDGE_BUFFER) != Some(&Value::Bool(false))
        {
            Hold::Bridge(name.into())
        } else {
            Hold::Nothing
        }
    }

    /// The settings in effect. Releases before 0.6 declared the buffers of queries with limits.
    pub(super) fn limits(&self, options: StreamOptions) -> StreamOptions {
        match self {
            Hold::QueryInput => StreamOptions { age_ms_max: None, bytes_max: None, ..options },
            Hold::Nothing | Hold::Firehose(_) | Hold::Bridge(_) => options,
        }
    }
}

/// Whether a service has suspended the retention of a stream, or of its super stream.
fn is_kept(ledger: &Ledger, held: Held<'_>) -> bool {
    let (vhost, stream, settings) = (&*held.queue.vhost, &held.queue.def.name, ledger.settings());
    let has_partition = |name: &str| {
        let shards = settings.get(&SettingKey::of_vhost(SettingKind::ShardMap, vhost, name));
        let mut bindings = ledger.topology().bindings_from(vhost, name).into_iter().flatten();
        match shards.and_then(|table| ShardMap::from_table(table)) {
            Some(map) => map.shards.iter().any(|shard| shard.stream == *stream),
            None => {
                bindings.any(|it| matches!(&it.destination, Destination::Queue(to) if to == stream))
            }
        }
    };
    let mut all = settings.starting_at(SettingKey::of_vhost(SettingKind::Progress, vhost, ""));
    all.any(|(_, progress)| match progress.get(KEPT_STREAMS) {
        Some(Value::List(names)) => names
            .iter()
            .filter_map(Value::as_str)
            .any(|name| name == &**stream || has_partition(name)),
        _ => false,
    })
}

impl Stream {
    /// The first message that retention must keep.
    fn trim_limit(&self) -> Sequence {
        let Hold::Firehose(name) = &self.hold else { return Sequence::MAX };
        let queries = self.offsets.iter().filter(|(name, _)| name.starts_with(QUERY_OFFSET_PREFIX));
        let own = self.offsets.get(&**name).copied().unwrap_or(0);
        sequence_of(queries.map(|(_, next)| *next).fold(own, u64::min))
    }

    /// The first message that its age limit must keep.
    fn age_limit(&self) -> Sequence {
        if !self.control.has_default_retention(self.options) {
            return self.trim_limit();
        }
        let held = self.offsets.iter().filter(|(name, _)| {
            name.starts_with(FIREHOSE_OFFSET_PREFIX) || name.starts_with(QUERY_OFFSET_PREFIX)
        });
        held.map(|(_, next)| sequence_of(*next)).fold(self.trim_limit(), Sequence::min)
    }

    /// The first message that its size limit must keep.
    fn size_limit(&self) -> Sequence {
        let is_default = self.options.bytes_max == Some(BRIDGE_BUFFER_BYTES.unsigned_abs());
        match &self.hold {
            Hold::Bridge(name) if is_default => {
                // With `x-stream-consumer-name`, the bridge's offset has a name that a user chose.
                let lowest = || self.offsets.iter().map(|(_, next)| next).min();
                let next = self.offsets.get(&**name).or_else(lowest);
                next.map_or(Sequence::MAX, |next| sequence_of(*next))
            }
            _ => self.trim_limit(),
        }
    }

    /// Whether a trim is due.
    pub(crate) fn exceeds_retention(&self, held: &crate::stream::StreamLedger, now: Time) -> bool {
        let StreamOptions { bytes_max, age_ms_max, .. } = self.options;
        let is_too_old =
            |age: u64| age.saturating_add(held.first_ms + slack_ms(age)) <= now.as_millis();
        self.first < self.next.min(self.trim_limit())
            && (bytes_max.is_some_and(|max| self.bytes > max + max / SLACK)
                || age_ms_max.is_some_and(is_too_old))
    }

    /// A trim is committed.
    pub(crate) fn end_trim(&mut self) {
        self.trimming = Trimming::Idle;
    }
}

impl StreamManager<'_> {
    /// Begins a trim if one is due, or sets a timer for it.
    pub(super) fn enforce_retention(&mut self, ledger: &Ledger, held: Held<'_>) {
        let Some(stream) = self.queues.stream_mut(held.id) else { return };
        let (now, options, limit) = (self.turn.clock.log, stream.options, stream.trim_limit());
        if limit <= stream.first {
            // The stream is served again when the offset is set.
            return;
        }
        let (size_limit, age_limit) = (stream.size_limit(), stream.age_limit());
        let is_too_large = size_limit > stream.first
            && options.bytes_max.is_some_and(|max| stream.bytes > max + max / SLACK);
        let is_due = is_too_large || stream.released > stream.first;
        if is_due && matches!(stream.trimming, Trimming::Idle) {
            stream.trimming = Trimming::Waiting { until: now + GRACE, bytes: held.stream.bytes };
        }
        // A wrong clock may have aged the earlier messages, so their age starts again after a jump.
        let jumped_ms = self.turn.time_jump.as_ref().map_or(0, |jump| jump.end.as_millis());
        let (due, bytes, limit) = match (stream.trimming, options.age_ms_max) {
            (Trimming::Waiting { until, bytes }, _) => (until, bytes, size_limit),
            (Trimming::Idle, Some(age)) if stream.first < stream.next.min(age_limit) => {
                let slack = slack_ms(age);
                let first_ms = held.stream.first_ms.max(jumped_ms);
                (Time::from_millis(age.saturating_add(first_ms + slack)), 0, age_limit)
            }
            _ => return,
        };
        if now < due {
            return self.queues.serve_by(held.id, due);
        }
        if is_kept(ledger, held) {
            self.turn.has_deferred_retention = true;
            stream.trimming = Trimming::Waiting { until: now + GRACE, bytes };
            return self.queues.serve_by(held.id, now + GRACE);
        }
        stream.trimming = Trimming::Busy;
        // A trim has one limit, so one for the size must not also remove held messages by age.
        let age_ms_max = options.age_ms_max.filter(|_| limit <= age_limit);
        let until_ms = age_ms_max.map(|age| now.as_millis().saturating_sub(age));
        let target = Target {
            ms: until_ms.filter(|ms| *ms >= jumped_ms).unwrap_or(0),
            bytes: options.bytes_max.map_or(0, |max| bytes.saturating_sub(max)),
            sequence: std::mem::take(&mut stream.released),
            limit,
        };
        match held.seek(target) {
            Ok(found) => self.trim(held, &found),
            Err(task) => {
                let requester = Requester::Retention(self.turn.term);
                self.consumers.reads.wanted.push(StreamRead { queue: held.id, requester, task });
            }
        }
    }

    /// Logs the new beginning that a search has found.
    pub(super) fn trim(&mut self, held: Held<'_>, found: &Found) {
        let limit = self.queues.stream_mut(held.id).map_or(Sequence::MAX, |it| it.trim_limit());
        match *found {
            // The offset may have been moved back during the search.
            Found::Position(first, first_ms) if first.sequence <= limit => {
                // A segment may still hold trimmed messages, and the search may end among them.
                let first = first.max(held.stream.first);
                let first_ms = first_ms.max(held.stream.first_ms);
                if let Some(queue) = self.queues.get_mut(held.id) {
                    queue.note_trim(
                        self.turn,
                        self.stats,
                        held.stream.first.sequence,
                        first.sequence,
                    );
                }
                log_change(self.turn, held.id, StreamChange::Trim { first, first_ms });
                self.turn.proposals.after_next(QueueEffect::Trimmed { queue: held.id });
            }
            Found::Position(..) | Found::Messages(_) | Found::Nothing => {
                self.queues.stream_mut(held.id).into_iter().for_each(Stream::end_trim);
                self.queues.mark_dirty(held.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_model::Table;
    use isthmus_model::internal::{CREATED_FOR, FOR_QUERY};

    use super::*;

    #[test]
    fn the_rejected_records_of_an_earlier_release_have_no_limits() {
        let mut def = QueueDef::stream("totals.rejected".into());
        def.arguments.0.extend([
            ("x-max-age".to_owned(), Value::String("7D".to_owned())),
            ("x-max-length-bytes".to_owned(), Value::Int(1 << 30)),
        ]);
        let limits = |def: &QueueDef| {
            let options = Stream::new(def).options;
            (options.age_ms_max, options.bytes_max)
        };
        assert_eq!(limits(&def), (Some(7 * 86_400_000), Some(1 << 30)), "a user's stream");
        def.arguments.0.push((CREATED_FOR.to_owned(), Value::String(FOR_QUERY.to_owned())));
        assert_eq!(limits(&def), (None, None));
        def.arguments.merge(&Table(vec![("x-max-age".to_owned(), Value::String("1D".to_owned()))]));
        assert_eq!(limits(&def), (Some(86_400_000), Some(1 << 30)), "a user has chosen them");
    }

    #[test]
    fn only_the_default_size_of_its_own_buffer_waits_for_a_bridge() {
        let limit = |name: &str, bytes: i64, mark: Option<bool>| {
            let mut def = QueueDef::stream(name.into());
            def.arguments.0.push(("x-max-length-bytes".to_owned(), Value::Int(bytes)));
            def.arguments.0.extend(mark.map(|it| (BRIDGE_BUFFER.to_owned(), Value::Bool(it))));
            let mut stream = Stream::new(&def);
            crate::stream::set_name(&mut stream.offsets, &"bridge.b".into(), Some(7));
            assert_eq!(stream.trim_limit(), Sequence::MAX, "an age is always a user's");
            stream.size_limit()
        };
        assert_eq!(limit("bridge.b", BRIDGE_BUFFER_BYTES, None), sequence_of(7));
        assert_eq!(limit("bridge.b", BRIDGE_BUFFER_BYTES, Some(false)), Sequence::MAX);
        assert_eq!(limit("bridge.c", BRIDGE_BUFFER_BYTES, None), sequence_of(7), "another name");
        assert_eq!(limit("bridge.b", 1 << 20, None), Sequence::MAX);
        assert_eq!(limit("events", BRIDGE_BUFFER_BYTES, None), Sequence::MAX);
    }
}
