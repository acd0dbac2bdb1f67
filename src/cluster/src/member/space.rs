//! What the members' disk space means for the cluster.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver;

use super::{Member, MemberId, Role};
use crate::peer::{Allowance, Condition};

/// A leader's conclusions from the health reports; the default on other members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSpace {
    /// The other voters with a disk alarm, if there is no majority without them.
    pub blocking: Vec<MemberId>,
    /// Nothing is committed unless voters with a full disk accept entries.
    pub needs_full_voters: bool,
    /// The last committed entry that a member has no space for.
    pub refused_index: Option<u64>,
    /// The lowest limit of bytes in flight that a voter has asked for.
    pub window_bytes: Option<u64>,
}

impl Member {
    /// Evaluates the other members' reports. One without a report counts as having space.
    pub fn cluster_space(&self) -> ClusterSpace {
        if self.role_state.borrow().role != Role::Leader {
            return ClusterSpace::default();
        }
        let (health, status) = (self.health(), self.status());
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let condition = |id| health.of(id).map(|report| report.condition).unwrap_or_default();
        let needed = |is_short: fn(&Condition) -> bool| {
            let is_reachable = |id| id == self.id || health.is_reachable(id);
            let configs = membership.membership().get_joint_config();
            needed_voters(configs, is_reachable, |id| is_short(&condition(id)))
        };
        // First: a full disk implies an alarm, so this is never set without blocking publishers.
        let needs_full_voters = !needed(|it| it.is_disk_full).is_empty();
        let refused = status.peers.iter().filter_map(|it| condition(it.peer.id).refused_index);
        let voters = status.peers.iter().filter(|it| it.is_voter);
        ClusterSpace {
            blocking: needed(|it| it.has_disk_alarm),
            needs_full_voters,
            refused_index: refused.filter(|index| *index <= status.committed).max(),
            window_bytes: voters.filter_map(|it| condition(it.peer.id).window_bytes).min(),
        }
    }

    /// The space for entries on this node and on a majority of the voters; `None` if there is
    /// plenty. Standbys compute it too, so that it applies from the start of a term.
    pub fn log_space_bytes(&self) -> Option<u64> {
        self.least_space(u64::MAX, |condition| condition.log_space_bytes)
    }

    /// What can still be written before the disk alarm of this node, or the alarms of the voters that
    /// a majority needs, block publishers; `None` if none of them reports it.
    pub fn headroom_bytes(&self) -> Option<i64> {
        self.least_space(i64::MAX, |condition| condition.headroom_bytes)
    }

    /// The space that this node and a majority of the voters have. One that reports none has `plenty`.
    fn least_space<T: Ord + Copy>(&self, plenty: T, of: fn(&Condition) -> Option<T>) -> Option<T> {
        let health = self.health();
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let own = of(&health.own()).unwrap_or(plenty);
        let space = |id| {
            if id == self.id {
                return Some(own);
            }
            let reported = health.of(id).and_then(|report| of(&report.condition));
            health.is_reachable(id).then_some(reported.unwrap_or(plenty))
        };
        let configs = membership.membership().get_joint_config().iter();
        let bytes = configs.filter_map(|voters| majority_space(voters, space)).fold(own, T::min);
        (bytes < plenty).then_some(bytes)
    }

    /// Whether the leader needs this node's entries even if its disk is full. A leader of an earlier
    /// release does not say, and is assumed to.
    pub fn is_needed_when_full(&self) -> bool {
        let (health, status) = (self.health(), self.status());
        let is_voter = status.peers.iter().any(|it| it.is_voter && it.peer.id == self.id);
        let needs = |leader| {
            let report = health.of(leader);
            report.map_or(health.is_reachable(leader), |it| it.condition.needs_full_voters)
        };
        is_voter && status.leader.is_some_and(needs)
    }

    /// Limits the entries that this node accepts. Returns the entry that it has no space for.
    pub fn allow_entries(&self, allowance: Allowance) -> Option<u64> {
        let gate = &self.health().space;
        gate.allow(allowance);
        gate.refused_index()
    }
}

/// The space that a majority of `voters` has, or all reachable ones if they are fewer.
fn majority_space<T: Ord>(
    voters: &BTreeSet<u64>,
    space: impl Fn(MemberId) -> Option<T>,
) -> Option<T> {
    let mut known: Vec<T> = voters.iter().filter_map(|id| space(MemberId(*id))).collect();
    known.sort_unstable();
    known.into_iter().rev().take(voters.len() / 2 + 1).min()
}

/// The voters that are short of space, of each configuration that has no majority without them.
fn needed_voters(
    configs: &[BTreeSet<u64>],
    is_reachable: impl Fn(MemberId) -> bool,
    is_short: impl Fn(MemberId) -> bool,
) -> Vec<MemberId> {
    let mut needed = BTreeSet::new();
    for voters in configs {
        let reachable = voters.iter().map(|id| MemberId(*id)).filter(|id| is_reachable(*id));
        let (short, others): (Vec<_>, Vec<_>) = reachable.partition(|id| is_short(*id));
        if others.len() <= voters.len() / 2 {
            needed.extend(short);
        }
    }
    needed.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(configs: &[&[u64]], down: &[u64], short: &[u64]) -> Vec<u64> {
        let configs: Vec<BTreeSet<u64>> =
            configs.iter().map(|voters| voters.iter().copied().collect()).collect();
        let needed =
            needed_voters(&configs, |id| !down.contains(&id.0), |id| short.contains(&id.0));
        needed.iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_smallest_disk_counts_only_without_another_majority() {
        let voters = BTreeSet::from([1, 2, 3]);
        let without = |down: &[u64]| {
            majority_space(&voters, |id| (!down.contains(&id.0)).then_some(id.0 * 10))
        };
        assert_eq!([without(&[]), without(&[2]), without(&[1, 2])], [20, 10, 30].map(Some));
    }

    #[test]
    fn short_voters_count_only_without_another_majority() {
        assert!(needed(&[&[1, 2, 3]], &[], &[3]).is_empty());
        assert!(needed(&[&[1, 2, 3]], &[2, 3], &[]).is_empty());
        assert!(needed(&[&[1, 2, 3]], &[2], &[9]).is_empty(), "a replica");
        assert_eq!(needed(&[&[1, 2, 3]], &[], &[2, 3]), [2, 3]);
        assert_eq!(needed(&[&[1, 2, 3]], &[2], &[3]), [3]);
        assert_eq!(needed(&[&[1, 2, 3], &[1, 3]], &[], &[3]), [3], "during a removal");
    }
}
