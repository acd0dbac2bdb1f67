//! What the membership stores about each member.

/// The progress of a planned switchover to a replica. While a cluster is drained, its leader
/// replicates the log but serves no clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Drain {
    /// The cluster serves clients.
    #[default]
    Off,
    /// The leader is to stop serving clients.
    Requested,
    /// The leader has stopped: everything that was confirmed precedes this membership in the log.
    Complete,
    /// The member with this state has replaced the cluster. It may have been a voter.
    Fenced,
}

/// A member in the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberNode {
    /// Its host and port.
    pub addr: String,
    /// Set for a disaster-recovery replica, a learner that never becomes a voter. The drain state
    /// is here because a membership has no fields of its own.
    pub replica: Option<Drain>,
}

impl MemberNode {
    /// A voter, or a learner that is to become one.
    pub fn new(addr: impl Into<String>) -> MemberNode {
        MemberNode { addr: addr.into(), replica: None }
    }

    /// Whether it is a disaster-recovery replica.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.replica.is_some()
    }
}

impl Default for MemberNode {
    /// A single node, which has no address yet.
    fn default() -> MemberNode {
        MemberNode::new("localhost")
    }
}

/// The drain state of the cluster with these members.
pub(crate) fn drain_of(members: &super::Membership) -> Drain {
    members.nodes().filter_map(|(_, node)| node.replica).max().unwrap_or_default()
}
