//! openraft over our own log.
//!
//! [`RaftLog`] is both openraft's log store and the broker's log. Each entry is written once, by
//! the thread of [`isthmus_storage::LogWriter`], and openraft waits for the sync that covers it.
//! [`RaftTypes`] has the types for openraft, and [`settings`] the settings that keep durability.
//!
//! Invariants:
//! - An entry can be read as soon as `append` has returned, from memory until the file has it. It
//!   counts for a majority only after the sync that covers it.
//! - A vote is durable before `save_vote` returns, so before it is sent to anybody.
//! - After a restart, the committed index is never beyond the last durable entry of this node.
//! - openraft counts entries from 0; the log and all other code count from 1. Only the `convert`
//!   module converts.

pub(crate) mod convert;
mod log_store;
pub(crate) mod membership;
mod node;
mod runtime;
mod settings;
mod snapshot;
mod tail;
mod vote_timer;
mod watch;

use std::fmt;

use bytes::Bytes;

pub(crate) use self::node::drain_of;
pub(crate) use self::vote_timer::{VOTE_TIMEOUT, VoteTimer};
pub use self::{
    convert::{EntryKind, alone, member_ids},
    log_store::{OnDamage, OpenError, RaftLog, RaftLogOptions, RaftLogReader},
    node::{Drain, MemberNode},
    runtime::Runtime,
    settings::settings,
    snapshot::{Chunk, Chunks, INVENTORY_BYTES_MAX, Incoming, Install, Outgoing, SnapshotData},
};

openraft::declare_raft_types!(
    /// The types for openraft.
    ///
    /// A term has one leader (standard leader ids), so term and index identify an entry, as in the
    /// log.
    pub RaftTypes:
        D = Proposal,
        R = (),
        NodeId = u64,
        Node = MemberNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Runtime,
);

/// An entry as openraft sees it.
pub type RaftLogEntry = openraft::type_config::alias::EntryOf<RaftTypes>;
/// The position of an entry as openraft counts, from 0.
pub type RaftLogId = openraft::type_config::alias::LogIdOf<RaftTypes>;
/// A vote as openraft sees it.
pub type Vote = openraft::type_config::alias::VoteOf<RaftTypes>;
/// The members of the cluster.
pub type Membership = openraft::Membership<u64, MemberNode>;

/// The payload of an entry, which is opaque to consensus. Clones share the bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl From<Vec<u8>> for Proposal {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

/// Shows only the size, because messages must not appear in logs.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
