//! What only a node itself knows about its ability to serve clients, restart and take over.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A node's files, limits and settings. The leader turns them into findings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// Its release.
    pub version: String,
    /// The certificates and revocation lists in use.
    pub expiries: Vec<Expiry>,
    /// The subjects of the latest expired certificates that it has refused clients for.
    pub expired_clients: Vec<String>,
    /// Why changed certificate files could not be loaded.
    pub reload_errors: Vec<String>,
    /// Why the configuration of another broker, which it runs, could not be applied.
    pub source_error: Option<String>,
    /// Open client connections, and their limit.
    pub connections: (u64, u64),
    /// Open file descriptors, and their limit.
    pub files: Option<(u64, u64)>,
    /// Its free disk space.
    pub free_bytes: Option<u64>,
    /// The space that a repair from the other members would need.
    pub repair_bytes: u64,
    /// It lacks the secret of the key ring.
    pub is_key_ring_locked: bool,
    /// The IDs of its OAuth 2.0 signing keys.
    pub signing_key_ids: BTreeSet<String>,
    /// Why it cannot refresh those keys.
    pub signing_key_error: Option<String>,
    /// Its `cluster.nodes` names no other node.
    pub lists_only_itself: bool,
    /// The tasks that have panicked recently, with their totals since the start.
    pub failed_tasks: BTreeMap<String, u64>,
    /// Digests of the settings that must agree, by key. They are comparable within one release.
    pub settings: BTreeMap<String, u32>,
}

/// When a certificate or a revocation list expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// What it is for: `certificate`, `client_ca`, `revocation_list`, `cluster_certificate` or
    /// `cluster_ca`.
    pub kind: String,
    /// The file's name, without its directory.
    pub file: String,
    /// In seconds since 1970.
    pub at_s: i64,
}
