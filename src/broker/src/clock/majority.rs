//! Finds the time that a majority of the voters' clocks support.

use std::sync::Arc;
use std::time::Duration;

use isthmus_cluster::member::{Member, MemberId};
use isthmus_model::Time;
use tokio::time::{Instant, sleep};

use super::{CLOCK_TOLERANCE, Clocks, PRECISION, Reference, Support, distance, offset_ms};

/// A slower report says too little about its sender's clock.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// For how many intervals a new leader waits for reports.
const WAIT_INTERVALS: u32 = 4;

/// Compares the clocks in the members' health reports.
#[derive(Clone)]
pub(crate) struct ClockComparer {
    pub(crate) member: Member,
    pub(crate) clocks: Arc<Clocks>,
    /// The interval between health reports.
    pub(crate) interval: Duration,
}

impl ClockComparer {
    /// Compares the clocks until consensus ends.
    pub(crate) async fn run(self) {
        let role_state = self.member.role_state();
        while role_state.borrow().ended.is_none() {
            self.compare();
            sleep(self.interval).await;
        }
    }

    /// Waits briefly for missing reports: a node may be elected before it has any.
    pub(crate) async fn wait_for_reports(&self) {
        let deadline = Instant::now() + self.interval * WAIT_INTERVALS;
        while !self.compare() && Instant::now() < deadline {
            sleep(self.interval / 10).await;
        }
    }

    /// Publishes a comparison. Returns false if further reports could improve it.
    fn compare(&self) -> bool {
        let (status, health) = (self.member.status(), self.member.health());
        let (own, now) = (self.clocks.system_time(), Instant::now());
        let clock_of = |id: MemberId| {
            if id == status.id {
                return Some(own);
            }
            let report = health.of(id).filter(|report| report.round_trip <= ROUND_TRIP_MAX)?;
            Some(Time(0) + report.wall_clock + now.duration_since(report.received))
        };
        let voters = || status.peers.iter().filter(|one| one.is_voter).map(|one| one.peer.id);
        let known: Vec<Time> = voters().filter_map(clock_of).collect();
        let is_complete = known.len() == voters().count();
        let mut reference = decide(known, voters().count());
        if let Some(reference) = &mut reference
            && distance(reference.time, own) <= PRECISION
        {
            // Reports lag by their transit time.
            reference.time = own;
        }
        let offsets = status.peers.iter().filter_map(|one| {
            Some((one.peer.id, offset_ms(clock_of(one.peer.id)?, reference?.time)))
        });
        self.clocks.publish(reference, now, offsets.collect());
        // Without a majority the last verdict stands.
        if let Some(reference) = reference.filter(Reference::is_agreed) {
            self.judge(own, reference.time);
        }
        is_complete || reference.is_some_and(|one| one.support != Support::Disputed)
    }

    fn judge(&self, own: Time, agreed: Time) {
        let (health, is_wrong) = (self.member.health(), distance(own, agreed) > CLOCK_TOLERANCE);
        if health.own().has_wrong_clock == is_wrong {
            return;
        }
        health.update(|condition| condition.has_wrong_clock = is_wrong);
        if is_wrong {
            tracing::warn!(
                offset_ms = offset_ms(own, agreed),
                "this node's clock differs from the majority's and is ignored; synchronise it"
            );
        } else {
            tracing::info!("this node's clock agrees with the majority's again");
        }
    }
}

/// The latest time that the clocks of a majority of the `voters` have reached.
fn decide(mut known: Vec<Time>, voters: usize) -> Option<Reference> {
    let majority = voters / 2 + 1;
    known.sort_unstable();
    let time = known[known.len().checked_sub(majority)?];
    let near = known.iter().filter(|clock| distance(**clock, time) <= CLOCK_TOLERANCE).count();
    let support = match voters {
        1 => Support::Alone,
        _ if near >= majority => Support::Majority,
        _ => Support::Disputed,
    };
    Some(Reference { time, support })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(seconds: &[u64], voters: usize) -> Option<(u64, Support)> {
        let known = seconds.iter().map(|s| Time::from_millis(s * 1000)).collect();
        decide(known, voters).map(|one| (one.time.as_millis() / 1000, one.support))
    }

    #[test]
    fn a_minority_cannot_advance_the_time() {
        assert_eq!(decided(&[900, 100, 101], 3), Some((101, Support::Majority)));
        assert_eq!(decided(&[1, 100, 101], 3), Some((100, Support::Majority)));
        assert_eq!(decided(&[900, 100], 3), Some((100, Support::Disputed)));
        assert_eq!(decided(&[900, 900, 100, 100], 5), Some((100, Support::Disputed)));
        assert_eq!(decided(&[900], 3), None);
    }

    #[test]
    fn a_clock_without_witnesses_is_not_a_majority() {
        assert_eq!(decided(&[900], 1), Some((900, Support::Alone)));
        assert_eq!(decided(&[], 0), None);
    }
}
