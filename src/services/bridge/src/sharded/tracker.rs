//! Which shards may be read, and how far each is settled. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use super::checkpoint::{Checkpoint, Progress};
use super::{Cursor, Fetched, Listed, Position};
use crate::message::{Id, Message, Receipt, Reception};

/// Records that may be forwarded beyond the stored checkpoint. They come again after a crash, so a
/// local destination must remember all of them.
const AHEAD_MAX: usize = 50_000;

/// How many settled ones among them a planned stop lists.
const LISTED_MAX: usize = 8192;

/// How far the watermark of an idle bridge advances before it is stored.
const WATERMARK_STEP_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// For its parents.
    #[default]
    Waiting,
    Reading,
    /// The pump has given records back, so it will be read again from its position.
    Returned,
    /// Its last record was read.
    Ended,
    /// A stored checkpoint says that all its records are settled. So none comes again after those of
    /// its children.
    Finished,
}

/// A record that was handed to the pump, and that the position has not passed.
struct Pending {
    tag: u64,
    id: Id,
    position: Position,
    arrived_ms: u64,
    /// Its shard's `read_ms` before it.
    read_ms: u64,
    is_settled: bool,
    /// How often a function has failed it.
    failures: u32,
}

#[derive(Default)]
struct Shard {
    parents: Vec<Arc<str>>,
    offsets: Option<Range<u64>>,
    /// The ending sequence number that was listed first.
    end: Option<String>,
    /// The pump has got all records that arrived before this time.
    read_ms: u64,
    phase: Phase,
    /// This record and all before it are settled.
    position: Option<Position>,
    pending: VecDeque<Pending>,
    /// How many of them the pump holds.
    held: usize,
    /// The failures of the records that are being read again.
    failures: HashMap<Id, u32>,
    /// So many of the next records may have been forwarded by an earlier run.
    in_doubt: usize,
    /// No earlier run has seen this offset.
    doubt_end: Option<u64>,
    /// As of the last read; `None` if that does not tell.
    behind_ms: Option<u64>,
}

impl Shard {
    fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Ended | Phase::Finished) && self.pending.is_empty()
    }

    /// The records that the pump has not got, if the shard has offsets.
    fn unread(&self) -> Option<u64> {
        let last = self.pending.back().filter(|_| self.phase != Phase::Returned);
        let last = last.map(|last| &last.position).or(self.position.as_ref());
        let (offsets, next) = (self.offsets.as_ref()?, last.map_or(0, Position::next_offset));
        Some(offsets.end.saturating_sub(next.max(offsets.start)))
    }
}

/// What takes effect once a checkpoint is stored.
pub(super) struct Covered {
    ids: Vec<Id>,
    finished: Vec<Arc<str>>,
}

/// Tracks the progress of each shard between checkpoints.
pub(crate) struct Tracker {
    /// The parts of the checkpoint that are not about single shards.
    base: Checkpoint,
    /// The watermark of the last checkpoint.
    stored_watermark_ms: Option<u64>,
    shards: BTreeMap<Arc<str>, Shard>,
    /// The shard of each unsettled record, by its tag.
    unsettled: HashMap<u64, Arc<str>>,
    last_tag: u64,
    /// Records that the last run has settled, and that are read again.
    skipped: BTreeSet<u64>,
    /// Records that their shard's position has passed since the last checkpoint.
    passed: Vec<Id>,
    /// Records that no stored checkpoint covers.
    ahead: usize,
    /// Whether a shard was completed since the last checkpoint.
    has_completed: bool,
}

impl Tracker {
    pub(crate) fn new(mut stored: Checkpoint, listed: Vec<Listed>) -> Tracker {
        let (progress, in_doubt) = (std::mem::take(&mut stored.shards), stored.in_doubt);
        let mut tracker = Tracker {
            skipped: std::mem::take(&mut stored.settled).into_iter().collect(),
            stored_watermark_ms: stored.watermark_ms,
            base: stored,
            shards: BTreeMap::new(),
            unsettled: HashMap::new(),
            last_tag: 0,
            passed: Vec::new(),
            ahead: 0,
            has_completed: false,
        };
        tracker.update(listed);
        for (id, shard) in &mut tracker.shards {
            match progress.get(&**id) {
                Some(Progress::At(position)) => shard.position = Some(position.clone()),
                Some(Progress::Finished) => shard.phase = Phase::Finished,
                None => {}
            }
        }
        for id in tracker.eligible() {
            tracker.shards.entry(id).and_modify(|shard| {
                // An aggregate has many records at one offset, so `unread` is no upper bound.
                shard.in_doubt = if shard.unread() == Some(0) { 0 } else { in_doubt };
                shard.doubt_end = shard.offsets.as_ref().map(|offsets| offsets.end);
            });
        }
        tracker
    }

    pub(super) fn generation(&self) -> u64 {
        self.base.generation
    }

    /// Adds new shards, and forgets those that have expired. Returns those of them that were not read.
    pub(super) fn update(&mut self, listed: Vec<Listed>) -> Vec<Arc<str>> {
        let ids: BTreeSet<_> = listed.iter().map(|shard| Arc::clone(&shard.id)).collect();
        let waiting = self.shards.iter().filter(|(_, shard)| shard.phase == Phase::Waiting);
        let unread = waiting.map(|(id, _)| id).filter(|id| !ids.contains(*id)).cloned().collect();
        let is_in_use = |shard: &Shard| !matches!(shard.phase, Phase::Waiting | Phase::Finished);
        self.shards.retain(|id, shard| ids.contains(id) || is_in_use(shard));
        for Listed { id, parents, offsets, end } in listed {
            let shard = self.shards.entry(id).or_default();
            // So that the checkpoint names it, in case it is deleted before its first read.
            if offsets.is_some() && self.base.since_ms.is_none() {
                shard.position.get_or_insert_with(|| Position::before_offset(0));
            }
            (shard.parents, shard.offsets) = (parents, offsets);
            if shard.end.is_none() && end.is_some() {
                shard.end = end;
                self.has_completed |= shard.is_complete();
            }
        }
        unread
    }

    /// Whether a closed shard is open again, or ends elsewhere.
    pub(super) fn is_restored(&self, listed: &[Listed]) -> bool {
        listed.iter().any(|now| {
            self.shards
                .get(&now.id)
                .is_some_and(|known| known.end.is_some() && known.end != now.end)
        })
    }

    /// See [`Checkpoint::watermark_ms`].
    pub(super) fn watermark_ms(&self) -> Option<u64> {
        self.base.watermark_ms
    }

    /// Moves the watermark up to the shard that is furthest behind. One that was never read holds it.
    pub(super) fn advance_watermark(&mut self) {
        if self.base.watermark_ms.is_none() || self.lacks_children() {
            return;
        }
        // The records of a child are newer than those of its parents.
        let is_over = |id: &Arc<str>| self.shards.get(id).is_none_or(Shard::is_complete);
        let oldest = self.unfinished().filter(|shard| shard.parents.iter().all(is_over));
        let settled_ms =
            |shard: &Shard| shard.pending.front().map_or(shard.read_ms, |first| first.read_ms);
        self.base.watermark_ms = self.base.watermark_ms.max(oldest.map(settled_ms).min());
    }

    fn eligible(&self) -> Vec<Arc<str>> {
        let is_over =
            |id: &Arc<str>| self.shards.get(id).is_none_or(|one| one.phase == Phase::Finished);
        let waiting = self.shards.iter().filter(|(_, shard)| shard.phase == Phase::Waiting);
        let ready = waiting.filter(|(_, shard)| shard.parents.iter().all(is_over));
        ready.map(|(id, _)| Arc::clone(id)).collect()
    }

    /// The shards that can be read from now on.
    pub(super) fn start_shards(&mut self) -> Vec<(Arc<str>, Cursor)> {
        let eligible = self.eligible().into_iter();
        eligible.filter_map(|id| self.start(&id).map(|from| (id, from))).collect()
    }

    /// Lets a shard be read from its position, and forgets the records that were given back.
    pub(super) fn start(&mut self, id: &str) -> Option<Cursor> {
        let shard = self.shards.get_mut(id)?;
        shard.phase = Phase::Reading;
        shard.read_ms = shard.pending.front().map_or(shard.read_ms, |first| first.read_ms);
        shard.in_doubt += shard.pending.len();
        self.ahead -= shard.pending.len();
        // Records that were not read again yet keep their counts. Those of expired ones add up.
        if shard.failures.len() > AHEAD_MAX {
            shard.failures.clear();
        }
        for Pending { id, is_settled, failures, .. } in shard.pending.drain(..) {
            if is_settled {
                self.skipped.insert(id as u64);
            } else if failures > 0 {
                shard.failures.insert(id, failures);
            }
        }
        let first = self.base.since_ms.map_or(Cursor::Oldest, Cursor::Since);
        Some(shard.position.clone().map_or(first, Cursor::After))
    }

    /// How many records of a shard the pump holds.
    pub(super) fn held(&self, id: &str) -> usize {
        self.shards.get(id).map_or(0, |shard| shard.held)
    }

    /// Whether no record is handed over until a checkpoint is stored.
    pub(super) fn is_full(&self) -> bool {
        self.ahead >= AHEAD_MAX
    }

    /// Whether a shard has ended whose children are not known yet.
    pub(super) fn lacks_children(&self) -> bool {
        let parents: BTreeSet<_> = self.shards.values().flat_map(|shard| &shard.parents).collect();
        let has_ended = |shard: &Shard| matches!(shard.phase, Phase::Ended | Phase::Finished);
        self.shards.iter().any(|(id, shard)| has_ended(shard) && !parents.contains(id))
    }

    /// Whether a shard will start without any further record being forwarded.
    pub(super) fn awaits_children(&self) -> bool {
        let has_ended = |id: &Arc<str>| {
            self.shards.get(id).is_none_or(|it| matches!(it.phase, Phase::Ended | Phase::Finished))
        };
        let mut waiting = self.shards.values().filter(|shard| shard.phase == Phase::Waiting);
        waiting.any(|shard| shard.parents.iter().all(has_ended)) || self.lacks_children()
    }

    /// Takes up to `room` messages for the pump from a read of the shard `id`.
    pub(super) fn hand_over(
        &mut self,
        id: &Arc<str>,
        fetched: &mut Fetched,
        room: usize,
        now_ms: u64,
    ) -> Vec<Message> {
        let Some(shard) = self.shards.get_mut(id) else { return Vec::new() };
        let (mut messages, read_ms) = (Vec::new(), shard.read_ms.max(fetched.read_ms.start));
        while messages.len() < room
            && self.ahead < AHEAD_MAX
            && let Some((position, mut message)) = fetched.records.pop_front()
        {
            (self.last_tag, self.ahead) = (self.last_tag + 1, self.ahead + 1);
            let (tag, record) = (self.last_tag, message.receipt.id.unwrap_or_default());
            let is_settled = self.skipped.remove(&(record as u64));
            let arrived_ms = now_ms.saturating_sub(message.waited_ms);
            let ends_doubt = shard.doubt_end.is_some_and(|end| position.next_offset() >= end);
            let failures = shard.failures.remove(&record).unwrap_or(0);
            if failures > 0 {
                message.reception = Some(Box::new(Reception::new(failures + 1, now_ms)));
            }
            shard.pending.push_back(Pending {
                tag,
                id: record,
                position,
                arrived_ms,
                read_ms,
                is_settled,
                failures,
            });
            (message.receipt.tag, message.redelivered) = (tag, shard.in_doubt > 0);
            shard.in_doubt = if ends_doubt { 0 } else { shard.in_doubt.saturating_sub(1) };
            if !is_settled {
                self.unsettled.insert(tag, Arc::clone(id));
                shard.held += 1;
                messages.push(message);
            }
        }
        pass_settled(shard, &mut self.passed);
        shard.behind_ms = fetched.behind_ms.filter(|ms| *ms > 0 || fetched.records.is_empty());
        if fetched.records.is_empty() {
            shard.read_ms = read_ms.max(fetched.read_ms.end);
        }
        if fetched.records.is_empty() && fetched.is_end {
            shard.phase = Phase::Ended;
        }
        if shard.phase == Phase::Ended || shard.behind_ms == Some(0) {
            shard.in_doubt = 0;
        }
        self.has_completed |= shard.is_complete();
        messages
    }

    pub(super) fn settle(&mut self, receipts: &[Receipt]) {
        for Receipt { tag, .. } in receipts {
            let shard = self.unsettled.remove(tag).and_then(|id| self.shards.get_mut(&id));
            let Some(shard) = shard else { continue };
            shard.held -= 1;
            if let Ok(at) = shard.pending.binary_search_by_key(tag, |record| record.tag) {
                shard.pending[at].is_settled = true;
            }
            pass_settled(shard, &mut self.passed);
            self.has_completed |= shard.is_complete();
        }
    }

    /// The pump no longer holds a record, which is not settled. Returns its shard, which may be
    /// started again once the pump holds none of its records.
    pub(super) fn give_back(&mut self, tag: u64, has_failed: bool) -> Option<Arc<str>> {
        let id = self.unsettled.remove(&tag)?;
        let shard = self.shards.get_mut(&id)?;
        (shard.phase, shard.behind_ms, shard.held) = (Phase::Returned, None, shard.held - 1);
        if let Ok(at) = shard.pending.binary_search_by_key(&tag, |record| record.tag) {
            shard.pending[at].failures += u32::from(has_failed);
        }
        Some(id)
    }

    /// Whether a new checkpoint would differ from the last.
    pub(super) fn has_advanced(&self) -> bool {
        let due_ms = self.stored_watermark_ms.map(|ms| ms.saturating_add(WATERMARK_STEP_MS));
        !self.passed.is_empty() || self.has_completed || self.base.watermark_ms > due_ms
    }

    /// Whether children wait for a checkpoint, or all reading soon will.
    pub(super) fn needs_checkpoint(&self) -> bool {
        self.has_completed || self.passed.len() >= AHEAD_MAX / 2
    }

    /// The checkpoint of a bridge that keeps running.
    pub(super) fn checkpoint(&mut self) -> (Checkpoint, Covered) {
        let complete = self.shards.iter().filter(|(_, shard)| shard.is_complete());
        let finished = complete.map(|(id, _)| Arc::clone(id)).collect();
        (self.has_completed, self.stored_watermark_ms) = (false, self.base.watermark_ms);
        let covered = Covered { ids: std::mem::take(&mut self.passed), finished };
        (Checkpoint { in_doubt: AHEAD_MAX, ..self.positions() }, covered)
    }

    /// The checkpoint of a bridge that stops, or has not started. It says exactly what was forwarded.
    pub(super) fn resting_checkpoint(&self) -> Checkpoint {
        let pending = self.shards.values().flat_map(|shard| &shard.pending);
        let settled = pending.filter(|record| record.is_settled).map(|record| record.id as u64);
        let in_doubt = self.shards.values().map(|shard| shard.pending.len() + shard.in_doubt).max();
        let in_doubt = in_doubt.unwrap_or(0);
        // What was skipped and is no longer in doubt has expired at the source.
        let skipped = self.skipped.iter().copied().filter(|_| in_doubt > 0);
        let settled = settled.chain(skipped).take(LISTED_MAX).collect();
        Checkpoint { in_doubt, settled, ..self.positions() }
    }

    fn positions(&self) -> Checkpoint {
        let progress = |(id, shard): (&Arc<str>, &Shard)| match shard.is_complete() {
            true => Some((id.to_string(), Progress::Finished)),
            false => Some((id.to_string(), Progress::At(shard.position.clone()?))),
        };
        let complete = self.shards.iter().filter(|(_, shard)| shard.is_complete());
        Checkpoint {
            ends: complete
                .filter_map(|(id, one)| Some((id.to_string(), one.end.clone()?)))
                .collect(),
            shards: self.shards.iter().filter_map(progress).collect(),
            ..self.base.clone()
        }
    }

    /// A checkpoint is stored. Returns the ids of the records that will not come again.
    pub(super) fn confirm(&mut self, Covered { ids, finished }: Covered) -> Vec<Id> {
        for id in finished {
            self.shards.entry(id).and_modify(|shard| shard.phase = Phase::Finished);
        }
        self.ahead -= ids.len();
        ids
    }

    fn unfinished(&self) -> impl Iterator<Item = &Shard> {
        self.shards.values().filter(|shard| !shard.is_complete())
    }

    /// The records that the pump has not got, if their number is known.
    pub(crate) fn backlog(&self) -> Option<u64> {
        let of_shard = |shard: &Shard| {
            let is_seeking = self.base.since_ms.is_some()
                && shard.position.is_none()
                && shard.pending.is_empty();
            match shard.unread()? {
                1.. if is_seeking => (shard.behind_ms == Some(0)).then_some(0),
                count => Some(count),
            }
        };
        self.unfinished().map(of_shard).sum()
    }

    /// Whether the last read of each shard reached its newest record.
    pub(super) fn is_caught_up(&self) -> bool {
        !self.lacks_children() && self.unfinished().all(|shard| shard.behind_ms == Some(0))
    }

    /// The age of the oldest record that is not settled, as far as it is known.
    pub(super) fn lag_ms(&self, now_ms: u64) -> Option<u64> {
        let of_shard = |shard: &Shard| {
            let oldest = shard.pending.front().map(|first| now_ms.saturating_sub(first.arrived_ms));
            oldest.max(shard.behind_ms)
        };
        self.unfinished().filter_map(of_shard).max()
    }
}

/// Moves the position of a shard over the settled records that follow it.
fn pass_settled(shard: &mut Shard, passed: &mut Vec<Id>) {
    while let Some(record) = shard.pending.pop_front_if(|record| record.is_settled) {
        shard.position = Some(record.position);
        passed.push(record.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shards `a` and `b` were merged into `c`.
    fn merged() -> Vec<Listed> {
        let shard = |id: &str, parents: &[&str]| Listed {
            id: id.into(),
            parents: parents.iter().map(|parent| Arc::from(*parent)).collect(),
            offsets: None,
            end: None,
        };
        vec![shard("a", &["expired"]), shard("b", &[]), shard("c", &["a", "b"])]
    }

    fn started(tracker: &mut Tracker) -> Vec<String> {
        tracker.start_shards().iter().map(|(id, _)| id.to_string()).collect()
    }

    fn read(tracker: &mut Tracker, id: &str, offsets: Range<u64>, is_end: bool) -> Vec<Message> {
        let record = |offset: u64| {
            let receipt = Receipt { tag: 0, id: Some(offset.into()) };
            (Position::at_offset(offset), Message { receipt, ..Message::default() })
        };
        let records = offsets.clone().map(record).collect();
        let mut fetched =
            Fetched { records, behind_ms: Some(1), read_ms: offsets, is_end, ..Fetched::default() };
        tracker.hand_over(&id.into(), &mut fetched, usize::MAX, 0)
    }

    fn store(tracker: &mut Tracker) -> (Checkpoint, Vec<Id>) {
        let (checkpoint, covered) = tracker.checkpoint();
        (checkpoint, tracker.confirm(covered))
    }

    #[test]
    fn a_child_waits_until_both_parents_are_settled_and_stored() {
        let mut tracker = Tracker::new(Checkpoint::default(), merged());
        assert_eq!(started(&mut tracker), ["a", "b"]);
        read(&mut tracker, "a", 0..0, true);
        let last = read(&mut tracker, "b", 0..1, true).remove(0);
        store(&mut tracker);
        assert!(started(&mut tracker).is_empty());
        tracker.settle(&[last.receipt]);
        assert!(started(&mut tracker).is_empty() && tracker.has_advanced());
        let (stored, _) = store(&mut tracker);
        assert_eq!(started(&mut tracker), ["c"]);
        assert_eq!(started(&mut Tracker::new(stored, merged())), ["c"]);
    }

    #[test]
    fn a_checkpoint_stays_behind_an_unsettled_record() {
        let mut tracker = Tracker::new(Checkpoint::default(), merged());
        started(&mut tracker);
        let messages = read(&mut tracker, "a", 0..4, false);
        assert!(messages.iter().all(|message| !message.redelivered));
        tracker.settle(&[messages[2].receipt, messages[0].receipt]);
        let (running, confirmed) = store(&mut tracker);
        assert_eq!(confirmed, [0]);
        let again = |checkpoint| {
            let mut next = Tracker::new(checkpoint, merged());
            assert_eq!(next.start_shards()[0].1, Cursor::After(Position::at_offset(0)));
            let messages = read(&mut next, "a", 1..5, false);
            Vec::from_iter(messages.iter().map(|one| (one.receipt.id, one.redelivered)))
        };
        assert_eq!(again(running), [1, 2, 3, 4].map(|id| (Some(id), true)));
        let after_stop = [(Some(1), true), (Some(3), true), (Some(4), false)];
        assert_eq!(again(tracker.resting_checkpoint()), after_stop);
    }

    #[test]
    fn unread_shards_and_unsettled_records_hold_the_watermark() {
        let stored = Checkpoint { watermark_ms: Some(5), ..Checkpoint::default() };
        let tracker = &mut Tracker::new(stored, merged());
        let watermark = |tracker: &mut Tracker| {
            tracker.advance_watermark();
            store(tracker).0.watermark_ms.expect("a watermark")
        };
        started(tracker);
        read(tracker, "a", 30..30, false);
        assert_eq!(watermark(tracker), 5);
        let last = read(tracker, "b", 20..21, true).remove(0);
        assert_eq!(watermark(tracker), 20);
        tracker.settle(&[last.receipt]);
        assert_eq!(watermark(tracker), 30);
        read(tracker, "a", 40..40, true);
        assert_eq!(watermark(tracker), 30);
        assert_eq!(tracker.update(Vec::new()), [Arc::from("c")]);
    }

    #[test]
    fn reading_waits_for_the_checkpoint() {
        let mut tracker = Tracker::new(Checkpoint::default(), merged());
        started(&mut tracker);
        let messages = read(&mut tracker, "a", 0..AHEAD_MAX as u64, false);
        tracker.settle(&Vec::from_iter(messages.iter().map(|message| message.receipt)));
        assert!(read(&mut tracker, "b", 0..1, false).is_empty() && tracker.needs_checkpoint());
        store(&mut tracker);
        assert_eq!(read(&mut tracker, "b", 0..1, false).len(), 1);
    }
}
