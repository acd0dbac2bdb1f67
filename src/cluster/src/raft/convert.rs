//! Converts between the types of openraft and those of the log.
//!
//! openraft counts entries from 0, and uses `None` for "before the first entry". The log counts
//! from 1 and uses 0 for that. Indexes are converted only in this module.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use isthmus_storage::{EncodeEntry, EntryMeta, HardState, LogId};
use openraft::{EntryPayload, vote::leader_id_std::CommittedLeaderId};

use super::{Membership, Proposal, RaftLogEntry, RaftLogId, Vote, membership};
use crate::member::MemberId;

/// The only consensus group.
const GROUP: u32 = 0;

/// The kind of a log entry, stored in its [`EntryMeta`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// The empty first entry of a new leader, which commits the entries before it.
    Blank = 1,
    /// A [`Proposal`].
    Normal = 2,
    /// The membership from here on.
    Membership = 3,
}

impl EntryKind {
    /// Decodes a stored kind.
    #[must_use]
    pub fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Blank),
            2 => Some(Self::Normal),
            3 => Some(Self::Membership),
            _ => None,
        }
    }
}

/// The stored payload of an entry.
#[derive(Debug)]
pub(crate) struct Body(Bytes);

impl From<Body> for Bytes {
    fn from(body: Body) -> Self {
        body.0
    }
}

impl EncodeEntry for Body {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
}

/// Converts an index of openraft to one of the log.
pub(super) fn index_to_log(index: u64) -> u64 {
    // Nobody can write 2^64 entries.
    index.checked_add(1).expect("the log holds fewer than 2^64 entries")
}

/// Converts an entry id of openraft to one of the log.
pub(crate) fn id_to_log(id: &RaftLogId) -> LogId {
    LogId { term: id.leader_id.term, index: index_to_log(id.index) }
}

/// Converts an entry id of the log to one of openraft; `None` for "before the first entry".
pub(crate) fn id_from_log(id: LogId) -> Option<RaftLogId> {
    let index = id.index.checked_sub(1)?;
    Some(RaftLogId::new(CommittedLeaderId::new(id.term), index))
}

/// Converts a vote to a hard state.
pub(super) fn vote_to_hard(vote: &Vote, committed: u64) -> HardState {
    HardState {
        term: vote.leader_id.term,
        voted_for: Some(vote.leader_id.voted_for),
        vote_committed: vote.committed,
        committed,
    }
}

/// Extracts the vote from a hard state; `None` if this node never voted.
pub(super) fn vote_from_hard(hard: &HardState) -> io::Result<Option<Vote>> {
    let Some(node) = hard.voted_for else {
        if hard.term == 0 {
            return Ok(None);
        }
        // As "never voted" it would let the node vote again in this term.
        return Err(invalid(format!("the saved state has term {} but no vote", hard.term)));
    };
    Ok(Some(if hard.vote_committed {
        Vote::new_committed(hard.term, node)
    } else {
        Vote::new(hard.term, node)
    }))
}

/// Encodes an entry for the log.
pub(crate) fn entry_to_log(entry: &RaftLogEntry) -> (EntryMeta, Body) {
    let LogId { term, index } = id_to_log(&entry.log_id);
    let (kind, body) = match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(proposal) => (EntryKind::Normal, proposal.0.clone()),
        EntryPayload::Membership(members) => {
            (EntryKind::Membership, membership::encode(members).into())
        }
    };
    (EntryMeta { group: GROUP, term, index, kind: kind as u8 }, Body(body))
}

/// The first entry of the log of a single node, with that node as the only voter. The log of a
/// cluster begins with a membership too, so other nodes can join later.
pub(crate) fn first_entry(node: u64) -> (EntryMeta, Vec<u8>) {
    let meta = EntryMeta { group: GROUP, term: 0, index: 1, kind: EntryKind::Membership as u8 };
    (meta, alone(MemberId(node)))
}

/// The encoded membership of a cluster in which `member` is alone.
#[must_use]
pub fn alone(member: MemberId) -> Vec<u8> {
    membership::encode(&Membership::new_with_defaults(vec![BTreeSet::from([member.0])], []))
}

/// The voters, learners and replicas of an encoded membership.
///
/// # Errors
/// If it is malformed.
pub fn member_ids(encoded: &[u8]) -> io::Result<Vec<MemberId>> {
    let members =
        membership::decode(encoded).map_err(|e| invalid(format!("invalid membership: {e}")))?;
    Ok(members.nodes().map(|(id, _)| MemberId(*id)).collect())
}

/// The metadata of a proposal's entry.
pub(crate) fn proposal_meta(term: u64, index: u64) -> EntryMeta {
    EntryMeta { group: GROUP, term, index, kind: EntryKind::Normal as u8 }
}

/// Decodes a stored entry.
pub(super) fn entry_from_log(stored: isthmus_storage::LogEntry) -> io::Result<RaftLogEntry> {
    entry_from_parts(stored.meta, stored.payload.into())
}

/// Decodes an entry from the log or another node.
pub(crate) fn entry_from_parts(meta: EntryMeta, payload: Bytes) -> io::Result<RaftLogEntry> {
    let wrong = |what: &str| invalid(format!("invalid log entry {}: {what}", meta.index));
    let payload = match EntryKind::from_byte(meta.kind) {
        Some(EntryKind::Blank) if payload.is_empty() => EntryPayload::Blank,
        Some(EntryKind::Blank) => return Err(wrong("a blank entry with a payload")),
        Some(EntryKind::Normal) => EntryPayload::Normal(Proposal(payload)),
        Some(EntryKind::Membership) => {
            let members = membership::decode(&payload)
                .map_err(|e| wrong(&format!("invalid membership: {e}")))?;
            EntryPayload::Membership(members)
        }
        None => return Err(wrong(&format!("unknown kind {}", meta.kind))),
    };
    if meta.group != GROUP {
        return Err(wrong(&format!("unknown consensus group {}", meta.group)));
    }
    let log_id = id_from_log(LogId { term: meta.term, index: meta.index });
    Ok(RaftLogEntry { log_id: log_id.ok_or_else(|| wrong("index 0"))?, payload })
}

/// An error for invalid stored data.
pub(crate) fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vote_round_trip() {
        for vote in [Vote::new(0, 7), Vote::new(3, 0), Vote::new_committed(u64::MAX, 9)] {
            let hard = vote_to_hard(&vote, 5);
            assert_eq!(hard.committed, 5);
            assert_eq!(vote_from_hard(&hard).expect("a vote"), Some(vote));
        }
        assert_eq!(vote_from_hard(&HardState::default()).expect("no vote"), None);
    }

    #[test]
    fn rejects_a_term_without_a_vote() {
        let hard = HardState { term: 2, ..HardState::default() };
        assert!(vote_from_hard(&hard).is_err());
    }

    #[test]
    fn converts_zero_based_indexes() {
        assert_eq!(id_from_log(LogId::ZERO), None);
        let first = RaftLogId::new(CommittedLeaderId::new(0), 0);
        assert_eq!(id_to_log(&first), LogId { term: 0, index: 1 });
        assert_eq!(id_from_log(id_to_log(&first)), Some(first));
    }

    #[test]
    fn rejects_invalid_stored_entries() {
        let meta = |kind| EntryMeta { group: GROUP, term: 1, index: 1, kind };
        let entry = |meta, payload: &[u8]| {
            entry_from_log(isthmus_storage::LogEntry { meta, payload: payload.to_vec() })
        };
        assert!(entry(meta(2), b"anything").is_ok());
        assert!(entry(meta(0), b"").is_err(), "an unknown kind");
        assert!(entry(meta(1), b"x").is_err(), "a blank entry with a payload");
        assert!(entry(meta(3), b"\x01").is_err(), "half a membership");
        assert!(entry(EntryMeta { group: 1, ..meta(1) }, b"").is_err(), "another group");
        assert!(entry(EntryMeta { index: 0, ..meta(1) }, b"").is_err(), "before the first index");
    }
}
