//! The encryption status of a node, as the API shows it.

use isthmus_api::encryption::{
    DataKeyUsage, EncryptionDetails, EncryptionState, EncryptionSummary, KeyProblems,
    NodeEncryptionStatus,
};
use isthmus_broker::EncryptionStatus;

pub(super) fn state(status: &EncryptionStatus) -> EncryptionState {
    match (status.active.is_some(), status.is_converting) {
        (false, false) => EncryptionState::Plain,
        (false, true) => EncryptionState::Decrypting,
        (true, false) => EncryptionState::Encrypted,
        (true, true) if status.plain.files > 0 || status.keys.len() == 1 => {
            EncryptionState::Encrypting
        }
        (true, true) => EncryptionState::ReEncrypting,
    }
}

pub(super) fn summary(status: &EncryptionStatus, key_problems: KeyProblems) -> EncryptionSummary {
    let (all, remaining) = (status.plain.bytes + encrypted_bytes(status), status.outdated.bytes);
    // 100 only once the old keys are dropped, too.
    let percent = (all.saturating_sub(remaining) * 100 / all.max(1)).min(99);
    EncryptionSummary {
        state: state(status),
        remaining_bytes: remaining,
        percent_done: if status.is_converting { percent } else { 100 },
        error: status.error.clone(),
        key_problems,
    }
}

pub(super) fn encrypted_bytes(status: &EncryptionStatus) -> u64 {
    status.keys.iter().map(|(_, files)| files.bytes).sum()
}

/// The summary, with the files of each key.
pub(super) fn show(
    status: &EncryptionStatus,
    key_problems: KeyProblems,
    is_tested: bool,
) -> NodeEncryptionStatus {
    let keys = status.keys.iter().map(|(key, files)| DataKeyUsage {
        id: key.id.to_string(),
        created_at: key.created_ms,
        master_key: key.wrapping.master.clone(),
        active: Some(key.id) == status.active,
        files: files.files,
        bytes: files.bytes,
    });
    let summary = summary(status, key_problems);
    let details = EncryptionDetails {
        keys: keys.collect(),
        recovery_key: status.recovery_key.clone(),
        master_key_tested: is_tested && !status.keys.is_empty(),
        key_problems: summary.key_problems,
        plain_files: status.plain.files,
        plain_bytes: status.plain.bytes,
        encrypted_bytes: encrypted_bytes(status),
        remaining_files: status.outdated.files,
        remaining_bytes: summary.remaining_bytes,
        percent_done: summary.percent_done,
    };
    NodeEncryptionStatus { state: summary.state, error: summary.error, details: Some(details) }
}
