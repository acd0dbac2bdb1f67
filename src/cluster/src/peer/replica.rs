//! The leader's side of the link to a disaster-recovery replica, which may be distant and slow.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{pool::Peer, rpc::Append};
use crate::raft::convert::id_to_log;

/// How long a replica may take to answer an append. No commit or election waits for it.
pub(super) const STALL: Duration = Duration::from_secs(15);

/// How often an unreachable replica that needs a snapshot is dialled.
const DIAL_EVERY: Duration = Duration::from_secs(1);

/// The last entry that is no longer kept for replicas. Clones share it.
///
/// openraft does not purge entries that it is sending, so a slow replica could fill the leader's
/// disk. Appends from before this entry fail instead, and the replica gets a snapshot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cutoff(Arc<AtomicU64>);

impl Cutoff {
    pub(crate) fn raise(&self, index: u64) {
        self.0.fetch_max(index, Ordering::Relaxed);
    }

    pub(super) fn check(&self, append: &Append) -> io::Result<()> {
        let before = append.prev_log_id.as_ref().map_or(0, |id| id_to_log(id).index);
        if !append.entries.is_empty() && before < self.0.load(Ordering::Relaxed) {
            return Err(io::Error::other("the replica is too far behind and needs a snapshot"));
        }
        Ok(())
    }
}

/// Waits until the replica accepts a connection. openraft copies the ledger for each attempt to
/// send a snapshot, and a replica may be away for days.
pub(super) async fn wait_until_reachable(peer: &Arc<Peer>) {
    loop {
        match peer.take().await {
            Ok(conn) => return peer.put(conn),
            Err(_) => tokio::time::sleep(DIAL_EVERY).await,
        }
    }
}
