//! Finds the bad records in a batch that a destination accepts or refuses as a whole.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::error_records::{ErrorRecord, Reason};
use crate::plan::{Id, Origin, now_ms};
use crate::processors::Item;
use crate::retries::{Problem, Retries};

/// If this many records fail alone and none is accepted, the rest of the batch is sampled.
const SAMPLING_AFTER: usize = 8;

/// After this many, the destination is at fault.
pub(crate) const SAMPLES_MAX: usize = 64;

/// What an error says about its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// An outage, throttling or wrong settings.
    Destination,
    /// The content or the size of the records.
    Records,
    /// Either. A record is bad if it fails alone while others are accepted.
    Unknown,
    /// Probably the destination. It counts as an outage until the retries end, and then as unknown.
    Crash,
}

/// The state of the search. Records are known by their index.
pub(crate) struct Isolation {
    /// The start and the end of each range that is still to be sent.
    pending: BTreeMap<usize, usize>,
    /// The records that have failed alone before any was accepted.
    doubtful: Vec<(usize, Problem)>,
    samples_max: usize,
    /// Chooses the next sample.
    seed: Id,
    pub(crate) has_accepted: bool,
    pub(crate) rejected: Vec<(usize, Problem)>,
}

impl Isolation {
    pub(crate) fn new(count: usize, has_accepted: bool) -> Isolation {
        let pending = BTreeMap::from_iter((count > 0).then_some((0, count)));
        Isolation {
            pending,
            doubtful: Vec::new(),
            samples_max: SAMPLES_MAX,
            seed: Id(now_ms().into()),
            has_accepted,
            rejected: Vec::new(),
        }
    }

    /// Makes the samples depend on a record's origin instead of the time. That differs in each redrive,
    /// but a repeat keeps its request ids.
    pub(crate) fn seeded(self, origin: Option<Origin>) -> Isolation {
        Isolation { seed: Id(0).derive("samples", origin), ..self }
    }

    pub(crate) fn next_range(&mut self) -> Option<Range<usize>> {
        match self.doubtful.len() {
            0..SAMPLING_AFTER => self.pending.pop_first().map(|(start, end)| start..end),
            failed if failed < self.samples_max => {
                let (&start, &end) =
                    self.pending.iter().max_by_key(|(start, end)| *end - *start)?;
                self.seed = self.seed.derive("sample", []);
                let sample = start + (self.seed.0 % (end - start) as u128) as usize;
                self.pending.remove(&start);
                self.requeue([start..sample, sample + 1..end]);
                Some(sample..sample + 1)
            }
            _ => None,
        }
    }

    /// The destination may have recovered just now, so doubtful records get another attempt.
    pub(crate) fn accepted(&mut self) {
        self.has_accepted = true;
        self.requeue_doubtful();
    }

    /// `suspect` is the record that the error names. A wrong one only costs attempts.
    pub(crate) fn refused(
        &mut self,
        range: Range<usize>,
        blame: Blame,
        problem: Problem,
        suspect: Option<usize>,
    ) {
        let Range { start, end } = range;
        match suspect.filter(|index| range.contains(index)) {
            _ if range.len() == 1 && (blame == Blame::Records || self.has_accepted) => {
                self.rejected.push((start, problem));
            }
            _ if range.len() == 1 => self.doubtful.push((start, problem)),
            // The rest is halved too. Otherwise each bad record would send all of it again.
            Some(bad) => {
                let middle = (bad + 1).midpoint(end);
                self.requeue([start..bad, bad..bad + 1, bad + 1..middle, middle..end]);
            }
            None => self.requeue([start..start.midpoint(end), start.midpoint(end)..end]),
        }
    }

    /// After the last range: the destination's problem, if it has accepted nothing.
    pub(crate) fn undecided(&self) -> Option<Problem> {
        self.doubtful.first().map(|(_, problem)| problem.clone())
    }

    /// Joins all that is left, for a retry.
    fn restart(&mut self) {
        self.requeue_doubtful();
        for (start, end) in std::mem::take(&mut self.pending) {
            let adjacent = self.pending.last_key_value().filter(|(_, last)| **last == start);
            let start = adjacent.map_or(start, |(first, _)| *first);
            self.pending.insert(start, end);
        }
    }

    fn requeue_doubtful(&mut self) {
        self.pending.extend(self.doubtful.drain(..).map(|(index, _)| (index, index + 1)));
    }

    fn requeue(&mut self, ranges: impl IntoIterator<Item = Range<usize>>) {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        self.pending.extend(ranges.map(|range| (range.start, range.end)));
    }
}

/// A failed attempt.
pub(crate) type Refusal = (Blame, Problem);

/// Sends parts of one batch.
pub(crate) trait Sender<'a>: Send {
    /// Makes one attempt, and counts the records if it succeeds.
    fn send(&mut self, range: Range<usize>) -> BoxFuture<'_, Result<(), Refusal>>;

    fn retries(&mut self) -> &mut Retries<'a>;

    /// How many records may fail alone before the destination is at fault.
    fn samples_max(&self) -> usize {
        SAMPLES_MAX
    }
}

/// The records of a batch that were not delivered.
pub(crate) struct Undelivered {
    pub(crate) bad: Vec<ErrorRecord>,
    /// Those that were left when the retries ended.
    pub(crate) abandoned: Option<(Vec<Item>, Arc<Reason>)>,
}

impl Undelivered {
    pub(crate) fn into_errors(mut self) -> Vec<ErrorRecord> {
        if let Some((items, reason)) = self.abandoned {
            self.bad.extend(ErrorRecord::all(&items, &reason));
        }
        self.bad
    }
}

/// Sends `items`, the batch of `sender`. It retries outages, and leaves bad records out.
pub(crate) async fn send_all(
    sender: &mut dyn Sender<'_>,
    error_type: &'static str,
    items: &[Item],
) -> Undelivered {
    let mut search = Isolation::new(items.len(), false).seeded(items.first().map(|it| it.origin));
    search.samples_max = sender.samples_max();
    // Set once the retries after a crash have ended.
    let mut crashed: Option<Arc<Reason>> = None;
    let given_up = loop {
        let Some(range) = search.next_range() else {
            let Some(problem) = search.undecided() else { break None };
            search.restart();
            if crashed.is_some() {
                break crashed.clone();
            }
            match sender.retries().failed(error_type, problem).await {
                Ok(()) => continue,
                Err(reason) => break Some(reason),
            }
        };
        let Err((blame, problem)) = sender.send(range.clone()).await else {
            sender.retries().succeeded();
            search.accepted();
            continue;
        };
        if blame == Blame::Destination || blame == Blame::Crash && crashed.is_none() {
            match sender.retries().failed(error_type, problem.clone()).await {
                Err(reason) if blame == Blame::Crash => {
                    // In an outage, each sample can take as long as a timeout.
                    (crashed, search.samples_max) = (Some(reason), SAMPLES_MAX);
                }
                result => {
                    search.requeue([range]);
                    let Err(reason) = result else { continue };
                    break Some(reason);
                }
            }
        }
        search.refused(range, blame, problem, None);
    };
    search.requeue_doubtful();
    let attempts = crashed.map_or(1, |reason| reason.attempts);
    let bad = search.rejected.into_iter().map(|(index, problem)| {
        ErrorRecord::of(&items[index], problem.into_reason(error_type, attempts))
    });
    let left = search.pending.into_iter().flat_map(|(start, end)| &items[start..end]);
    Undelivered {
        bad: bad.collect(),
        abandoned: given_up.map(|reason| (left.cloned().collect(), reason)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: usize = 5_000;

    /// Returns the finished search, the accepted records and the number of attempts.
    fn search(is_bad: impl Fn(usize) -> bool, names_it: bool) -> (Isolation, Vec<usize>, usize) {
        let (mut search, mut accepted, mut attempts) =
            (Isolation::new(COUNT, false).seeded(None), vec![], 0);
        while let Some(range) = search.next_range() {
            attempts += 1;
            if let Some(bad) = range.clone().find(|index| is_bad(*index)) {
                search.refused(
                    range,
                    Blame::Unknown,
                    Problem::new("", ""),
                    names_it.then_some(bad),
                );
            } else {
                accepted.extend(range);
                search.accepted();
            }
        }
        (search, accepted, attempts)
    }

    #[test]
    fn good_records_keep_their_order_and_each_bad_one_costs_few_attempts() {
        for (every, names_it, cost) in
            [(250, true, 5), (25, true, 5), (2, true, 5), (25, false, 13)]
        {
            let (search, accepted, attempts) =
                search(|index| index.is_multiple_of(every), names_it);
            assert_eq!(accepted, Vec::from_iter((0..COUNT).filter(|it| !it.is_multiple_of(every))));
            assert_eq!(search.rejected.len(), COUNT / every);
            assert!(attempts <= cost * COUNT / every, "{attempts} for every {every}");
        }
    }

    #[test]
    fn good_records_are_found_behind_many_bad_ones() {
        let (search, accepted, _) = search(|index| index < 4_500, false);
        assert_eq!((search.rejected.len(), accepted.len()), (4_500, 500));
    }

    #[test]
    fn each_retry_and_each_redrive_has_other_samples() {
        let samples = |search: &mut Isolation| {
            while let Some(range) = search.next_range() {
                search.refused(range, Blame::Unknown, Problem::new("", ""), None);
            }
            let samples = Vec::from_iter(search.doubtful.iter().map(|(index, _)| *index));
            search.restart();
            samples
        };
        let of = |shard| {
            Isolation::new(COUNT, false).seeded(Some(Origin { shard, ..Origin::default() }))
        };
        let mut search = of(1);
        let first = samples(&mut search);
        assert_eq!(first, samples(&mut of(1)), "a repeat keeps its request ids");
        for other in [samples(&mut search), samples(&mut of(2))] {
            assert!(other.iter().filter(|index| first.contains(index)).count() < SAMPLES_MAX / 3);
        }
    }

    #[test]
    fn no_record_is_blamed_if_all_fail() {
        let (mut search, _, attempts) = search(|_| true, false);
        assert!(search.rejected.is_empty() && search.undecided().is_some() && attempts < 100);
        search.restart();
        assert_eq!(search.next_range(), Some(0..COUNT));
    }
}
