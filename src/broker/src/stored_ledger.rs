//! The ledger in a data directory or backup, read without a broker and without a change.

use isthmus_cluster::raft::member_ids;
use isthmus_core::Ledger;
use isthmus_storage::SharedStorage;

use crate::offline::trial_start;
use crate::recovery::RecoveryError;

/// The ledger as a start would find it, before any conversion.
pub struct StoredLedger {
    /// It includes all entries of the log, even those that a cluster has not committed yet.
    pub ledger: Ledger,
    /// Whether other nodes share the log.
    pub has_peers: bool,
}

impl StoredLedger {
    /// Reads the checkpoint and the log, and takes no lock. Blocks.
    ///
    /// # Errors
    /// If the data is damaged or cannot be read. It can also look damaged while a broker changes it.
    pub fn read(storage: SharedStorage) -> Result<StoredLedger, RecoveryError> {
        let ledger = trial_start(storage)?.0.ledger;
        let members = ledger.members().map(|members| member_ids(&members.members)).transpose();
        let members = members.map_err(|error| RecoveryError::Member(error.to_string()))?;
        Ok(StoredLedger { has_peers: members.is_some_and(|members| members.len() > 1), ledger })
    }
}
