//! Recovers a member's data, or as much of it as consensus needs if it is damaged.

use std::collections::BTreeSet;

use isthmus_cluster::member::{MemberId, Point};
use isthmus_cluster::raft::{OpenError, RaftLog, RaftLogOptions};
use isthmus_core::Ledger;
use isthmus_storage::{
    LogId, SharedStorage, WriterEvent, checkpoint, pages, quarantine, repair_format,
};

use super::position::{self, Position};
use crate::numbers::PageNumbers;
use crate::pager::Pager;
use crate::recovery::{RecoveredLedger, RecoveryError, recover_member};
use crate::transfer;

/// What the start found, besides the ledger and the log.
pub(crate) struct Findings {
    pub(crate) position: Position,
    /// What is damaged, if anything.
    pub(crate) damage: Option<String>,
    /// Set if the log is intact, but the ledger is an empty placeholder.
    pub(crate) lost_ledger: Option<LostLedger>,
    /// Set while the data is quarantined.
    pub(crate) vote_floor: Option<LogId>,
}

/// What is known of a ledger that cannot be recovered.
pub(crate) struct LostLedger {
    /// Where consensus starts.
    pub(crate) point: Point,
    /// The entry that its replacement must include.
    pub(crate) needed: u64,
    /// The page files that it may have used.
    pub(crate) page_files: BTreeSet<u64>,
}

/// As [`recover_member`], but damage is no error if other voters can repair it.
pub(crate) fn recover(
    storage: &SharedStorage,
    options: &RaftLogOptions,
    member: MemberId,
    verified_bytes: u64,
    on_event: &(impl FnMut(WriterEvent) + Clone + Send + 'static),
) -> Result<(RecoveredLedger, RaftLog, Findings), RecoveryError> {
    let position = position::load(&**storage)?;
    let is_repairable = super::is_enabled() && position != Position::Alone;
    if is_repairable && repair_format(&**storage)? {
        tracing::warn!("rewrote the damaged file FORMAT. Check this node's disk");
    }
    let attempt =
        || recover_member(storage, options.clone(), member, verified_bytes, on_event.clone());
    let (mut damage, mut lost_ledger) = (None, None);
    let (recovered, log) = match attempt() {
        Ok(recovered) => recovered,
        Err(error) => {
            damage = Some(damage_in(&error).filter(|_| is_repairable).ok_or(error)?);
            match open_log(storage, options, &position, on_event.clone())? {
                Some((log, lost)) => (placeholder(storage, member, lost_ledger.insert(lost))?, log),
                None => {
                    quarantine::begin(storage, &options.log)?;
                    transfer::has_installed(&**storage)?;
                    attempt()?
                }
            }
        }
    };
    let vote_floor = quarantine::vote_floor(&**storage)?;
    let interrupted = vote_floor.map(|_| "the log was damaged before the last restart".to_owned());
    let damage = damage.or(interrupted);
    if damage.is_none() {
        // A crash may have interrupted the cleanup after a repair.
        quarantine::end(&**storage)?;
    }
    Ok((recovered, log, Findings { position, damage, lost_ledger, vote_floor }))
}

/// Describes `error` if it is damage.
fn damage_in(error: &RecoveryError) -> Option<String> {
    match error {
        RecoveryError::Storage(error)
        | RecoveryError::Noted(error)
        | RecoveryError::Log(OpenError::Log(error)) => error.damage(),
        RecoveryError::CheckpointRead { .. } => Some(error.to_string()),
        RecoveryError::Gap { .. } => Some("the newest checkpoint is missing".to_owned()),
        RecoveryError::Short { .. } => Some("log segments are missing".to_owned()),
        RecoveryError::Missing { index, what } => Some(format!("checkpoint at {index}: {what}")),
        _ => None,
    }
}

/// Opens the log, if it is intact and continues from `position`.
fn open_log(
    storage: &SharedStorage,
    options: &RaftLogOptions,
    position: &Position,
    on_event: impl FnMut(WriterEvent) + Send + 'static,
) -> Result<Option<(RaftLog, LostLedger)>, RecoveryError> {
    let Position::At(point) = position else { return Ok(None) };
    let (log, found) = match RaftLog::open(SharedStorage::clone(storage), options.clone(), on_event)
    {
        Err(OpenError::Log(error)) if error.damage().is_some() => return Ok(None),
        opened => opened?,
    };
    let needed = checkpoint::newest_index(&**storage)?.max(point.index);
    if log.file().term_of(point.index) != Some(point.term) || found.last.index < needed {
        log.close()?;
        return Ok(None);
    }
    let page_files = pages::list(&**storage)?.into_iter().collect();
    Ok(Some((log, LostLedger { point: point.clone(), needed, page_files })))
}

fn placeholder(
    storage: &SharedStorage,
    member: MemberId,
    lost: &LostLedger,
) -> Result<RecoveredLedger, RecoveryError> {
    Ok(RecoveredLedger {
        ledger: Ledger::new(),
        applied: LogId { index: lost.point.index, term: lost.point.term },
        checkpoint: None,
        extents: Vec::new(),
        log_bytes: 0,
        pager: Pager::default(),
        verified: BTreeSet::new(),
        numbers: PageNumbers::open(storage, member, &pages::list(&**storage)?)?,
    })
}
