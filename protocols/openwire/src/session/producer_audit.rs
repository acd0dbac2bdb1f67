//! Suppresses the messages that a failover client sends again: those without a response, and with
//! `trackMessages` all recent ones.
//!
//! Each producer's highest sequence is a note, stored in the same log entry as its persistent
//! message. Non-persistent messages write none, because they must not wait for the disk.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;

use isthmus_model::{Note, Token};
use rustc_hash::FxBuildHasher;

use crate::codec::{MessageId, Request};

/// Closed producers are remembered too, because frameworks open one per message. The Java client's
/// default cache holds up to 128 messages.
const RECENT_PRODUCERS: usize = 256;

const KEY_PREFIX: u8 = b'p';

/// A hash of the producer's ID, including its connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ProducerKey(u64);

impl ProducerKey {
    fn of(id: &MessageId<'_>) -> ProducerKey {
        ProducerKey(FxBuildHasher.hash_one(id.producer))
    }

    fn note(self, value: Option<&[u8]>) -> Note {
        let key = [&[KEY_PREFIX][..], &self.0.to_be_bytes()].concat();
        Note { key: key.into(), value: value.map(Into::into) }
    }
}

/// Whether a message has been sent before.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Repeat {
    No,
    Stored,
    /// It has arrived twice on this connection, and gets one response.
    SameRequest,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    highest: i64,
    /// A message below this may have been refused, so its repeat must not be confirmed unseen.
    certain_from: i64,
}

#[derive(Default)]
struct Producer {
    before_reconnect: Option<Progress>,
    progress: Progress,
    /// The sequence and command ID of its last message on this connection.
    last: Option<(i64, i32)>,
    /// The publish with that message, once it has been submitted.
    publish: Option<Token>,
    /// The connection's counters at that message.
    refusals: u64,
    used_at: i64,
}

#[derive(Default)]
pub(super) struct ProducerAudit {
    producers: BTreeMap<ProducerKey, Producer>,
    /// Releases before 0.5 noted the fingerprint of each JMS session's last message.
    fingerprints: HashSet<u64>,
    refusals: u64,
    messages: i64,
}

impl ProducerAudit {
    pub(super) fn restore(&mut self, key: &[u8], value: &[u8]) {
        match (key.split_last_chunk(), value.as_chunks()) {
            (Some(([], _)), ([fingerprint], [])) => {
                self.fingerprints.insert(u64::from_be_bytes(*fingerprint));
            }
            (Some(([KEY_PREFIX], key)), (&[a, b, c], [])) => {
                let [highest, certain_from, used_at] = [a, b, c].map(i64::from_be_bytes);
                let progress = Progress { highest, certain_from };
                let before_reconnect = Some(progress);
                let producer =
                    Producer { before_reconnect, progress, used_at, ..Producer::default() };
                self.producers.insert(ProducerKey(u64::from_be_bytes(*key)), producer);
                self.messages = self.messages.max(used_at);
            }
            _ => {}
        }
    }

    pub(super) fn check(&self, id: &MessageId<'_>, request: Request) -> Repeat {
        let covers = |stored: Progress| {
            id.sequence <= stored.highest && (id.sequence >= stored.certain_from || !request.waits)
        };
        match self.producers.get(&ProducerKey::of(id)) {
            Some(known) if known.last == Some((id.sequence, request.id)) => Repeat::SameRequest,
            Some(known) if known.before_reconnect.is_some_and(covers) => Repeat::Stored,
            _ if self.fingerprints.contains(&id.fingerprint()) => Repeat::Stored,
            _ => Repeat::No,
        }
    }

    pub(super) fn count_refusal(&mut self) {
        self.refusals += 1;
    }

    /// Records a message that is about to be published.
    pub(super) fn record(
        &mut self,
        id: &MessageId<'_>,
        request: Request,
        is_pending: impl Fn(Token) -> bool,
    ) -> ProducerKey {
        let key = ProducerKey::of(id);
        let producer = self.producers.entry(key).or_default();
        let is_new = producer.last.is_none() && producer.before_reconnect.is_none();
        let overlaps = producer.last.is_some() && producer.publish.is_none_or(is_pending);
        // A replay can begin in the middle of the unanswered messages.
        let skips = producer.last.is_none()
            && id.sequence.checked_sub(1) != Some(producer.progress.highest);
        let progress = &mut producer.progress;
        progress.highest = progress.highest.max(id.sequence);
        if is_new || overlaps || skips || producer.refusals != self.refusals {
            progress.certain_from = progress.certain_from.max(id.sequence);
        }
        self.messages += 1;
        (producer.last, producer.publish) = (Some((id.sequence, request.id)), None);
        (producer.refusals, producer.used_at) = (self.refusals, self.messages);
        key
    }

    /// The note to store with a producer's last message, which is part of `publish`.
    pub(super) fn note(&mut self, key: ProducerKey, publish: Token) -> Note {
        let producer = self.producers.entry(key).or_default();
        producer.publish = Some(publish);
        // Only this message is stored for certain when the note is.
        let highest = producer.last.map_or(0, |(sequence, _)| sequence);
        let numbers = [highest, producer.progress.certain_from, producer.used_at];
        key.note(Some(numbers.map(i64::to_be_bytes).as_flattened()))
    }

    /// Forgets the least recently used producers if there are too many; returns the deletions.
    pub(super) fn trim(&mut self, sessions: usize) -> Vec<Note> {
        let kept = RECENT_PRODUCERS + sessions;
        if self.producers.len() < 2 * kept {
            return Vec::new();
        }
        let mut all = Vec::from_iter(self.producers.iter().map(|(key, it)| (it.used_at, *key)));
        all.sort_unstable();
        all.truncate(all.len() - kept);
        let forget = |(_, key): (i64, ProducerKey)| {
            self.producers.remove(&key);
            key.note(None)
        };
        all.into_iter().map(forget).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Request = Request { id: 1, waits: true };

    fn id(sequence: i64) -> MessageId<'static> {
        MessageId { sequence, ..MessageId::default() }
    }

    /// Which of four messages count as stored after three were sent.
    fn suppressed(is_pipelined: bool, refused: i64, request: Request) -> Vec<i64> {
        let (mut before, mut after) = (ProducerAudit::default(), ProducerAudit::default());
        for sequence in 1..=3 {
            let key = before.record(&id(sequence), request, |_| is_pipelined);
            match before.note(key, Token::SILENT) {
                _ if sequence == refused => before.count_refusal(),
                note => after.restore(&note.key, &note.value.expect("a value")),
            }
        }
        (1..=4).filter(|n| after.check(&id(*n), request) == Repeat::Stored).collect()
    }

    #[test]
    fn a_replayed_cache_is_suppressed() {
        assert_eq!(suppressed(false, 0, SYNC), [1, 2, 3]);
        assert_eq!(suppressed(true, 0, Request::default()), [1, 2, 3]);
    }

    #[test]
    fn a_message_that_may_have_been_refused_is_never_confirmed_unseen() {
        assert_eq!(suppressed(false, 2, SYNC), [3]);
        assert_eq!(suppressed(false, 3, SYNC), [1, 2]);
        assert_eq!(suppressed(true, 0, SYNC), [3]);
    }

    #[test]
    fn a_producer_per_message_takes_bounded_memory() {
        let (mut audit, mut message, mut deleted) = (ProducerAudit::default(), id(1), 0);
        for value in 0..5000 {
            message.producer.value = value;
            audit.record(&message, SYNC, |_| false);
            deleted += audit.trim(0).len();
            assert_eq!(audit.check(&message, SYNC), Repeat::SameRequest);
        }
        assert_eq!(audit.producers.len() + deleted, 5000);
        assert!(audit.producers.len() < 2 * RECENT_PRODUCERS);
    }
}
