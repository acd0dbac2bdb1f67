//! Ranks members as leaders by their condition.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Condition;

/// What a node has measured about its disk, its network and its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The recent latency of its disk, or the age of its oldest pending operation if that is more.
    pub disk_latency: Duration,
    /// Most of its recent reads, writes or syncs were very slow.
    pub has_slow_disk: bool,
    /// A disk operation does not return.
    pub has_hanging_disk: bool,
    /// It cannot commit as the leader, or could not and has not followed another leader since.
    pub is_stalled: bool,
    /// It reaches no majority of the voters.
    pub is_isolated: bool,
    /// It reaches a majority only with small packets.
    pub loses_large_packets: bool,
    /// It leads, or keeps up with a leader, and is not about to stop.
    pub is_in_sync: bool,
    /// It is the leader, but has not been ready for some time.
    pub is_unready_leader: bool,
}

/// A reason why a node should not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// See [`Progress::has_hanging_disk`].
    HangingDisk,
    /// See [`Progress::is_isolated`].
    Isolated,
    /// See [`Progress::loses_large_packets`].
    LargePacketLoss,
    /// See [`Progress::is_stalled`].
    Stalled,
    /// See [`Condition::is_damaged`].
    Damaged,
    /// See [`Condition::is_disk_full`].
    FullDisk,
    /// See [`Condition::has_disk_alarm`].
    DiskAlarm,
    /// See [`Condition::has_wrong_clock`].
    WrongClock,
    /// See [`Progress::has_slow_disk`].
    SlowDisk,
}

/// How well a node would lead; greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// It cannot serve clients, and may not count towards a majority.
    Failed,
    /// It votes, but cannot deliver or store all messages.
    Impaired,
    /// It serves clients with restrictions.
    Degraded,
    /// It has no problem.
    Healthy,
}

impl Condition {
    /// The node's problems, the worst first.
    pub fn problems(&self) -> impl Iterator<Item = Problem> + use<> {
        let progress = self.progress;
        [
            (progress.has_hanging_disk, Problem::HangingDisk),
            (progress.is_isolated, Problem::Isolated),
            (progress.loses_large_packets, Problem::LargePacketLoss),
            (progress.is_stalled, Problem::Stalled),
            (self.is_damaged, Problem::Damaged),
            (self.is_disk_full, Problem::FullDisk),
            (self.has_disk_alarm && !self.is_disk_full, Problem::DiskAlarm),
            (self.has_wrong_clock, Problem::WrongClock),
            (progress.has_slow_disk && !progress.has_hanging_disk, Problem::SlowDisk),
        ]
        .into_iter()
        .filter_map(|(is_set, problem)| is_set.then_some(problem))
    }

    /// The basis of every decision on who leads.
    pub fn fitness(&self) -> Fitness {
        match self.problems().next() {
            None => Fitness::Healthy,
            Some(Problem::DiskAlarm | Problem::WrongClock | Problem::SlowDisk) => Fitness::Degraded,
            Some(Problem::Damaged | Problem::FullDisk) => Fitness::Impaired,
            Some(
                Problem::HangingDisk
                | Problem::Isolated
                | Problem::LargePacketLoss
                | Problem::Stalled,
            ) => Fitness::Failed,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Problem::HangingDisk => "hanging disk",
            Problem::Isolated => "isolated",
            Problem::LargePacketLoss => "large packets lost",
            Problem::Stalled => "commits stalled",
            Problem::Damaged => "damaged data",
            Problem::FullDisk => "full disk",
            Problem::DiskAlarm => "disk alarm",
            Problem::WrongClock => "wrong clock",
            Problem::SlowDisk => "slow disk",
        })
    }
}
