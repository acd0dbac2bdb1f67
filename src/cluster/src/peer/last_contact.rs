//! Tracks when each follower last acknowledged this leader. The leader's lease depends on it.
//!
//! openraft tracks this too, and uses it to decide whether to accept proposals. But that is not
//! exact enough for a lease. An answer states how far the follower's log goes, and openraft assigns
//! it to the latest append that goes no further. An append without entries ends at the same
//! position as the one before, may be sent much later, and may be lost. If a follower with a slow
//! disk then answers the earlier append, openraft assumes that it received the later one. Here each
//! answer counts only for its own request.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::identity::MemberId;

/// When the followers last acknowledged this leader. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastContact(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a follower has answered.
    changed: Notify,
    /// A term, and when none of its appends may be sent.
    suspension: Mutex<Option<(u64, Range<Instant>)>>,
}

#[derive(Debug, Default)]
struct State {
    /// The term that this node leads.
    term: u64,
    /// For each member, when the latest request that it has acknowledged was sent.
    at: BTreeMap<u64, Instant>,
}

impl LastContact {
    /// Notes that `member` follows the leader of `term`: it has answered a request sent at `sent`.
    pub(super) fn answered(&self, member: MemberId, term: u64, sent: Instant) {
        let mut state = self.0.state.lock();
        if term > state.term {
            *state = State { term, ..State::default() };
        }
        if term == state.term {
            let at = state.at.entry(member.0).or_insert(sent);
            *at = sent.max(*at);
            drop(state);
            self.0.changed.notify_one();
        }
    }

    /// Breaks off contact with the followers of `term` for a period.
    pub(crate) fn suspend(&self, term: u64, period: Range<Instant>) {
        *self.0.suspension.lock() = Some((term, period));
    }

    pub(super) fn is_suspended(&self, term: u64) -> bool {
        let suspension = self.0.suspension.lock();
        matches!(&*suspension, Some((of, period)) if *of == term && period.contains(&Instant::now()))
    }

    /// Waits until a follower answers. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// When the latest request was sent that a majority of each of `configs` has acknowledged to
    /// `own`, the leader of `term`. The leader itself counts as up to date. `None` if no majority
    /// has answered yet.
    pub(crate) fn of_majority(
        &self,
        term: u64,
        own: u64,
        configs: &[BTreeSet<u64>],
    ) -> Option<Instant> {
        let state = self.0.state.lock();
        if state.term != term {
            return None;
        }
        let mut all: Option<Instant> = None;
        for voters in configs {
            let others_needed = voters.len() / 2 + usize::from(!voters.contains(&own));
            let Some(last_needed) = others_needed.checked_sub(1) else { continue };
            let others = voters.iter().filter(|voter| **voter != own);
            let mut at: Vec<Instant> =
                others.filter_map(|voter| state.at.get(voter)).copied().collect();
            at.sort_unstable_by(|a, b| b.cmp(a));
            let heard = *at.get(last_needed)?;
            all = Some(all.map_or(heard, |all| all.min(heard)));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn voters(ids: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
        ids.into_iter().collect()
    }

    #[test]
    fn finds_the_last_contact_of_a_majority() {
        let heard = LastContact::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let three = [voters(1..=3)];
        assert_eq!(heard.of_majority(7, 1, &three), None, "nobody has answered");
        heard.answered(MemberId(2), 7, at(10));
        assert_eq!(heard.of_majority(7, 1, &three), Some(at(10)), "the leader counts too");
        heard.answered(MemberId(3), 7, at(30));
        assert_eq!(heard.of_majority(7, 1, &three), Some(at(30)));
        heard.answered(MemberId(3), 7, at(20));
        assert_eq!(
            heard.of_majority(7, 1, &three),
            Some(at(30)),
            "answers may arrive out of order"
        );

        let five = [voters(1..=5)];
        assert_eq!(heard.of_majority(7, 1, &five), Some(at(10)), "two more are needed");
        assert_eq!(heard.of_majority(7, 2, &five), None, "that needs 1 and 3, and 1 is silent");
        let four = [voters(1..=4)];
        assert_eq!(heard.of_majority(7, 1, &four), Some(at(10)), "half of them is no majority");
        // A leader without a vote does not count itself.
        assert_eq!(heard.of_majority(7, 1, &[voters(2..=3)]), Some(at(10)));
    }

    #[test]
    fn joint_configuration_needs_both_majorities() {
        let heard = LastContact::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        heard.answered(MemberId(2), 7, at(10));
        heard.answered(MemberId(4), 7, at(30));
        let (old, new) = (voters([1, 2, 3]), voters([1, 4, 5]));
        assert_eq!(heard.of_majority(7, 1, &[old.clone(), new.clone()]), Some(at(10)));
        assert_eq!(heard.of_majority(7, 1, &[new, voters([1, 3, 5])]), None);
        // From one node to three: the first is its own majority.
        assert_eq!(heard.of_majority(7, 1, &[voters([1]), old]), Some(at(10)));
    }

    #[test]
    fn ignores_other_terms() {
        let heard = LastContact::default();
        let start = Instant::now();
        let three = [voters(1..=3)];
        heard.answered(MemberId(2), 7, start);
        assert_eq!(heard.of_majority(8, 1, &three), None);
        heard.answered(MemberId(3), 8, start);
        heard.answered(MemberId(2), 7, start + Duration::from_millis(10));
        assert_eq!(heard.of_majority(8, 1, &three), Some(start));
        assert_eq!(heard.of_majority(7, 1, &three), None);
    }
}
