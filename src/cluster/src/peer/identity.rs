//! The identities of nodes, and which nodes may connect to each other.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::BufMut;
use isthmus_storage::LogId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    addresses::Addresses,
    forwarding::Forwarding,
    health::Health,
    preface::{Purpose, Refusal, RefusalCode},
    prior_acks::PriorAcks,
    succession::Succession,
    wire::{Malformed, Reader},
};
use crate::raft::VoteTimer;

/// The id of a cluster, a random number chosen when it begins. Zeros mean no cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    /// The id for a node that belongs to no cluster yet.
    pub const NONE: Self = Self([0; 16]);
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The id of a member: the number of its node and an incarnation.
///
/// A node that lost its data joins again with a new incarnation. So the other members do not
/// mistake it for the member that had acknowledged the lost entries. As a number, which logs and
/// outputs show, it is `incarnation * 65536 + node`. Node numbers begin at 1, so 0 is never a
/// member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MemberId(pub u64);

impl MemberId {
    /// The id for a node that is not a member yet.
    pub const NONE: Self = Self(0);

    /// The id of an incarnation of `node`; `None` if `incarnation` is 2^48 or more.
    #[must_use]
    pub fn new(node: u16, incarnation: u64) -> Option<Self> {
        if incarnation >= 1 << 48 {
            return None;
        }
        Some(Self(incarnation << 16 | u64::from(node)))
    }

    /// The node's number.
    #[must_use]
    pub fn node(self) -> u16 {
        // The low 16 bits.
        self.0 as u16
    }

    /// The incarnation, counted from 0.
    #[must_use]
    pub fn incarnation(self) -> u64 {
        self.0 >> 16
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The identity that a node claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Identity {
    /// Its cluster; [`ClusterId::NONE`] if it belongs to none yet.
    pub cluster: ClusterId,
    /// Its id in consensus; [`MemberId::NONE`] if it has none yet.
    pub member: MemberId,
    /// Its number in the configuration.
    pub node: u16,
}

impl Identity {
    pub(super) fn encode(&self, out: &mut impl BufMut) {
        out.put_slice(&self.cluster.0);
        out.put_u64_le(self.member.0);
        out.put_u16_le(self.node);
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            cluster: ClusterId(reader.array()?),
            member: MemberId(reader.u64()?),
            node: reader.u16()?,
        })
    }
}

/// The identity of this node and the known members. Clones share it.
///
/// The embedder keeps it up to date: it calls [`Directory::set_own`] when the node joins a cluster,
/// and [`Directory::learn`] for every member that appears in the membership.
#[derive(Debug, Clone)]
pub struct Directory(Arc<Mutex<Known>>, Arc<PriorAcks>, Arc<Health>);

#[derive(Debug)]
struct Known {
    own: Identity,
    addresses: Arc<Addresses>,
    forwarding: Arc<Forwarding>,
    vote_timer: VoteTimer,
    succession: Arc<Succession>,
    /// The latest member id of each node.
    newest: BTreeMap<u16, MemberId>,
    /// The newest log format that this node and the member both read, as of the last handshake.
    formats: BTreeMap<MemberId, u16>,
    /// Peers that do not read this format are refused.
    format: u16,
    /// When this node last answered an append of a leader.
    led_at: Option<Instant>,
    /// The highest commit index that a leader has sent.
    leader_commit: Option<u64>,
}

impl Directory {
    /// A directory that knows only this node.
    #[must_use]
    pub fn new(own: Identity) -> Self {
        let known = Known {
            own,
            addresses: Arc::default(),
            forwarding: Arc::default(),
            vote_timer: VoteTimer::default(),
            succession: Arc::default(),
            newest: BTreeMap::new(),
            formats: BTreeMap::new(),
            format: 0,
            led_at: None,
            leader_commit: None,
        };
        Self(Arc::new(Mutex::new(known)), Arc::default(), Arc::default())
    }

    /// The identity of this node.
    #[must_use]
    pub fn own(&self) -> Identity {
        self.0.lock().own
    }

    /// Where the members may be found.
    #[must_use]
    pub fn addresses(&self) -> Arc<Addresses> {
        Arc::clone(&self.0.lock().addresses)
    }

    /// Which cluster this node has replaced, and which members have replaced its own.
    #[must_use]
    pub fn succession(&self) -> Arc<Succession> {
        Arc::clone(&self.0.lock().succession)
    }

    /// A directory with the same addresses, in which this node belongs to no cluster.
    pub(super) fn without_cluster(&self) -> Self {
        let directory = Self::new(Identity { node: self.own().node, ..Identity::default() });
        directory.0.lock().addresses = self.addresses();
        directory
    }

    /// Changes the identity of this node. Open connections are not affected.
    pub fn set_own(&self, own: Identity) {
        self.0.lock().own = own;
    }

    /// Notes that `member` is or was in the membership. From now on earlier incarnations of its
    /// node are refused and disconnected.
    pub fn learn(&self, member: MemberId) {
        let mut known = self.0.lock();
        let newest = known.newest.entry(member.node()).or_default();
        *newest = member.max(*newest);
    }

    /// The tunnels of this node.
    #[must_use]
    pub fn forwarding(&self) -> Arc<Forwarding> {
        Arc::clone(&self.0.lock().forwarding)
    }

    pub(crate) fn vote_timer(&self) -> VoteTimer {
        self.0.lock().vote_timer.clone()
    }

    /// Whether a later incarnation of the node is known.
    #[must_use]
    pub fn is_replaced(&self, member: MemberId) -> bool {
        self.newest(member.node()) > member
    }

    fn newest(&self, node: u16) -> MemberId {
        self.0.lock().newest.get(&node).copied().unwrap_or_default()
    }

    /// Refuses peers that do not read `format`, from now on.
    pub fn set_format(&self, format: u16) {
        let mut known = self.0.lock();
        known.format = known.format.max(format);
    }

    /// The format that peers must read; 0 if it is not known yet.
    pub(crate) fn format(&self) -> u16 {
        self.0.lock().format
    }

    /// Notes that this node answers an append of a leader.
    pub(super) fn note_leader(&self) {
        self.0.lock().led_at = Some(Instant::now());
    }

    pub(super) fn note_leader_commit(&self, index: u64) {
        let mut known = self.0.lock();
        known.leader_commit = known.leader_commit.max(Some(index));
    }

    pub(crate) fn leader_commit(&self) -> Option<u64> {
        self.0.lock().leader_commit
    }

    /// How long ago a leader last reached this node; `None` if none has since the process started.
    pub(crate) fn leader_silent(&self) -> Option<Duration> {
        self.0.lock().led_at.map(|at| at.elapsed())
    }

    /// The newest log format that this node and `member` both read, as of the last handshake; `None`
    /// if there was none since the process started.
    #[must_use]
    pub fn format_of(&self, member: MemberId) -> Option<u16> {
        self.0.lock().formats.get(&member).copied()
    }

    /// Notes what a handshake with `member` has shown.
    pub(super) fn note_format(&self, member: MemberId, format: u16) {
        if member != MemberId::NONE {
            self.0.lock().formats.insert(member, format);
        }
    }

    /// The log formats that a peer may choose from, of those that this node reads.
    pub(super) fn offered(&self, read: &RangeInclusive<u16>) -> RangeInclusive<u16> {
        self.0.lock().format.clamp(*read.start(), *read.end())..=*read.end()
    }

    /// Whether `member` has reported, since this process started, what this node had acknowledged
    /// before.
    #[must_use]
    pub fn has_reported(&self, member: MemberId) -> bool {
        self.1.has_reported(member)
    }

    /// The condition of this node, and the reports of the other members.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.2
    }

    /// Makes this node, which lost its log, vote only for candidates that have the entry `floor`.
    /// Set it before the member starts.
    pub fn set_vote_floor(&self, floor: Option<LogId>) {
        self.1.set_floor(floor);
    }

    pub(crate) fn vote_floor(&self) -> Option<LogId> {
        self.1.floor()
    }

    /// The last entry that this node had, according to the other members.
    pub(crate) fn acknowledged(&self) -> LogId {
        self.1.required()
    }

    /// What members had acknowledged before they restarted.
    pub(super) fn prior_acks(&self) -> &Arc<PriorAcks> {
        &self.1
    }

    /// Checks whether this node may talk to `peer`. Both ends check each other.
    pub(super) fn check(&self, peer: &Identity, purpose: Purpose) -> Result<(), Refusal> {
        let own = self.own();
        let refuse = |code, reason: String| Err(Refusal { code, reason });
        if peer.member != MemberId::NONE && peer.member.node() != peer.node {
            let (member, of, node) = (peer.member, peer.member.node(), peer.node);
            let reason =
                format!("node {node} claims to be member {member}, which belongs to node {of}");
            return refuse(RefusalCode::Member, reason);
        }
        let both = own.cluster != ClusterId::NONE && peer.cluster != ClusterId::NONE;
        if both && own.cluster != peer.cluster {
            let reason = format!(
                "node {} belongs to cluster {}, but node {} to cluster {}: check the configured \
                 addresses, or empty the data directory of the node that should change its cluster",
                peer.node, peer.cluster, own.node, own.cluster
            );
            return refuse(RefusalCode::Cluster, reason);
        }
        if peer.member != MemberId::NONE && self.is_replaced(peer.member) {
            let (member, newest) = (peer.member, self.newest(peer.node));
            let reason = format!(
                "member {member} has been replaced by member {newest}, so its data is out of date: \
                 empty its data directory and start it again"
            );
            return refuse(RefusalCode::Replaced, reason);
        }
        if purpose == Purpose::Control {
            return Ok(());
        }
        for (who, identity) in [("the caller", peer), ("this node", &own)] {
            if identity.cluster == ClusterId::NONE || identity.member == MemberId::NONE {
                let reason =
                    format!("{who}, node {}, is not a member of a cluster yet", identity.node);
                return refuse(RefusalCode::NoMember, reason);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster: u8, member: MemberId) -> Identity {
        Identity { cluster: ClusterId([cluster; 16]), member, node: member.node() }
    }

    #[test]
    fn member_id_has_node_and_incarnation() {
        let member = MemberId::new(7, 3).expect("a valid incarnation");
        assert_eq!((member.0, member.node(), member.incarnation()), (3 * 65536 + 7, 7, 3));
        assert_eq!(member.to_string(), "196615", "as in the status of the cluster");
        assert_eq!(MemberId::new(1, 1 << 48), None);
    }

    #[test]
    fn rejects_unknown_and_replaced_members() {
        let second = MemberId::new(2, 1).expect("in range");
        let directory = Directory::new(identity(9, MemberId(1)));
        let code = |peer: Identity, purpose| {
            directory.check(&peer, purpose).map_err(|refusal| refusal.code)
        };
        assert_eq!(code(identity(9, MemberId(2)), Purpose::Raft), Ok(()));
        assert_eq!(code(identity(8, MemberId(2)), Purpose::Raft), Err(RefusalCode::Cluster));
        assert_eq!(code(identity(8, MemberId(2)), Purpose::Control), Err(RefusalCode::Cluster));
        assert_eq!(code(identity(0, MemberId(2)), Purpose::Raft), Err(RefusalCode::NoMember));
        assert_eq!(code(identity(9, MemberId(0)), Purpose::Raft), Err(RefusalCode::NoMember));
        let joins = Identity { node: 2, ..Identity::default() };
        assert_eq!(code(joins, Purpose::Control), Ok(()));
        assert_eq!(code(joins, Purpose::Client), Err(RefusalCode::NoMember));
        let liar = Identity { node: 3, ..identity(9, MemberId(2)) };
        assert_eq!(code(liar, Purpose::Raft), Err(RefusalCode::Member));

        directory.learn(second);
        directory.learn(MemberId(2));
        assert_eq!(code(identity(9, MemberId(2)), Purpose::Raft), Err(RefusalCode::Replaced));
        assert_eq!(code(identity(9, second), Purpose::Raft), Ok(()));
        assert!(directory.is_replaced(MemberId(2)) && !directory.is_replaced(second));
    }

    #[test]
    fn rejects_peers_before_joining_a_cluster() {
        let directory = Directory::new(Identity { node: 1, ..Identity::default() });
        let refused = directory.check(&identity(9, MemberId(2)), Purpose::Raft);
        assert_eq!(refused.map_err(|r| r.code), Err(RefusalCode::NoMember));
        directory.set_own(identity(9, MemberId(1)));
        assert_eq!(directory.check(&identity(9, MemberId(2)), Purpose::Raft), Ok(()));
    }
}
