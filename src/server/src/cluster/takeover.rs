//! Carries a promotion or recovery across the node's restart, into the new cluster's audit log.

use std::net::SocketAddr;

use isthmus_admin::Api;
use isthmus_api::audit_log::AuditAction;
use isthmus_broker::cluster::peer::Identity;
use isthmus_broker::storage::{Error, Storage, small};
use serde::{Deserialize, Serialize};

const NAME: &str = "takeover";

#[derive(Serialize, Deserialize)]
pub(super) struct Takeover {
    /// The new cluster. If the node's identity names another one, the operation did not take effect.
    pub(super) cluster: String,
    pub(super) is_promotion: bool,
    pub(super) operator: SocketAddr,
}

impl Takeover {
    pub(super) fn save(&self, storage: &dyn Storage) -> Result<(), Error> {
        // These fields can always be serialized.
        small::write(storage, NAME, &serde_json::to_vec(self).unwrap_or_default())
    }
}

/// Moves a saved operation to the audit log.
pub(super) fn audit(storage: &dyn Storage, own: Identity, api: &Api) -> Result<(), Error> {
    let Some(content) = small::read(storage, NAME)? else { return Ok(()) };
    if let Ok(Takeover { cluster, is_promotion, operator }) = serde_json::from_slice(&content)
        && cluster == own.cluster.to_string()
    {
        let kind = if is_promotion { "replica_promotion" } else { "cluster_recovery" };
        api.audit_cluster(operator, AuditAction::Changed, kind, own.node);
    }
    small::remove(storage, NAME)
}
