//! Deliveries that the client has not settled, by the tag that it knows them under.

use std::collections::{BTreeMap, VecDeque};

use isthmus_model::{Delivery, LeaseEpoch, Outcome, QueueId, Sequence, Settlement};

/// Unsettled deliveries in the order of their tags, kept in runs.
///
/// Tags are handed out consecutively from 1, also for deliveries that need no settlement.
#[derive(Debug, Default)]
pub struct Unacked {
    runs: Runs,
    /// The tag handed out last.
    last_tag: u64,
    /// Messages in `runs`.
    len: u64,
}

/// Runs by `tag`; none touches a tag of another.
#[derive(Debug)]
enum Runs {
    /// In order. Mostly they are settled from the front.
    Few(VecDeque<Run>),
    /// Once so many were settled out of order that moving the others takes too long.
    Many(BTreeMap<u64, Run>),
}

/// Runs in a row from which one is not taken out of the middle any more.
const FEW: usize = 1024;

impl Default for Runs {
    fn default() -> Runs {
        Runs::Few(VecDeque::new())
    }
}

impl Runs {
    /// Adds a run behind all others.
    fn push(&mut self, run: Run) {
        match self {
            Runs::Few(runs) => runs.push_back(run),
            Runs::Many(runs) => {
                runs.insert(run.tag, run);
            }
        }
    }

    fn first(&self) -> Option<Run> {
        match self {
            Runs::Few(runs) => runs.front().copied(),
            Runs::Many(runs) => runs.first_key_value().map(|(_, run)| *run),
        }
    }

    /// Puts `rest`, a part of it, in the place of the first run, or nothing.
    fn replace_first(&mut self, rest: Option<Run>) {
        match self {
            Runs::Few(runs) => match (runs.front_mut(), rest) {
                (Some(first), Some(rest)) => *first = rest,
                _ => {
                    runs.pop_front();
                }
            },
            Runs::Many(runs) => {
                runs.pop_first();
                runs.extend(rest.map(|rest| (rest.tag, rest)));
                if runs.is_empty() {
                    *self = Runs::default();
                }
            }
        }
    }

    /// The run that has `tag`.
    fn find(&self, tag: u64) -> Option<Run> {
        let run = match self {
            Runs::Few(runs) => {
                runs.partition_point(|r| r.tag <= tag).checked_sub(1).map(|i| runs[i])
            }
            Runs::Many(runs) => runs.range(..=tag).next_back().map(|(_, run)| *run),
        };
        run.filter(|run| tag - run.tag < u64::from(run.len))
    }

    /// Puts `head` and `tail`, what is left of it, in the place of the run that begins at `tag`.
    fn replace(&mut self, tag: u64, head: Option<Run>, tail: Option<Run>) {
        if let Runs::Few(runs) = self
            && runs.len() > FEW
            && runs.front().is_some_and(|first| first.tag != tag)
            && (head.is_some() == tail.is_some())
        {
            *self = Runs::Many(runs.drain(..).map(|run| (run.tag, run)).collect());
        }
        match self {
            Runs::Few(runs) => {
                let at = runs.partition_point(|r| r.tag < tag);
                match (head, tail) {
                    (None, None) => {
                        runs.remove(at);
                    }
                    (Some(head), Some(tail)) => {
                        runs[at] = head;
                        runs.insert(at + 1, tail);
                    }
                    (Some(left), None) | (None, Some(left)) => runs[at] = left,
                }
            }
            Runs::Many(runs) => {
                runs.remove(&tag);
                runs.extend(head.into_iter().chain(tail).map(|run| (run.tag, run)));
                if runs.is_empty() {
                    *self = Runs::default();
                }
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Run> {
        let (few, many) = match self {
            Runs::Few(runs) => (Some(runs.iter()), None),
            Runs::Many(runs) => (None, Some(runs.values())),
        };
        few.into_iter().flatten().chain(many.into_iter().flatten())
    }
}

#[derive(Clone, Copy, Debug)]
struct Run {
    tag: u64,
    len: u32,
    queue: QueueId,
    first: Sequence,
    epoch: LeaseEpoch,
}

impl Run {
    fn settle(&self, outcome: Outcome) -> Settlement {
        Settlement {
            queue: self.queue,
            first: self.first,
            len: self.len,
            epoch: self.epoch,
            outcome,
        }
    }

    /// The part of the run from `offset` on.
    fn tail(&self, offset: u32) -> Run {
        Run {
            tag: self.tag + u64::from(offset),
            len: self.len - offset,
            first: self.first + u64::from(offset),
            ..*self
        }
    }
}

/// A tag that stands for no unsettled delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnackedTag(pub u64);

impl Unacked {
    /// Nothing delivered yet.
    pub fn new() -> Unacked {
        Unacked::default()
    }

    /// Hands out tags for a run of deliveries and remembers them; returns the first tag.
    pub fn delivered(&mut self, delivery: &Delivery) -> u64 {
        let tag = self.skip(delivery.len);
        self.len += u64::from(delivery.len);
        self.runs.push(Run {
            tag,
            len: delivery.len,
            queue: delivery.queue,
            first: delivery.first,
            epoch: delivery.epoch,
        });
        tag
    }

    /// Hands out tags for `len` deliveries that need no settlement; returns the first.
    pub fn skip(&mut self, len: u32) -> u64 {
        let tag = self.last_tag + 1;
        self.last_tag += u64::from(len);
        tag
    }

    /// Unsettled deliveries.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether nothing is unsettled.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The tag that was handed out last; 0 before the first.
    pub fn last_tag(&self) -> u64 {
        self.last_tag
    }

    /// Whether an unsettled delivery has this tag.
    pub fn contains(&self, tag: u64) -> bool {
        self.runs.find(tag).is_some()
    }

    /// Settles the delivery under `tag`.
    ///
    /// # Errors
    /// If no unsettled delivery has that tag.
    pub fn settle_one(&mut self, tag: u64, outcome: Outcome) -> Result<Settlement, UnackedTag> {
        // Most clients acknowledge each message, in order: no run is looked for or moved then.
        if let Runs::Few(runs) = &mut self.runs
            && let Some(first) = runs.front_mut()
            && first.tag == tag
        {
            let settlement = Run { len: 1, ..*first }.settle(outcome);
            self.len -= 1;
            if first.len > 1 {
                *first = first.tail(1);
            } else {
                runs.pop_front();
            }
            return Ok(settlement);
        }
        let run = self.runs.find(tag).ok_or(UnackedTag(tag))?;
        let offset = (tag - run.tag) as u32;
        let one = Run { len: 1, ..run.tail(offset) };
        self.len -= 1;
        let head = (offset > 0).then_some(Run { len: offset, ..run });
        let tail = (offset + 1 < run.len).then(|| run.tail(offset + 1));
        self.runs.replace(run.tag, head, tail);
        Ok(one.settle(outcome))
    }

    /// Settles every delivery up to and including `tag`; 0 stands for all.
    ///
    /// # Errors
    /// If `tag` was never handed out, or nothing up to it is unsettled (a tag settled twice).
    pub fn settle_up_to(
        &mut self,
        tag: u64,
        outcome: Outcome,
    ) -> Result<Vec<Settlement>, UnackedTag> {
        let named = tag;
        let tag = if named == 0 { self.last_tag } else { named };
        if tag > self.last_tag {
            return Err(UnackedTag(named));
        }
        let mut settlements: Vec<Settlement> = Vec::new();
        while let Some(run) = self.runs.first().filter(|r| r.tag <= tag) {
            let covered = (tag - run.tag + 1).min(u64::from(run.len)) as u32;
            push_merged(&mut settlements, Run { len: covered, ..run }.settle(outcome));
            self.len -= u64::from(covered);
            self.runs.replace_first((covered < run.len).then(|| run.tail(covered)));
        }
        if settlements.is_empty() && named != 0 {
            return Err(UnackedTag(named));
        }
        Ok(settlements)
    }

    /// Settles the deliveries whose tags are not kept, oldest first.
    pub fn settle_except(
        &mut self,
        is_kept: impl Fn(u64) -> bool,
        outcome: Outcome,
    ) -> Vec<Settlement> {
        let tags = self.runs.iter().flat_map(|run| run.tag..run.tag + u64::from(run.len));
        let mut settlements = Vec::new();
        for tag in Vec::from_iter(tags.filter(|tag| !is_kept(*tag))) {
            if let Ok(settlement) = self.settle_one(tag, outcome) {
                push_merged(&mut settlements, settlement);
            }
        }
        settlements
    }

    /// Settles everything and forgets it. The latest comes first, so that messages return to their
    /// queue in their order: each goes in front of those that are back already.
    pub fn settle_all(&mut self, outcome: Outcome) -> Vec<Settlement> {
        self.len = 0;
        let runs = std::mem::take(&mut self.runs);
        let mut settlements: Vec<Settlement> = runs.iter().map(|r| r.settle(outcome)).collect();
        settlements.reverse();
        settlements
    }
}

/// Appends `next`, as part of the last settlement if they are neighbours with the same outcome.
#[inline]
pub fn push_merged(settlements: &mut Vec<Settlement>, next: Settlement) {
    if let Some(last) = settlements.last_mut()
        && last.queue == next.queue
        && last.epoch == next.epoch
        && last.outcome == next.outcome
        && last.first + u64::from(last.len) == next.first
    {
        last.len += next.len;
        return;
    }
    settlements.push(next);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a failed test may panic
mod tests {
    use std::sync::Arc;

    use isthmus_model::{Batch, ConsumerId, EncodingId, Time};

    use super::*;

    fn delivery(first: Sequence, len: u32, epoch: u64) -> Delivery {
        Delivery {
            consumer: ConsumerId(1),
            queue: QueueId(7),
            first,
            len,
            epoch: LeaseEpoch(epoch),
            deadline: Time::NEVER,
            batch: Arc::new(Batch::new(EncodingId::AMQP_0_9_1, bytes::Bytes::new(), Vec::new())),
            record: 0,
            redelivered: false,
            delivery_count: 0,
            waited_ms: 0,
            appended_at: None,
            salt: isthmus_model::IdSalt::NONE,
            annotations: None,
        }
    }

    fn spans(settlements: &[Settlement]) -> Vec<(u64, u32)> {
        settlements.iter().map(|s| (s.first, s.len)).collect()
    }

    #[test]
    fn tags_are_consecutive() {
        let mut unacked = Unacked::new();
        assert_eq!(unacked.delivered(&delivery(100, 3, 1)), 1);
        assert_eq!(unacked.skip(2), 4);
        assert_eq!(unacked.delivered(&delivery(200, 1, 2)), 6);
        assert_eq!(unacked.len(), 4);
        assert_eq!(unacked.settle_one(4, Outcome::Accept), Err(UnackedTag(4)));
        assert_eq!(unacked.settle_one(7, Outcome::Accept), Err(UnackedTag(7)));
        assert_eq!(spans(&[unacked.settle_one(6, Outcome::Accept).unwrap()]), [(200, 1)]);
    }

    #[test]
    fn settling_one_delivery_splits_its_run() {
        let mut unacked = Unacked::new();
        unacked.delivered(&delivery(10, 5, 1));
        assert_eq!(unacked.settle_one(3, Outcome::Accept).unwrap().first, 12);
        assert_eq!(unacked.settle_one(3, Outcome::Accept), Err(UnackedTag(3)));
        assert_eq!(
            spans(&unacked.settle_up_to(4, Outcome::Accept).unwrap()),
            [(10, 2), (13, 1)],
            "neighbours only where nothing is missing between them"
        );
        assert_eq!(unacked.settle_up_to(4, Outcome::Accept), Err(UnackedTag(4)));
        assert_eq!(spans(&unacked.settle_up_to(0, Outcome::Accept).unwrap()), [(14, 1)]);
        assert_eq!(unacked.settle_up_to(0, Outcome::Accept), Ok(vec![]), "zero means all of none");
        assert_eq!(unacked.settle_up_to(9, Outcome::Accept), Err(UnackedTag(9)));
        assert!(unacked.is_empty());
    }

    #[test]
    fn adjacent_runs_are_settled_together() {
        let mut unacked = Unacked::new();
        unacked.delivered(&delivery(1, 2, 5));
        unacked.delivered(&delivery(3, 2, 5));
        unacked.delivered(&delivery(5, 2, 6));
        assert_eq!(
            spans(&unacked.settle_up_to(0, Outcome::Accept).unwrap()),
            [(1, 4), (5, 2)],
            "another epoch is another run"
        );
    }

    #[test]
    fn many_deliveries_are_settled_in_any_order() {
        const COUNT: u64 = 3000;
        let mut unacked = Unacked::new();
        for n in 0..COUNT {
            // Other epochs make runs of their own.
            unacked.delivered(&delivery(2 * n + 1, 2, n));
        }
        // A step that has no divisor in common with the tags comes to each of them once.
        for step in 0..COUNT {
            let tag = (step * 1231) % (2 * COUNT) + 1;
            assert!(unacked.contains(tag));
            assert_eq!(unacked.settle_one(tag, Outcome::Accept).unwrap().first, tag);
            assert_eq!(unacked.settle_one(tag, Outcome::Accept), Err(UnackedTag(tag)));
        }
        assert!(matches!(unacked.runs, Runs::Many(_)));
        assert_eq!(unacked.len(), COUNT);
        let settled = unacked.settle_up_to(COUNT, Outcome::Accept).unwrap();
        let count: u64 = settled.iter().map(|s| u64::from(s.len)).sum();
        assert_eq!(unacked.len(), COUNT - count);
        assert!(settled.is_sorted_by_key(|s| s.first));
        let rest = unacked.settle_all(Outcome::Requeue);
        assert!(rest.iter().rev().is_sorted_by_key(|s| s.first));
        assert_eq!(rest.iter().map(|s| u64::from(s.len)).sum::<u64>(), COUNT - count);
        assert!(matches!(unacked.runs, Runs::Few(_)) && unacked.is_empty());
        assert_eq!(unacked.delivered(&delivery(1, 1, 1)), 2 * COUNT + 1);
    }

    #[test]
    fn settling_everything_starts_with_the_latest() {
        let mut unacked = Unacked::new();
        unacked.delivered(&delivery(1, 2, 1));
        unacked.delivered(&delivery(9, 1, 1));
        assert_eq!(spans(&unacked.settle_all(Outcome::Requeue)), [(9, 1), (1, 2)]);
        assert!(unacked.is_empty());
    }
}
