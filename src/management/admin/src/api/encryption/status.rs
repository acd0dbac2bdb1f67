//! The encryption status of a node, as the API shows it.

use isthmus_broker::EncryptionStatus;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// What is wrong with a node's master key or scheduled rotation. The texts contain no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyProblems {
    /// Why the next start would not find the master key that the data needs.
    pub missing_master_key: Option<String>,
    /// The name of a new master key that does not wrap the data keys yet.
    pub unused_master_key: Option<String>,
    /// Why the rotation by age fails.
    pub rotation_error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::api) enum NodeState {
    #[default]
    Plain,
    Encrypting,
    Encrypted,
    ReEncrypting,
    Decrypting,
}

impl NodeState {
    pub(super) fn of(status: &EncryptionStatus) -> NodeState {
        match (status.active.is_some(), status.is_converting) {
            (false, false) => NodeState::Plain,
            (false, true) => NodeState::Decrypting,
            (true, false) => NodeState::Encrypted,
            (true, true) if status.plain.files > 0 || status.keys.len() == 1 => {
                NodeState::Encrypting
            }
            (true, true) => NodeState::ReEncrypting,
        }
    }

    /// Whether new files are encrypted.
    pub(in crate::api) fn is_enabled(self) -> bool {
        !matches!(self, NodeState::Plain | NodeState::Decrypting)
    }
}

/// What health findings need. `/api/nodes` has it too. The default is a plain node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::api) struct Summary {
    pub(in crate::api) state: NodeState,
    pub(in crate::api) remaining_bytes: u64,
    pub(in crate::api) percent_done: u64,
    pub(in crate::api) error: Option<String>,
    pub(in crate::api) key_problems: KeyProblems,
}

impl Summary {
    pub(super) fn of(status: &EncryptionStatus, key_problems: KeyProblems) -> Summary {
        let (all, remaining) =
            (status.plain.bytes + encrypted_bytes(status), status.outdated.bytes);
        // 100 only once the old keys are dropped, too.
        let percent = (all.saturating_sub(remaining) * 100 / all.max(1)).min(99);
        Summary {
            state: NodeState::of(status),
            remaining_bytes: remaining,
            percent_done: if status.is_converting { percent } else { 100 },
            error: status.error.clone(),
            key_problems,
        }
    }
}

pub(super) fn encrypted_bytes(status: &EncryptionStatus) -> u64 {
    status.keys.iter().map(|(_, files)| files.bytes).sum()
}

/// The summary, with the files of each key.
pub(super) fn show(status: &EncryptionStatus, key_problems: KeyProblems) -> Value {
    let keys = status.keys.iter().map(|(key, files)| {
        json!({
            "id": key.id.to_string(),
            "created_at": key.created_ms,
            "master_key": key.wrapping.master,
            "active": Some(key.id) == status.active,
            "files": files.files,
            "bytes": files.bytes,
        })
    });
    let mut shown = json!(Summary::of(status, key_problems));
    shown["keys"] = keys.collect();
    shown["plain_files"] = status.plain.files.into();
    shown["plain_bytes"] = status.plain.bytes.into();
    shown["encrypted_bytes"] = encrypted_bytes(status).into();
    shown["remaining_files"] = status.outdated.files.into();
    shown
}
