//! Carries a promotion, a recovery or the end of a fence across restarts, into the audit log.

use std::net::SocketAddr;

use isthmus_admin::Api;
use isthmus_api::audit_log::AuditAction;
use isthmus_broker::cluster::peer::Identity;
use isthmus_broker::storage::{Error, SharedStorage, Storage, small};
use serde::{Deserialize, Serialize};

const NAME: &str = "takeover";

#[derive(Serialize, Deserialize)]
pub(super) struct Takeover {
    /// The new cluster. If the node's identity names another one, the operation did not take effect.
    pub(super) cluster: String,
    pub(super) operation: Operation,
    pub(super) operator: SocketAddr,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Operation {
    Promotion,
    Recovery,
    /// It is saved first, so it may not have taken effect.
    EndFence {
        successor: u16,
        is_done: bool,
    },
}

impl Takeover {
    pub(super) fn save(&self, storage: &dyn Storage) -> Result<(), Error> {
        // These fields can always be serialized.
        small::write(storage, NAME, &serde_json::to_vec(self).unwrap_or_default())
    }
}

/// Moves a saved operation to the audit log. The file stays until the entry is stored.
pub(super) fn audit(storage: &SharedStorage, own: Identity, api: &Api) -> Result<(), Error> {
    let Some(content) = small::read(&**storage, NAME)? else { return Ok(()) };
    let saved = serde_json::from_slice::<Takeover>(&content).ok();
    let Some(saved) = saved.filter(|it| it.cluster == own.cluster.to_string()) else {
        return small::remove(&**storage, NAME);
    };
    let (action, kind, node) = match saved.operation {
        Operation::Promotion => (AuditAction::Changed, "replica_promotion", own.node),
        Operation::Recovery => (AuditAction::Changed, "cluster_recovery", own.node),
        Operation::EndFence { successor, is_done } => {
            let action = if is_done { AuditAction::Deleted } else { AuditAction::Requested };
            (action, "cluster_fence", successor)
        }
    };
    let stored = api.audit_cluster(saved.operator, action, kind, node);
    let storage = SharedStorage::clone(storage);
    isthmus_tasks::reported("takeover-audit", async move {
        if stored.await {
            // If that fails, the next start repeats the entry.
            tokio::task::spawn_blocking(move || small::remove(&*storage, NAME).ok());
        }
    })
    .spawn();
    Ok(())
}
