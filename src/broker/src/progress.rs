//! Measures whether the disk and the log make progress. Reading the results never waits for the
//! disk, the engine or consensus.

mod commits;
mod disk;

use std::sync::Arc;
use std::time::Duration;

use isthmus_cluster::peer::Progress;
use isthmus_storage::Threads;
use thiserror::Error;

pub(crate) use self::commits::CommitMonitor;
use self::disk::DiskMonitor;

/// How long a disk operation or a commit may take before it counts as stalled. A long election
/// timeout extends it.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The latency from which a disk is slow.
const SLOW_DISK: Duration = Duration::from_secs(1);

/// Why a node cannot serve clients, or may have stale data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotReady {
    #[error("this node's disk is hanging: an operation has not returned")]
    HangingDisk,
    #[error("this node has damaged data that is not repaired yet: see its log")]
    Damaged,
    #[error("this node cannot commit log entries")]
    Stalled,
    #[error("large packets between this node and others are lost: check the network's MTU")]
    LargePacketLoss,
    #[error("this node has no contact with a leader")]
    NoLeader,
    #[error("this node was elected, but no majority of the nodes responds in time")]
    NoMajority,
    #[error("this node is taking over as the leader")]
    TakingOver,
    #[error("this node cannot connect to the leader, node {0}")]
    LeaderUnreachable(u16),
    #[error("this node cannot open new connections to the leader, node {0}: see `isthmus status`")]
    CannotForward(u16),
    #[error("the leader, node {0}, is not ready")]
    LeaderNotReady(u16),
    #[error("this node is catching up with the leader")]
    CatchingUp,
    #[error("this node is not a voter: it is joining the cluster, or was removed")]
    NotVoter,
}

/// The monitors of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Monitors {
    pub(crate) disk: Arc<DiskMonitor>,
    pub(crate) commits: Arc<CommitMonitor>,
}

impl Monitors {
    pub(crate) fn new(threads: &Threads) -> Monitors {
        Monitors {
            disk: Arc::new(DiskMonitor::new(threads.clone())),
            commits: Arc::new(CommitMonitor::new(threads.clone())),
        }
    }

    /// The part of a node's progress that does not depend on other nodes.
    pub(crate) fn measure(&self, stall_timeout: Duration) -> Progress {
        let (pending, latency) = (self.disk.oldest_pending(), self.disk.latency());
        Progress {
            disk_latency: pending.max(latency),
            has_slow_disk: latency >= SLOW_DISK,
            has_hanging_disk: pending >= stall_timeout,
            is_stalled: self.commits.is_stalled(stall_timeout),
            ..Progress::default()
        }
    }
}

/// The checks that apply to every node, with or without a cluster.
pub(crate) fn check(progress: &Progress) -> Result<(), NotReady> {
    match progress {
        Progress { has_hanging_disk: true, .. } => Err(NotReady::HangingDisk),
        Progress { loses_large_packets: true, .. } => Err(NotReady::LargePacketLoss),
        Progress { is_stalled: true, .. } => Err(NotReady::Stalled),
        _ => Ok(()),
    }
}
