//! Purges the log of a member after a checkpoint, except for what replicas still need.

use std::sync::{Arc, Weak};

use tokio::sync::{mpsc, oneshot};

use super::repair::Repair;
use crate::driver::Driver;
use crate::engine::Input;

/// A durable checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Checkpointed {
    /// The last entry that it includes.
    pub(crate) index: u64,
    /// The last entry that may be purged.
    pub(crate) purged_to: u64,
    /// Entries up to this one are kept for nobody: their segments have an outdated key, or a node
    /// has no space for them.
    pub(crate) outdated_upto: u64,
}

/// Reports checkpoints to consensus. A leader keeps up to `replica_log_bytes` for its replicas, so
/// that the entries after a snapshot are still there when it has arrived.
pub(super) async fn report(
    repair: Arc<Repair>,
    driver: Weak<dyn Driver>,
    mut checkpoints: mpsc::UnboundedReceiver<Checkpointed>,
    replica_log_bytes: u64,
) {
    let member = &repair.member;
    while let Some(Checkpointed { index, mut purged_to, outdated_upto }) = checkpoints.recv().await
    {
        repair.save_position().await;
        let mut cutoff = 0;
        if let Some(replicated) = member.replicated_upto() {
            let Some(expendable) = expendable_upto(&driver, replica_log_bytes).await else {
                return;
            };
            cutoff = purged_to.min(expendable);
            purged_to = purged_to.min(replicated.max(expendable).max(outdated_upto));
        }
        if member.checkpointed(index, purged_to).await.is_err() {
            return;
        }
        member.cut_off_replicas(cutoff);
    }
}

/// Asks the engine; `None` if it is gone.
async fn expendable_upto(driver: &Weak<dyn Driver>, kept_bytes: u64) -> Option<u64> {
    let (tell, told) = oneshot::channel();
    driver.upgrade()?.submit(Input::Inspect(Box::new(move |engine| {
        // Nobody listens any more only when the process is about to end.
        tell.send(engine.expendable_upto(kept_bytes)).ok();
    })));
    told.await.ok()
}
