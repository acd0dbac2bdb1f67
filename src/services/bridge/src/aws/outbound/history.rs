//! What a bridge remembers of the messages that it has sent to AWS. Only the
//! [late ids](super::late_ids) outlive a restart or a failover.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use isthmus_model::Value;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::aws::shapes::Entry;
use crate::message::{Message, hash};
use crate::transform::PATH;

/// Equal messages from other bridges that pass in a row without the mark for loop detection.
const UNMARKED_REPEATS_MAX: u32 = 16;

/// How long AWS remembers a deduplication id.
const DEDUPLICATION_MS: u64 = 300_000;

/// A message that is sent later than this shifts AWS's deduplication interval noticeably.
const LATE_MS: u64 = 1_000;

/// How long a late id matters after its sender sent it: its wait, AWS's interval, and a slow request.
pub(super) const LATE_ID_MS: u64 = 2 * DEDUPLICATION_MS + 60_000;

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct History {
    /// By their content: messages that went without the mark for loop detection.
    unmarked: Mutex<Recent<Repeats>>,
    /// By their deduplication ids: when late messages were sent by their senders.
    late: Mutex<Recent<u64>>,
    unsaved: Mutex<BTreeSet<LateId>>,
}

/// A deduplication id that reaches AWS late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LateId {
    pub(super) hash: u64,
    pub(super) sent_ms: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Repeats {
    count: u32,
    /// Of the latest, so that retries do not count.
    tag: u64,
}

impl Default for History {
    fn default() -> History {
        // Longer than they are stored, so that loading them again never changes the id of a retry.
        let interval = Duration::from_millis(LATE_ID_MS) + SWEEP_INTERVAL;
        History {
            unmarked: Mutex::new(Recent::new(100_000, Duration::from_secs(3_600))),
            late: Mutex::new(Recent::new(400_000, interval)),
            unsaved: Mutex::default(),
        }
    }
}

impl History {
    /// Notes an entry without the mark for loop detection, and returns whether it must get the mark at
    /// any cost. Equal content is no proof of a loop, so the mark decides on the next round.
    pub(super) fn may_be_looping(&self, message: &Message, entry: &Entry<'_>) -> bool {
        let mut parts = vec![entry.message_body.as_bytes()];
        let mut attributes: Vec<_> = entry.message_attributes.iter().collect();
        // These may change with each round.
        attributes.retain(|(name, _)| !name.starts_with("Isthmus.") && !name.starts_with("x-"));
        attributes.sort_by_key(|(name, _)| name);
        for (name, value) in attributes {
            let text = value.string_value.as_deref().or(value.binary_value.as_deref());
            parts.extend([name.as_bytes(), text.unwrap_or_default().as_bytes()]);
        }
        let path = message.properties.headers.get(PATH).and_then(Value::as_str);
        let is_bridged = path.is_some_and(|path| path.contains(','));
        self.count(hash(&parts) as u64, message.receipt.tag, is_bridged)
    }

    fn count(&self, content: u64, tag: u64, is_bridged: bool) -> bool {
        let mut unmarked = self.unmarked.lock();
        let mut seen = unmarked.get(content).unwrap_or_default();
        if !is_bridged {
            // It began here, so the first copy that a bridge brings back is probably its echo.
            seen = Repeats { count: UNMARKED_REPEATS_MAX, tag };
        } else if tag > seen.tag {
            seen = Repeats { count: seen.count % (UNMARKED_REPEATS_MAX + 1) + 1, tag };
        }
        unmarked.put(content, seen);
        seen.count > UNMARKED_REPEATS_MAX && seen.tag == tag
    }

    /// Whether a message can go with its sender's deduplication id. A sender may use an id again after
    /// five minutes, but a backlog brings both messages to AWS at once, which would drop the second.
    ///
    /// A message that has waited for that long never uses the id, which bounds this history.
    pub(super) fn may_use_id(&self, id: &str, sent_ms: u64, now_ms: u64) -> bool {
        let first_ms = self.late.lock().get(hash(&[id.as_bytes()]) as u64);
        now_ms.saturating_sub(sent_ms) < DEDUPLICATION_MS
            && first_ms.is_none_or(|first_ms| first_ms.abs_diff(sent_ms) < DEDUPLICATION_MS)
            && self.record_if_late(id, sent_ms, now_ms)
    }

    /// Records an id that reaches AWS at `now_ms`, if that is late. Returns false if there is no room.
    pub(super) fn record_if_late(&self, id: &str, sent_ms: u64, now_ms: u64) -> bool {
        if now_ms.saturating_sub(sent_ms) <= LATE_MS {
            return true;
        }
        let (hash, mut late) = (hash(&[id.as_bytes()]) as u64, self.late.lock());
        let known_ms = late.get(hash);
        // Several message groups can use the id. The earliest may reuse it first.
        let has_room = late.put(hash, known_ms.map_or(sent_ms, |ms| ms.min(sent_ms)));
        if has_room && known_ms != Some(sent_ms) {
            self.unsaved.lock().insert(LateId { hash, sent_ms });
        }
        has_room
    }

    pub(super) fn restore(&self, ids: impl Iterator<Item = LateId>) {
        let mut late = self.late.lock();
        for LateId { hash, sent_ms } in ids {
            let first_ms = late.get(hash).map_or(sent_ms, |ms| ms.min(sent_ms));
            // Also beyond the limit: AWS has them already.
            late.entries.insert(hash, (Instant::now(), first_ms));
        }
    }

    pub(super) fn unsaved(&self) -> BTreeSet<LateId> {
        self.unsaved.lock().clone()
    }

    pub(super) fn mark_saved(&self, ids: &BTreeSet<LateId>) {
        self.unsaved.lock().retain(|id| !ids.contains(id));
    }
}

/// A bounded map whose entries expire. When it is full it refuses new keys: evicting old ones would
/// hide every loop that holds more messages than the map.
#[derive(Debug)]
struct Recent<V> {
    entries: HashMap<u64, (Instant, V)>,
    len_max: usize,
    lifetime: Duration,
    swept_at: Instant,
}

impl<V: Copy> Recent<V> {
    fn new(len_max: usize, lifetime: Duration) -> Recent<V> {
        Recent { entries: HashMap::new(), len_max, lifetime, swept_at: Instant::now() }
    }

    fn get(&mut self, key: u64) -> Option<V> {
        let now = Instant::now();
        if now - self.swept_at >= SWEEP_INTERVAL {
            self.entries.retain(|_, (at, _)| now - *at < self.lifetime);
            self.entries.shrink_to(2 * self.entries.len());
            self.swept_at = now;
        }
        self.entries.get(&key).map(|(_, value)| *value)
    }

    /// Returns false if there is no room.
    fn put(&mut self, key: u64, value: V) -> bool {
        let has_room = self.entries.len() < self.len_max || self.entries.contains_key(&key);
        if has_room {
            self.entries.insert(key, (Instant::now(), value));
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeats_from_other_bridges_are_suspected() {
        let history = History::default();
        assert!((1..=40).all(|tag| !history.count(1, tag, false)));
        assert!(history.count(1, 41, true), "an echo");
        assert!(history.count(1, 41, true), "its retry");
        let suspected =
            (1..=40).flat_map(|tag| [tag; 2]).filter(|tag| history.count(2, *tag, true));
        assert_eq!(suspected.collect::<Vec<_>>(), [17, 17, 34, 34]);
    }

    #[test]
    fn a_backlog_does_not_turn_a_reused_id_into_a_duplicate() {
        let (history, minute) = (History::default(), 60_000);
        assert!(history.may_use_id("id", 0, 4 * minute));
        assert!(history.may_use_id("id", 0, 4 * minute + 1), "a retry");
        assert!(!history.may_use_id("id", 6 * minute, 6 * minute));
        assert!(history.may_use_id("other", 6 * minute, 6 * minute));
        assert!(!History::default().may_use_id("id", 0, 5 * minute), "it has waited too long");
    }
}
