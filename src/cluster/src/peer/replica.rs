//! The leader's side of the link to a disaster-recovery replica, which may be distant and slow.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, stream};
use openraft::{errors::RPCError, raft::StreamAppendError};
use tokio::task::JoinHandle;

use super::{
    append::{Run, unreachable},
    last_contact::LastContact,
    pool::Peer,
    rpc::{Append, Appended},
};
use crate::raft::{RaftLogId, RaftTypes, convert::id_to_log};

/// How long a replica may take to answer an append. No commit or election waits for it.
pub(super) const STALL: Duration = Duration::from_secs(15);

/// How often an unreachable replica that needs a snapshot is dialled.
const DIAL_EVERY: Duration = Duration::from_secs(1);

type Answer = Result<Option<Appended>, RPCError<RaftTypes>>;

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

/// Heartbeats that may take longer than their interval.
///
/// openraft abandons a heartbeat after one interval, which closes its connection. Here the
/// heartbeat continues in a task, and its answer counts for a later one. That is safe only because
/// no lease depends on a replica.
#[derive(Debug, Default)]
pub(super) struct Heartbeats(Option<(Option<RaftLogId>, JoinHandle<Answer>)>);

impl Heartbeats {
    /// Sends `request`, unless a heartbeat is in flight, and waits for the next answer.
    pub(super) async fn send(
        &mut self,
        peer: &Arc<Peer>,
        heard: &LastContact,
        request: Append,
    ) -> Answer {
        let position = request.prev_log_id;
        let (sent_at, task) = self.0.get_or_insert_with(|| {
            (
                position,
                isthmus_tasks::reported(
                    "replica-request",
                    exchange(Arc::clone(peer), heard.clone(), request),
                )
                .spawn(),
            )
        });
        let is_current = *sent_at == position;
        let answer = task.await;
        self.0 = None;
        match answer.map_err(|error| unreachable(&error.into()))? {
            // openraft would take it for a conflict at the current position.
            Ok(Some(Err(StreamAppendError::Conflict(_)))) if !is_current => Ok(None),
            answer => answer,
        }
    }
}

async fn exchange(peer: Arc<Peer>, heard: LastContact, request: Append) -> Answer {
    let conn = peer.take().await.map_err(|error| unreachable(&error))?;
    let mut run = Run::new(conn, peer, heard, stream::iter([request]));
    let answer = run.next().await.transpose()?;
    // Returns the connection to the pool.
    drop(run.next().await);
    Ok(answer)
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
