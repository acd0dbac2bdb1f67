//! Whether other nodes share a member's log, and whether a standalone broker has written to it.

use isthmus_cluster::member::MemberId;
use isthmus_cluster::raft::{EntryKind, member_ids};
use isthmus_core::{Ledger, codec};
use isthmus_storage::{Error as StorageError, LogReader, SharedStorage};

use crate::offline::trial_start;
use crate::promotion::check_complete;
use crate::recovery::RecoveryError;

/// Who may continue the log in a member's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOwner {
    /// The member, with or without a cluster: no other node has the log.
    OnlyMember,
    /// Only its cluster.
    Cluster,
    /// Only a standalone broker, because one has added entries. The cluster may have others with
    /// the same term and index, which consensus cannot tell apart.
    Standalone,
}

impl LogOwner {
    /// Reads the data of `member`, whose broker does not run, without changing it. Blocks.
    ///
    /// # Errors
    /// If the data is damaged or cannot be read.
    pub fn read(storage: SharedStorage, member: MemberId) -> Result<LogOwner, RecoveryError> {
        check_complete(&storage)?;
        let (read, started) = trial_start(storage)?;
        // The trial start has made up the first entry of a member that has received none yet.
        if read.applied.index <= 1 {
            return Ok(LogOwner::Cluster);
        }
        LogOwner::of(&read.ledger, &started.reader(), member)
    }

    pub(crate) fn of(
        ledger: &Ledger,
        log: &LogReader,
        member: MemberId,
    ) -> Result<LogOwner, RecoveryError> {
        let Some(members) = ledger.members() else { return Ok(LogOwner::OnlyMember) };
        let members = member_ids(&members.members)
            .map_err(|error| RecoveryError::Member(error.to_string()))?;
        if members == [member] {
            return Ok(LogOwner::OnlyMember);
        }
        // A joining node also receives what the first node wrote before it had a cluster.
        let has_left = members.contains(&member) && ends_standalone(log)?;
        Ok(if has_left { LogOwner::Standalone } else { LogOwner::Cluster })
    }
}

/// Whether a standalone broker wrote the last entry: only its proposals have no position.
fn ends_standalone(log: &LogReader) -> Result<bool, RecoveryError> {
    let index = log.last_log_id().index;
    let last = match log.read(index, index + 1, 0) {
        Err(StorageError::Purged { .. }) => None,
        read => read?.pop(),
    };
    let Some(last) = last.filter(|last| last.meta.kind == EntryKind::Normal as u8) else {
        return Ok(false);
    };
    let position = codec::position_of(&last.payload.into());
    Ok(position.map_err(|error| RecoveryError::Entry { index, error })?.is_none())
}
