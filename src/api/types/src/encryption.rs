//! Encryption at rest.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionReport {
    pub nodes: Vec<NodeEncryption>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeEncryption {
    pub name: String,
    /// The node's number; null without a cluster.
    pub node: Option<u16>,
    #[serde(flatten)]
    pub status: NodeEncryptionStatus,
}

/// What a node reports about its encryption, also to other nodes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeEncryptionStatus {
    pub state: EncryptionState,
    /// Why the node is unreachable, or why its conversion fails.
    pub error: Option<String>,
    /// Absent if the node is unreachable.
    #[serde(flatten)]
    pub details: Option<EncryptionDetails>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionDetails {
    pub keys: Vec<DataKeyUsage>,
    /// The name of the recovery key that opens the node's data.
    pub recovery_key: Option<String>,
    /// Whether the master key was tested for this response.
    pub master_key_tested: bool,
    pub key_problems: KeyProblems,
    pub plain_files: u64,
    pub plain_bytes: u64,
    pub encrypted_bytes: u64,
    pub remaining_files: u64,
    pub remaining_bytes: u64,
    pub percent_done: u64,
}

/// The encryption of a node in `/api/nodes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionSummary {
    pub state: EncryptionState,
    pub remaining_bytes: u64,
    pub percent_done: u64,
    pub error: Option<String>,
    pub key_problems: KeyProblems,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EncryptionState {
    #[default]
    Plain,
    Encrypting,
    Encrypted,
    ReEncrypting,
    Decrypting,
    Unreachable,
}

impl EncryptionState {
    /// Whether new files are encrypted.
    #[must_use]
    pub fn is_enabled(self) -> bool {
        matches!(self, Self::Encrypting | Self::Encrypted | Self::ReEncrypting)
    }

    /// Whether existing files are being rewritten.
    #[must_use]
    pub fn is_converting(self) -> bool {
        matches!(self, Self::Encrypting | Self::ReEncrypting | Self::Decrypting)
    }
}

/// What is wrong with a node's master key or scheduled rotation. The texts contain no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyProblems {
    /// Why the next start would not find the master key that the data needs.
    pub missing_master_key: Option<String>,
    /// Why the key service was unavailable at the last test. The next start would wait for it.
    pub key_service_error: Option<String>,
    /// The name of a new master key that does not wrap the data keys yet.
    pub unused_master_key: Option<String>,
    /// Why the rotation by age fails.
    pub rotation_error: Option<String>,
}

impl KeyProblems {
    /// Why the node could not start now.
    #[must_use]
    pub fn master_key_error(&self) -> Option<&String> {
        self.missing_master_key.as_ref().or(self.key_service_error.as_ref())
    }
}

/// A data key, and the files that it encrypts.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DataKeyUsage {
    pub id: String,
    /// In milliseconds since 1970.
    pub created_at: u64,
    pub master_key: String,
    pub active: bool,
    pub files: u64,
    pub bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
// A misspelled field must not rotate the keys of all nodes.
#[serde(deny_unknown_fields)]
#[schemars(example = json!({}))]
pub struct RotateEncryptionKey {
    /// A node's name or number; all nodes by default.
    #[serde(default)]
    #[schemars(extend("type" = ["string", "integer", "null"]))]
    pub node: Value,
}

/// The result of a rotation. It has `error` and `reason` if any node failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionRotation {
    pub nodes: Vec<NodeKeyRotation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeKeyRotation {
    pub name: String,
    pub node: Option<u16>,
    pub rotated: bool,
    /// Only when the data key is rotated: the new one, or null after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_key: Option<Option<String>>,
    /// Only when the master key is rotated: the current one, or null after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master_key: Option<Option<String>>,
    pub error: Option<String>,
}
