//! Work on a queue that is usually left for the end of a turn, but must precede some commands.

use std::sync::Arc;

use isthmus_model::{Command, ManageOp, SessionId, TopologyChange, TransactOp};

use crate::Ledger;
use crate::dispatcher::Dispatcher;

/// The queue whose ready messages a command takes or counts.
fn queue_read_by(command: &Command) -> Option<&str> {
    Some(match command {
        Command::Attach(attach) => &attach.queue,
        Command::Take(take) => &take.queue,
        Command::Manage { op: ManageOp::Purge { queue }, .. } => queue,
        Command::Topology { change, .. } => match change {
            TopologyChange::DeclareQueue(def) | TopologyChange::DeclareQueueWith { def, .. } => {
                &def.name
            }
            TopologyChange::LookUpQueue { name } | TopologyChange::DeleteQueue { name, .. } => name,
            _ => return None,
        },
        _ => return None,
    })
}

impl Dispatcher {
    /// Serves the queue that a command reads, so that the command does not see messages which its
    /// length limit or a TTL of 0 removes in this turn.
    #[inline]
    pub(super) fn apply_limits_for(&mut self, ledger: &Ledger, id: SessionId, command: &Command) {
        let Some(name) = queue_read_by(command) else { return };
        let Some(session) = self.sessions.get(id) else { return };
        let Ok(entry) = self.catalog.topology().queue(&session.vhost, name) else { return };
        let queue = entry.id;
        if self.queues.get(queue).is_some_and(|it| it.dirty && it.has_unapplied_limits()) {
            self.turn.begin_epoch();
            self.serve_and_count(ledger, queue);
            self.clean_up_deleted_queues();
        }
    }

    /// Whether a command publishes to a queue that is still reading its backlog's deduplication keys.
    #[inline]
    pub(super) fn waits_for_keys(&mut self, id: SessionId, command: &Command) -> bool {
        (self.queues.are_reading_keys() || self.catalog.has_unmatched_queues())
            && self.paused.is_none()
            && self.publishes_to_unread_keys(id, command)
    }

    #[cold]
    fn publishes_to_unread_keys(&mut self, id: SessionId, command: &Command) -> bool {
        let Some(session) = self.sessions.get(id).filter(|it| !it.closing) else { return false };
        let (vhost, mut targets) = (Arc::clone(&session.vhost), Vec::new());
        match command {
            Command::Publish(publish) if publish.transaction.is_none() => {
                self.add_targets(&vhost, &publish.batch, &mut targets);
            }
            Command::Transact { op: TransactOp::Commit, .. } => {
                for batch in session.transactions.iter().flat_map(|open| open.batches()) {
                    self.add_targets(&vhost, batch, &mut targets);
                }
            }
            Command::Enqueue(enqueue) => {
                let queue = self.catalog.topology().queue(&vhost, &enqueue.queue);
                targets.extend(queue.map(|queue| queue.id));
            }
            _ => {}
        }
        targets.into_iter().any(|queue| {
            self.catalog.ensure_policies(&self.turn, &mut self.queues, queue);
            self.queues.is_reading_keys(queue)
        })
    }
}
