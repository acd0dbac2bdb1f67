//! Tells a bad message from an unhealthy destination, when the error does not say which it is.
//!
//! A destination may accept connections and still fail every message, so only an accepted message
//! proves its health. Once a message has failed a few times, messages are sent one at a time:
//!
//! 1. The oldest *suspect* is sent. If it fails, later messages follow at once as *probes*. All
//!    pauses come before the suspect, so the end of an outage hardly ever lets a probe overtake it.
//! 2. When a probe is accepted, the suspects before it are retried several times.
//! 3. If all retries fail and another probe is accepted, they are dead-lettered. If there is no
//!    message left to probe with, a few seconds of failures are enough.
//!
//! An accepted suspect, or an error that can only be an outage, clears every suspicion. Server
//! errors, throttling and timeouts never make a suspect: see [`super::retries`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::end::{Cause, Failure};

/// Failures of a message, alone or in batches, that start isolation.
const FAILURES_MIN: u32 = 3;

/// Retries in step 2. Each accepted suspect doubles them for a while, so that a destination which
/// fails at random dead-letters nothing.
const RETRIES_MIN: u32 = 8;
const RETRIES_MAX: u32 = 256;
const UNRELIABLE_FOR: Duration = Duration::from_secs(60);

/// Probes between two pauses double up to this number, to get past a run of bad messages.
const PROBES_MAX: u32 = 32;

/// How long a suspect must have failed if no second probe can be sent.
const UNCONFIRMED_FOR: Duration = Duration::from_secs(5);

/// What is known of a message that has failed.
struct Record {
    failure: Failure,
    failures: u32,
    /// When its first failure became known.
    since: Instant,
    /// Whether the destination refused it in a reply, as opposed to failing a whole batch.
    was_refused: bool,
    /// Whether it has failed by itself.
    is_suspect: bool,
    /// Its failures since the destination proved healthy; `None` until then.
    retries: Option<u32>,
}

/// What became of a batch. Messages are named by their tags.
pub(super) struct Attempt {
    pub(super) began: Instant,
    pub(super) len: usize,
    pub(super) accepted: Vec<u64>,
    /// With whether the destination refused the message in a reply.
    pub(super) failed: Vec<(u64, Failure, bool)>,
}

/// What the pump does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Send(u64),
    /// These messages, each with its last error.
    DeadLetter(BTreeMap<u64, Arc<str>>),
    Pause(Failure),
}

/// The state of a search for the message that a destination rejects.
#[derive(Default)]
pub(super) struct Isolation {
    records: BTreeMap<u64, Record>,
    newest_accepted: u64,
    /// Whether the last attempt succeeded.
    is_healthy: bool,
    /// Probes left before the next pause; `None` until the oldest suspect has been sent.
    probes_left: Option<u32>,
    /// Pauses since the last success.
    pauses: u32,
    lacks_probe: bool,
    /// The raised number of retries, and until when it applies.
    raised: Option<(u32, Instant)>,
}

impl Isolation {
    /// Whether [`Isolation::next`] decides what is sent.
    pub(super) fn is_active(&self) -> bool {
        self.records.values().any(|record| record.failures >= FAILURES_MIN)
    }

    /// Whether it has paused for lack of a message that has not failed yet.
    pub(super) fn lacks_probe(&self) -> bool {
        self.lacks_probe && self.is_active()
    }

    /// The message will not be sent again.
    pub(super) fn forget(&mut self, tag: u64) {
        self.records.remove(&tag);
    }

    /// The failures so far were the destination's.
    pub(super) fn clear(&mut self) {
        *self = Isolation { raised: self.raised, ..Isolation::default() };
    }

    fn retries(&self, now: Instant) -> u32 {
        self.raised.filter(|(_, until)| now < *until).map_or(RETRIES_MIN, |(retries, _)| retries)
    }

    fn is_suspect(&self, tag: u64) -> bool {
        self.records.get(&tag).is_some_and(|record| record.is_suspect)
    }

    pub(super) fn record(&mut self, attempt: Attempt, now: Instant) {
        let Attempt { began, len, accepted, failed } = attempt;
        if accepted.iter().any(|tag| self.is_suspect(*tag)) {
            self.raised = Some(((2 * self.retries(now)).min(RETRIES_MAX), now + UNRELIABLE_FOR));
            self.clear();
        }
        self.is_healthy = failed.is_empty() && !accepted.is_empty();
        for (tag, failure, was_refused) in failed {
            // What was accepted beside a refused message shows the destination's health.
            let since = if was_refused { began } else { now };
            let earlier = self.records.remove(&tag).filter(|old| old.was_refused == was_refused);
            let mut record = match earlier {
                Some(old) => Record { failure, ..old },
                None => Record {
                    failure,
                    failures: 0,
                    since,
                    was_refused,
                    is_suspect: false,
                    retries: None,
                },
            };
            record.failures += 1;
            if len == 1 || was_refused {
                let is_likely = record.failure.cause == Cause::Message;
                record.retries = record.retries.map(|count| count + 1).or(is_likely.then_some(0));
                record.is_suspect = true;
            }
            self.records.insert(tag, record);
        }
        let Some(newest) = accepted.iter().max() else { return };
        self.newest_accepted = self.newest_accepted.max(*newest);
        (self.probes_left, self.pauses) = (None, 0);
        accepted.iter().for_each(|tag| self.forget(*tag));
        for (_, record) in self.records.range_mut(..self.newest_accepted) {
            record.retries = record.retries.or((record.since <= began).then_some(0));
        }
    }

    /// Chooses among the `eligible` messages, while no batch is in flight.
    pub(super) fn next(
        &mut self,
        eligible: impl Iterator<Item = u64>,
        now: Instant,
    ) -> Option<Step> {
        let (mut suspects, others): (Vec<u64>, Vec<u64>) =
            eligible.partition(|tag| self.is_suspect(*tag));
        suspects.sort_unstable();
        let (probe, needed) = (others.into_iter().min(), self.retries(now));
        self.lacks_probe = false;
        let Some(&oldest) = suspects.first() else { return probe.map(Step::Send) };
        let records = suspects.iter().map(|tag| (*tag, &self.records[tag]));
        let is_final = probe.is_none()
            && records
                .clone()
                .all(|(_, each)| each.retries.is_some() && now >= each.since + UNCONFIRMED_FOR);
        let bad: BTreeMap<_, _> = (records.clone())
            .filter(|(_, each)| each.retries >= Some(needed))
            .filter(|(_, each)| self.is_healthy || is_final || each.failure.cause == Cause::Message)
            .map(|(tag, each)| (tag, Arc::clone(&each.failure.text)))
            .collect();
        // After a pause, the oldest suspect gets another try first.
        if !bad.is_empty() && (self.is_healthy || self.probes_left.is_some()) {
            self.records.retain(|tag, _| !bad.contains_key(tag));
            return Some(Step::DeadLetter(bad));
        }
        let retried =
            records.clone().find(|(_, each)| each.retries.is_some_and(|count| count < needed));
        Some(match (self.probes_left, retried, probe) {
            (None, ..) => {
                self.probes_left = Some(2u32.saturating_pow(self.pauses).min(PROBES_MAX));
                Step::Send(oldest)
            }
            (_, Some((tag, _)), _) => Step::Send(tag),
            (Some(left @ 1..), _, Some(probe)) => {
                self.probes_left = Some(left - 1);
                Step::Send(probe)
            }
            // An outage makes suspects of all messages, and the oldest may be bad as well.
            (Some(1..), _, None) if suspects.len() > 1 => {
                self.probes_left = Some(0);
                // Every second turn goes to the next in order, which then overtakes nothing else.
                let turn = if self.pauses.is_multiple_of(2) { 0 } else { self.pauses / 2 + 1 };
                Step::Send(suspects[1 + turn as usize % (suspects.len() - 1)])
            }
            _ => {
                (self.probes_left, self.lacks_probe) = (None, probe.is_none());
                self.pauses += 1;
                Step::Pause(self.records[&oldest].failure.clone())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Sends `count` messages. `accepts` gets the tag and the number of pauses so far. Returns what
    /// arrived, and what was dead-lettered.
    fn run(count: u64, mut accepts: impl FnMut(u64, u32) -> bool) -> (Vec<u64>, Vec<u64>) {
        let (mut isolation, mut now, mut pauses) = (Isolation::default(), Instant::now(), 0);
        let mut waiting: BTreeSet<u64> = (0..count).collect();
        let (mut arrived, mut dead) = (Vec::new(), Vec::new());
        while let Some(&first) = waiting.first().filter(|_| pauses < 5_000) {
            now += Duration::from_millis(1);
            let step = isolation.is_active().then(|| isolation.next(waiting.iter().copied(), now));
            match step.flatten().unwrap_or(Step::Send(first)) {
                Step::Send(tag) => {
                    let mut attempt =
                        Attempt { began: now, len: 1, accepted: vec![], failed: vec![] };
                    if accepts(tag, pauses) {
                        attempt.accepted.push(tag);
                        arrived.extend(waiting.take(&tag));
                    } else {
                        attempt.failed.push((tag, Failure::temporary("lost"), false));
                    }
                    isolation.record(attempt, now);
                }
                Step::DeadLetter(bad) => {
                    dead.extend(bad.keys().filter_map(|tag| waiting.take(tag)))
                }
                Step::Pause(_) => (pauses, now) = (pauses + 1, now + Duration::from_secs(1)),
            }
        }
        (arrived, dead)
    }

    proptest! {
        #[test]
        fn exactly_the_bad_are_dead_lettered_and_the_rest_keep_their_order(
            bad in prop::collection::btree_set(0..40u64, 0..35),
        ) {
            let (arrived, dead) = run(41, |tag, _| !bad.contains(&tag));
            prop_assert!(arrived.into_iter().eq((0..41).filter(|tag| !bad.contains(tag))));
            prop_assert_eq!(BTreeSet::from_iter(dead), bad);
        }

        #[test]
        fn an_outage_dead_letters_and_reorders_nothing(from in 0..20u64, pauses in 1..50u32) {
            let result = run(20, |tag, paused| tag < from || paused >= pauses);
            prop_assert_eq!(result, ((0..20).collect::<Vec<_>>(), vec![]));
        }

        #[test]
        fn a_bad_message_is_found_after_an_outage(bad in 0..5u64, pauses in 1..20u32) {
            let (arrived, dead) = run(20, |tag, paused| tag != bad && paused >= pauses);
            prop_assert_eq!((arrived.len(), dead), (19, vec![bad]));
        }
    }

    #[test]
    fn random_failures_dead_letter_nothing() {
        for seed in 0..20 {
            let mut rng = StdRng::seed_from_u64(seed);
            assert_eq!(run(300, |_, _| rng.random_bool(0.4)).0.len(), 300);
        }
    }
}
