//! Tells apart messages of a stream that had the same offset before and after a restore.
//!
//! One leader writes a term, so two copies of a stream that share a term agree up to where the
//! shorter copy leaves it. See `docs/internals/adr/0030-kinesis-and-firehose.md`.

use crate::stream::{Offset, StreamDescription};

/// The term in which a message was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// Increases along a stream.
    pub term: u32,
    /// Part of the term's salt, because a restored broker repeats term numbers.
    pub salt: u32,
}

impl Timeline {
    /// All terms before format 5.
    pub const LEGACY: Timeline = Timeline { term: 0, salt: 0 };
}

/// The timelines of a stream, each with its first offset. The stream was created in the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timelines(pub Vec<(Offset, Timeline)>);

impl Timelines {
    /// For a stream that is created in `timeline`.
    pub fn new(timeline: Timeline) -> Timelines {
        Timelines(vec![(0, timeline)])
    }

    /// Assigns the offsets from `next` on to `timeline`. Forgets timelines that end before `oldest`.
    #[inline]
    pub fn advance(&mut self, timeline: Timeline, oldest: Offset, next: Offset) {
        if self.0.last().is_some_and(|(_, last)| *last != timeline) {
            let kept = self.index_before(oldest).max(1);
            self.0.drain(1..kept);
            self.0.push((next, timeline));
        }
    }

    #[inline]
    fn index_before(&self, offset: Offset) -> usize {
        self.0.partition_point(|(first, _)| *first < offset).saturating_sub(1)
    }

    /// The timeline of the gap before `offset`. It is that of the previous message, so later appends
    /// do not change it.
    #[inline]
    pub fn before(&self, offset: Offset) -> Timeline {
        self.0.get(self.index_before(offset)).map_or(Timeline::LEGACY, |(_, timeline)| *timeline)
    }

    /// The timeline of the message at `offset`.
    #[inline]
    pub fn of(&self, offset: Offset) -> Timeline {
        self.before(offset + 1)
    }
}

/// A stream's contents and timelines at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamHistory {
    /// What it holds.
    pub held: StreamDescription,
    /// The last is the current one, even if it has no messages yet.
    pub timelines: Timelines,
}

impl StreamHistory {
    /// Where a reader continues that has reached `offset` in `timeline`. `None` if there is no
    /// telling which of this stream's messages it has seen.
    pub fn resume(&self, timeline: Timeline, offset: Offset) -> Option<Offset> {
        let StreamHistory { held, timelines } = self;
        let Some(at) = timelines.0.iter().position(|(_, known)| *known == timeline) else {
            let trimmed = timelines.before(0).term + 1..timelines.before(held.first).term;
            return trimmed.contains(&timeline.term).then_some(held.first);
        };
        match timelines.0.get(at + 1) {
            // What the reader saw beyond `end` was lost in a restore.
            Some((end, _)) => Some(offset.min(*end)),
            None => (offset <= held.end.unwrap_or(held.next)).then_some(offset),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QueueId;
    use crate::stream::StreamOptions;

    fn term(term: u32) -> Timeline {
        Timeline { term, salt: 7 }
    }

    /// Created in term 2. Terms 3 to 6 have appended ten messages each.
    fn history(first: Offset) -> StreamHistory {
        let mut timelines = Timelines::new(term(2));
        for (number, next) in [(3, 0), (3, 5), (4, 10), (5, 20), (6, 30)] {
            timelines.advance(term(number), first.min(next), next);
        }
        let held = StreamDescription {
            id: QueueId(1),
            first,
            last_batch: 30,
            next: 40,
            end: None,
            bytes: 0,
            times_ms: None,
            segments: 0,
            options: StreamOptions::default(),
        };
        StreamHistory { held, timelines }
    }

    #[test]
    fn a_gap_belongs_to_the_previous_message() {
        let all = history(0).timelines;
        assert_eq!([0, 9, 10, 40].map(|offset| all.of(offset).term), [3, 3, 4, 6]);
        assert_eq!([0, 9, 10, 11].map(|offset| all.before(offset).term), [2, 3, 3, 4]);
    }

    #[test]
    fn a_lost_position_resumes_at_the_fork_and_a_foreign_one_is_refused() {
        let history = history(0);
        assert_eq!([15, 25, 99].map(|at| history.resume(term(4), at)), [15, 20, 20].map(Some));
        assert_eq!([40, 41].map(|at| history.resume(term(6), at)), [Some(40), None]);
        for foreign in [Timeline::LEGACY, term(1), term(7), Timeline { term: 4, salt: 8 }] {
            assert_eq!(history.resume(foreign, 15), None);
        }
    }

    #[test]
    fn trimmed_timelines_are_forgotten_and_their_positions_stay_valid() {
        let history = history(25);
        assert_eq!(history.timelines.0, [(0, term(2)), (20, term(5)), (30, term(6))]);
        assert_eq!(history.resume(term(3), 4), Some(25));
        assert_eq!(history.resume(Timeline::LEGACY, 4), None);
    }
}
