//! Turns the data of a disaster-recovery replica, or of a voter, into that of a single node.
//!
//! The result is what a [backup](crate::backup) would contain, without copying the page files. The
//! steps, each durable before the next:
//! 1. entries that are not known to be committed are removed;
//! 2. a checkpoint without the old members replaces the last one, and pauses outgoing deliveries;
//! 3. the log is purged, so that nodes that join get this checkpoint's state as a snapshot.
//!
//! After a crash all steps are repeated, with the same result.

use isthmus_cluster::member::MemberId;
use isthmus_cluster::raft::RaftLogOptions;
use isthmus_storage::{HardState, Log, LogId, SharedStorage, quarantine, state_format};
use tokio::sync::watch;

use crate::backup::write_alone;
use crate::member::repair::position::{self, Position};
use crate::recovery::{RecoveryError, recover_member};

/// What a promoted replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promoted {
    /// The last entry of the old cluster's log.
    pub index: u64,
    /// The log time of that entry, in milliseconds since 1970.
    pub time_ms: u64,
}

/// Checks that a member's data may be used without its cluster.
///
/// # Errors
/// If its log may lack confirmed entries, because its repair is incomplete.
pub fn check_complete(storage: &SharedStorage) -> Result<(), RecoveryError> {
    quarantine::vote_floor(&**storage)?.map_or(Ok(()), |_| Err(RecoveryError::Quarantined))
}

/// Promotes the data of `member`, whose broker does not run. Blocks.
///
/// # Errors
/// If the data is damaged, or cannot be read or written.
pub fn promote(
    storage: &SharedStorage,
    options: RaftLogOptions,
    member: MemberId,
) -> Result<Promoted, RecoveryError> {
    check_complete(storage)?;
    let log_options = options.log.clone();
    let (recovered, log) = recover_member(storage, options, member, 0, |_| {})?;
    log.close()?;
    position::save(&**storage, &Position::Alone)?;
    let (ledger, LogId { index, term }) = (&recovered.ledger, recovered.applied);
    let (mut log, found) = Log::open(SharedStorage::clone(storage), log_options)?;
    log.truncate_from(index + 1)?;
    log.sync()?;
    state_format(&**storage, ledger.format())?;
    let (_, never) = watch::channel(false);
    write_alone(&**storage, ledger, recovered.applied, &never)?;
    log.purge_to(recovered.applied)?;
    // Replaces the vote for the old leader, which is no member any more.
    log.save_hard_state(HardState {
        term: found.hard_state.term.max(term) + 1,
        voted_for: Some(member.0),
        vote_committed: false,
        committed: index,
    })?;
    log.close()?;
    Ok(Promoted { index, time_ms: ledger.unix_time().as_millis() })
}

/// As [`promote`], for a voter. It keeps all entries, because the leader may have confirmed the last
/// ones before this node learned of their commit.
///
/// # Errors
/// If the data is damaged, or cannot be read or written.
pub fn detach(
    storage: &SharedStorage,
    options: RaftLogOptions,
    member: MemberId,
) -> Result<Promoted, RecoveryError> {
    check_complete(storage)?;
    // Finishes the installation of a snapshot, which may discard entries.
    recover_member(storage, options.clone(), member, 0, |_| {})?.1.close()?;
    let (mut log, found) = Log::open(SharedStorage::clone(storage), options.log.clone())?;
    // A new vote makes the commit index durable.
    log.save_hard_state(HardState {
        term: found.hard_state.term + 1,
        voted_for: Some(member.0),
        vote_committed: false,
        committed: found.last.index,
    })?;
    log.close()?;
    promote(storage, options, member)
}
