//! What the clients of the streams were told, and the guarantees that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use isthmus_model::stream::{Offset, Start};
use isthmus_model::{Batch, Time};
use isthmus_storage::fs::Rng;

use super::{EVENTS, QUIET, RECENT, RECENT_BYTES};
use crate::client::id_of;
use crate::oracle::{StreamTally, Violation};

/// No head and body together are larger.
const RECORD_BYTES_MAX: u64 = 800;

/// The body of the message with this number. Some are larger than a chunk.
pub(super) fn body(id: u64) -> Vec<u8> {
    let mut body = id.to_le_bytes().to_vec();
    body.resize(if id.is_multiple_of(23) { 700 } else { 8 + (id * 37 % 120) as usize }, id as u8);
    body
}

/// The filter value of the message with this number. Neighbours share it, so that whole chunks can
/// be skipped.
pub(super) fn filter_value(id: u64) -> Option<&'static str> {
    [Some("red"), Some("green"), None, Some("blue")][(id / 7 % 4) as usize]
}

/// A message in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Record {
    pub(super) id: u64,
    /// When it was appended.
    pub(super) ms: u64,
    /// Of its head and body.
    bytes: u64,
}

impl Record {
    pub(super) fn new(
        batch: &Batch,
        record: &isthmus_model::Record,
        appended_at: Time,
    ) -> Result<Record, Violation> {
        let (head, found) = (batch.head(record), batch.body(record));
        let (id, bytes) = (id_of(found), (head.len() + found.len()) as u64);
        if found != body(id) {
            return Err(format!("the body of stream message {id} has changed"));
        }
        Ok(Record { id, ms: appended_at.as_millis(), bytes })
    }
}

/// The messages of a stream by their offsets.
pub(super) type Records = BTreeMap<Offset, Record>;

/// Who has published a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Named,
    Exchange,
    Quiet,
}

/// One consumer without a name.
#[derive(Debug)]
pub(super) struct Replay {
    pub(super) stream: &'static str,
    pub(super) start: Start,
    pub(super) filter: Option<&'static str>,
    pub(super) matches_unfiltered: bool,
    /// The stream ended here or later when it attached.
    pub(super) end_before: Offset,
    pub(super) delivered: Vec<Offset>,
}

impl Replay {
    pub(super) fn new(stream: &'static str, start: Start) -> Replay {
        let (filter, matches_unfiltered) = (None, false);
        Replay { stream, start, filter, matches_unfiltered, end_before: 0, delivered: Vec::new() }
    }

    fn wants(&self, record: Record) -> bool {
        let value = filter_value(record.id);
        self.filter.is_none() || value == self.filter || value.is_none() && self.matches_unfiltered
    }

    /// Checks that it began at its start, and skipped nothing that the stream still has.
    fn check(&self, records: &Records) -> Result<(), Violation> {
        let Some((&first, &last)) = self.delivered.first().zip(self.delivered.last()) else {
            return Ok(());
        };
        let from = match self.start {
            Start::First => 0,
            Start::Offset(offset) => offset,
            Start::Next => first.max(self.end_before),
            _ => first,
        };
        let (from, ms) = if let Start::Time(ms) = self.start { (0, ms as u64) } else { (from, 0) };
        let wanted = records.range(from..).filter(|(_, each)| self.wants(**each) && each.ms >= ms);
        let wanted = wanted.map(|(offset, _)| offset).take_while(|offset| **offset <= last);
        let oldest = records.keys().next().copied().unwrap_or(0);
        let kept = self.delivered.iter().filter(|offset| **offset >= oldest);
        if self.delivered.is_sorted_by(|a, b| a < b) && first >= from && kept.eq(wanted) {
            return Ok(());
        }
        Err(format!("a consumer got other messages than it asked for: {self:?}"))
    }
}

#[derive(Default)]
pub(super) struct History {
    /// By their numbers, from 1.
    sources: Vec<Source>,
    confirmed: BTreeSet<u64>,
    /// The messages of the named publisher, in order.
    named: Vec<u64>,
    /// What consumers and nodes have had at each offset.
    seen: BTreeMap<&'static str, Records>,
    replays: Vec<Replay>,
    /// The offsets whose acknowledgements the named consumer has sent.
    acknowledged: BTreeSet<Offset>,
    /// The stored offset that it was told last.
    stored: Offset,
    pub(super) tally: StreamTally,
}

impl History {
    /// Returns the numbers of new messages.
    pub(super) fn publishing(&mut self, source: Source, count: u64) -> Vec<u64> {
        let first = self.sources.len() as u64 + 1;
        self.sources.extend((0..count).map(|_| source));
        (first..first + count).collect()
    }

    /// What the named publisher sends next: `repeated` confirmed messages, all unconfirmed ones, and
    /// `new` ones.
    pub(super) fn appending(&mut self, repeated: usize, new: u64) -> Vec<u64> {
        let from = self.named.partition_point(|id| self.confirmed.contains(id));
        let from = from.saturating_sub(repeated);
        self.tally.retried += (self.named.len() - from) as u64;
        let new = self.publishing(Source::Named, new);
        self.named.extend(new);
        self.named[from..].to_vec()
    }

    pub(super) fn confirm(&mut self, ids: &[u64]) {
        self.confirmed.extend(ids);
        self.tally.confirmed = self.confirmed.len() as u64;
    }

    /// Checks the highest publishing id that the broker knows.
    pub(super) fn check_publisher(&self, highest: Option<u64>) -> Result<(), Violation> {
        let confirmed = self.named.iter().rfind(|id| self.confirmed.contains(id)).copied();
        if (confirmed..=self.named.last().copied()).contains(&highest) {
            return Ok(());
        }
        Err(format!("the highest publishing id is {highest:?}, and {confirmed:?} was confirmed"))
    }

    /// A consumer or a node has `record` at `offset`.
    pub(super) fn see(
        &mut self,
        stream: &'static str,
        offset: Offset,
        record: Record,
    ) -> Result<(), Violation> {
        match *self.seen.entry(stream).or_default().entry(offset).or_insert(record) {
            before if before == record => Ok(()),
            before => {
                Err(format!("offset {offset} of '{stream}' was {before:?} and is {record:?}"))
            }
        }
    }

    /// A random message that was seen in `stream`.
    pub(super) fn some_record(&self, stream: &str, rng: &mut Rng) -> Option<(Offset, Record)> {
        let seen = self.seen.get(stream)?;
        let (offset, record) = seen.iter().nth(rng.below(seen.len() as u64) as usize)?;
        Some((*offset, *record))
    }

    /// A consumer is about to attach. Returns its number.
    pub(super) fn replaying(&mut self, replay: Replay) -> usize {
        let last = self.seen.get(replay.stream).and_then(|seen| seen.keys().next_back());
        self.replays.push(Replay { end_before: last.map_or(0, |last| last + 1), ..replay });
        self.replays.len() - 1
    }

    pub(super) fn replayed(&mut self, number: usize, offset: Offset) {
        let replay = &mut self.replays[number];
        replay.delivered.push(offset);
        self.tally.filtered += u64::from(replay.filter.is_some());
    }

    pub(super) fn acknowledging(&mut self, offset: Offset) {
        self.acknowledged.insert(offset);
    }

    /// Checks an offset at which the named consumer would resume.
    pub(super) fn check_stored(&self, stored: Offset) -> Result<(), Violation> {
        if self.acknowledged.range(..stored).count() as u64 == stored {
            return Ok(());
        }
        let open = (0..).find(|offset| !self.acknowledged.contains(offset));
        Err(format!("the named consumer is at {stored}, and has not acknowledged {open:?}"))
    }

    /// The named consumer was told its stored offset.
    pub(super) fn resuming(&mut self, stored: Offset) -> Result<(), Violation> {
        self.tally.resumed += u64::from(stored > 0);
        match std::mem::replace(&mut self.stored, stored) {
            before if before > stored => {
                Err(format!("a stored offset fell from {before} to {stored}"))
            }
            _ => self.check_stored(stored),
        }
    }

    /// The named consumer got `offset`. Its connection has had everything before `next`.
    pub(super) fn consumed(&self, offset: Offset, next: Option<Offset>) -> Result<(), Violation> {
        if offset < self.stored || next.is_some_and(|next| offset > next) {
            let stored = self.stored;
            return Err(format!("the named consumer got {offset}; stored {stored}, next {next:?}"));
        }
        if next.is_none() { self.check_stored(offset) } else { Ok(()) }
    }

    /// Checks what a node holds of each stream in the end.
    pub(super) fn check(
        &mut self,
        contents: &BTreeMap<&'static str, Records>,
    ) -> Result<(), Violation> {
        for (stream, records) in contents {
            records.iter().try_for_each(|(offset, record)| self.see(stream, *offset, *record))?;
            let last = self.seen.get(stream).and_then(|seen| seen.keys().next_back());
            if last != records.keys().next_back() {
                return Err(format!("stream '{stream}' lacks offset {last:?}"));
            }
        }
        let exchange = self.check_source(Source::Exchange, &contents[EVENTS])?;
        self.check_source(Source::Quiet, &contents[QUIET])?;
        let named = self.check_source(Source::Named, &contents[EVENTS])?;
        if !self.named.starts_with(&named) {
            return Err(format!(
                "the named publisher's messages are {named:?} of {:?}",
                self.named
            ));
        }
        self.check_retention(&exchange, &contents[RECENT])?;
        self.replays.iter().try_for_each(|replay| replay.check(&contents[replay.stream]))
    }

    /// Checks that the confirmed messages of `source` are there in order, and none twice. Returns
    /// all of its messages.
    fn check_source(&self, source: Source, records: &Records) -> Result<Vec<u64>, Violation> {
        let is_own = |id: &u64| self.sources.get(*id as usize - 1) == Some(&source);
        let held: Vec<u64> = records.values().map(|record| record.id).filter(is_own).collect();
        let distinct: BTreeSet<u64> = held.iter().copied().collect();
        if let Some(id) = self.confirmed.iter().find(|id| is_own(id) && !distinct.contains(id)) {
            return Err(format!("confirmed stream message {id} ({source:?}) is lost"));
        }
        // A publish without an answer may take effect after later ones of the next connection.
        let is_in_order = held.iter().filter(|id| self.confirmed.contains(id)).is_sorted();
        if distinct.len() < held.len() || !is_in_order {
            return Err(format!(
                "stream messages ({source:?}) are repeated or reordered: {held:?}"
            ));
        }
        Ok(held)
    }

    /// Checks that [`RECENT`] has the newest of the `routed` messages, and as many as it must keep.
    fn check_retention(&mut self, routed: &[u64], records: &Records) -> Result<(), Violation> {
        let oldest = records.keys().next().copied().unwrap_or(0);
        let held: Vec<u64> = records.values().map(|record| record.id).collect();
        if routed.get(oldest as usize..) != Some(&held) {
            return Err(format!("from offset {oldest} on, '{RECENT}' has {held:?} of {routed:?}"));
        }
        let bytes: u64 = records.values().map(|record| record.bytes).sum();
        if oldest > 0 && bytes + RECORD_BYTES_MAX < RECENT_BYTES {
            return Err(format!("retention has left only {bytes} bytes of '{RECENT}'"));
        }
        self.tally.trimmed = self.tally.trimmed.max(oldest);
        Ok(())
    }

    /// A hash of all messages and deliveries.
    pub(super) fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.seen, &self.confirmed, &self.acknowledged).hash(&mut hasher);
        self.replays.iter().for_each(|replay| replay.delivered.hash(&mut hasher));
        hasher.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a node that holds `ids`, after the messages 1 to 3 of the named publisher were confirmed.
    fn check(ids: &[u64]) -> Result<(), Violation> {
        let mut history = History::default();
        let sent = history.appending(0, 3);
        history.confirm(&sent);
        let events = (0..).zip(ids.iter().map(|&id| Record { id, ms: 0, bytes: 8 })).collect();
        history.check(&[(EVENTS, events), (RECENT, Records::new()), (QUIET, Records::new())].into())
    }

    #[test]
    fn lost_repeated_and_reordered_messages_are_noticed() {
        assert_eq!(check(&[1, 2, 3]), Ok(()));
        for wrong in [&[1, 3][..], &[1, 2], &[1, 2, 2, 3], &[1, 3, 2]] {
            assert!(check(wrong).is_err(), "{wrong:?}");
        }
    }
}
