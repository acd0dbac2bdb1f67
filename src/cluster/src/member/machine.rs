//! openraft's state machine, which passes committed entries to the [`StateMachine`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::history::History;
use super::{Committed, Content, Point, StateMachine};
use crate::raft::convert::{id_from_log, id_to_log, invalid};
use crate::raft::{RaftLogEntry, RaftLogId, RaftTypes, SnapshotData, membership};
use isthmus_storage::LogId;

type Snapshot = SnapshotOf<RaftTypes, SnapshotData>;

/// How many entries are passed on at once.
const ENTRIES_MAX: usize = 256;

/// Adapts a [`StateMachine`] to openraft.
pub struct Machine {
    state_machine: Arc<dyn StateMachine>,
    /// Whether openraft is built. Before that it requests a snapshot only to read its metadata,
    /// afterwards only to send it.
    is_built: Arc<AtomicBool>,
    pub(super) history: Arc<Mutex<History>>,
}

impl Machine {
    /// The caller sets `is_built` as soon as openraft is built. A restarted leader may have to send
    /// a snapshot to other voters before it can commit and apply anything.
    pub(super) fn new(state_machine: Arc<dyn StateMachine>, is_built: Arc<AtomicBool>) -> Machine {
        Machine { state_machine, is_built, history: Arc::default() }
    }

    async fn pass_on(&self, entries: Vec<Committed>) {
        {
            let (mut history, now) = (self.history.lock(), Instant::now());
            for entry in &entries {
                let bytes = match &entry.content {
                    Content::Blank => 0,
                    Content::Proposal(payload) | Content::Members(payload) => payload.len(),
                };
                history.add(entry.index, bytes as u64, now);
            }
        }
        self.state_machine.apply(entries).await;
    }
}

pub(super) fn committed_of(entry: RaftLogEntry) -> Committed {
    let LogId { index, term } = id_to_log(&entry.log_id);
    let content = match entry.payload {
        EntryPayload::Blank => Content::Blank,
        EntryPayload::Normal(proposal) => Content::Proposal(proposal.0),
        EntryPayload::Membership(members) => Content::Members(membership::encode(&members).into()),
    };
    Committed { index, term, content }
}

/// The metadata of a snapshot at `point`.
fn meta_of(point: &Point) -> io::Result<SnapshotMetaOf<RaftTypes>> {
    Ok(SnapshotMetaOf::<RaftTypes> {
        last_log_id: id_from_log(LogId { term: point.term, index: point.index }),
        last_membership: membership_of(point)?,
    })
}

fn membership_of(point: &Point) -> io::Result<StoredMembershipOf<RaftTypes>> {
    let Some((index, term, members)) = &point.members else {
        return Ok(StoredMembershipOf::<RaftTypes>::default());
    };
    let id = id_from_log(LogId { term: *term, index: *index });
    let members = membership::decode(members)
        .map_err(|error| invalid(format!("invalid membership as of entry {index}: {error}")))?;
    Ok(StoredMembershipOf::<RaftTypes>::new(id, members))
}

/// The content of a snapshot of which openraft only needs the metadata.
fn nothing_to_send() -> SnapshotData {
    SnapshotData::Outgoing(Box::new(|_| mpsc::channel(1).1))
}

/// Presents the newest checkpoint to openraft as a snapshot, so that openraft purges the log.
pub struct Builder(Arc<dyn StateMachine>);

impl RaftSnapshotBuilder<RaftTypes> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let none = || io::Error::other("no checkpoint was written yet");
        let point = self.0.checkpoint().ok_or_else(none)?;
        Ok(Snapshot { meta: meta_of(&point)?, snapshot: nothing_to_send() })
    }
}

impl RaftStateMachine<RaftTypes> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<RaftLogId>, StoredMembershipOf<RaftTypes>), io::Error> {
        let meta = meta_of(&self.state_machine.start())?;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let mut gathered = Vec::new();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            gathered.push(committed_of(entry));
            // Callers only wait until openraft has accepted the proposal.
            if let Some(responder) = responder {
                responder.send(());
            }
            if gathered.len() >= ENTRIES_MAX {
                self.pass_on(std::mem::take(&mut gathered)).await;
            }
        }
        if !gathered.is_empty() {
            self.pass_on(gathered).await;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        self.state_machine.checkpoint().map(|_| Builder(Arc::clone(&self.state_machine)))
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(Arc::clone(&self.state_machine))
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<RaftTypes>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Staged(install) = snapshot else {
            return Err(io::Error::other("cannot install a snapshot that was not received"));
        };
        install().await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        if !self.is_built.load(Ordering::Acquire) {
            // openraft only reads the metadata.
            let Some(point) = self.state_machine.checkpoint() else { return Ok(None) };
            return Ok(Some(Snapshot { meta: meta_of(&point)?, snapshot: nothing_to_send() }));
        }
        let (point, outgoing) = self.state_machine.send_snapshot().await?;
        Ok(Some(Snapshot { meta: meta_of(&point)?, snapshot: SnapshotData::Outgoing(outgoing) }))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use openraft::storage::RaftStateMachine;

    use super::*;
    use crate::raft::{Chunk, Outgoing};

    /// Has a checkpoint, and applies nothing.
    struct Idle;

    impl StateMachine for Idle {
        fn start(&self) -> Point {
            Point { index: 7, term: 2, members: None }
        }

        fn apply(&self, _entries: Vec<Committed>) -> BoxFuture<'_, ()> {
            Box::pin(std::future::ready(()))
        }

        fn checkpoint(&self) -> Option<Point> {
            Some(self.start())
        }

        fn send_snapshot(&self) -> BoxFuture<'_, io::Result<(Point, Outgoing)>> {
            let (sender, chunks) = mpsc::channel(1);
            sender.try_send(Ok(Chunk::End)).expect("there is room");
            let outgoing: Outgoing = Box::new(|_| chunks);
            Box::pin(std::future::ready(Ok((self.start(), outgoing))))
        }
    }

    /// Whether the current snapshot has anything in it.
    async fn is_there(machine: &mut Machine) -> bool {
        let snapshot = machine.get_current_snapshot().await.expect("it can be had");
        let snapshot = snapshot.expect("there is a checkpoint").snapshot;
        let SnapshotData::Outgoing(outgoing) = snapshot else { panic!("one to be sent") };
        outgoing(bytes::Bytes::new()).recv().await.is_some()
    }

    #[tokio::test]
    async fn sends_a_snapshot_before_applying_entries() {
        let is_built = Arc::new(AtomicBool::new(false));
        let mut machine = Machine::new(Arc::new(Idle), Arc::clone(&is_built));
        assert!(!is_there(&mut machine).await, "openraft only reads the metadata");
        is_built.store(true, Ordering::Release);
        assert!(is_there(&mut machine).await);
    }
}
