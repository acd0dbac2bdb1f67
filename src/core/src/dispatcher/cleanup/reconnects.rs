//! Requests that wait for the cleanup of a closed connection or cancelled consumer.
//!
//! A client is told at once that its connection is closed or its consumer cancelled, though the
//! cleanup may take several turns ([`super::departures`]). If it comes back in the meantime, it must not
//! find its queue locked, nor lose an auto-delete queue or exchange that it has just declared again.

use isthmus_model::{Command, Destination, Lifetime, QueueDef, QueueId, SessionId, TopologyChange};

use crate::dispatcher::Dispatcher;

/// What a command declares, looks up, deletes or consumes from.
enum Subject<'c> {
    /// A queue, and whether the command declares it.
    Queue { name: &'c str, is_declared: bool },
    /// An exchange, and whether the command depends on its having no bindings.
    Exchange { name: &'c str, if_unused: bool },
}

impl Subject<'_> {
    fn of(command: &Command) -> Option<Subject<'_>> {
        let change = match command {
            Command::Attach(attach) => {
                return Some(Subject::Queue { name: &attach.queue, is_declared: false });
            }
            Command::Topology { change, .. } => change,
            _ => return None,
        };
        match change {
            TopologyChange::DeclareQueue(def)
            | TopologyChange::DeclareQueueFor { def, .. }
            | TopologyChange::DeclareQueueWith { def, .. }
            | TopologyChange::DeclareOwnQueue(def) => {
                Some(Subject::Queue { name: &def.name, is_declared: true })
            }
            TopologyChange::LookUpQueue { name }
            | TopologyChange::LookUpSendTarget(QueueDef { name, .. })
            | TopologyChange::DeleteQueue { name, .. } => {
                Some(Subject::Queue { name, is_declared: false })
            }
            TopologyChange::DeclareExchange(def) => {
                Some(Subject::Exchange { name: &def.name, if_unused: false })
            }
            TopologyChange::LookUpExchange { name } => {
                Some(Subject::Exchange { name, if_unused: false })
            }
            TopologyChange::DeleteExchange { name, if_unused: true } => {
                Some(Subject::Exchange { name, if_unused: true })
            }
            _ => None,
        }
    }
}

impl Dispatcher {
    /// Whether `command` has to wait for the next turn.
    pub(crate) fn waits_for_cleanup(&mut self, id: SessionId, command: &Command) -> bool {
        let is_cleaning_up = !self.cleanup.departing.is_empty() || self.catalog.has_dying();
        is_cleaning_up && self.conflicts_with_cleanup(id, command).unwrap_or(false)
    }

    /// `None` if the command names nothing that exists.
    #[cold]
    fn conflicts_with_cleanup(&mut self, id: SessionId, command: &Command) -> Option<bool> {
        // A session that is closing has no later turn.
        let vhost = &self.sessions.get(id).filter(|session| !session.closing)?.vhost;
        match Subject::of(command)? {
            Subject::Queue { name, is_declared } => {
                let queue = self.catalog.topology().queue(vhost, name).ok()?.id;
                // A dying queue is not replaced at once: removing all of its bindings in one turn
                // would hold up everybody.
                Some(
                    self.is_used_by_closed_connection(queue)
                        || (is_declared && self.catalog.is_dying(queue)),
                )
            }
            Subject::Exchange { name, if_unused } => {
                if !if_unused && !self.catalog.topology().exchange(vhost, name).ok()?.auto_delete {
                    return Some(false);
                }
                // If its first binding stays, it is in use with or without the others.
                let first = self.catalog.topology().bindings_from(vhost, name).ok()?.next()?;
                let Destination::Queue(name) = &first.destination else { return Some(false) };
                let queue = self.catalog.topology().queue(vhost, name).ok()?.id;
                let is_left = self.is_used_by_closed_connection(queue);
                // A delete request gets its response only when the queue is gone.
                let is_dying =
                    self.catalog.is_dying(queue) && !self.catalog.is_deleted_by_client(queue);
                Some(is_left || is_dying || !self.queues.contains(queue))
            }
        }
    }

    /// Whether a connection that has ended still owns a queue or consumes from it. If such a connection
    /// has abandoned the queue, it is deleted now instead of some turns later.
    fn is_used_by_closed_connection(&mut self, id: QueueId) -> bool {
        let queue = self.queues.get(id).filter(|_| !self.catalog.is_dying(id));
        let Some(queue) = queue else { return false };
        // If the oldest consumer stays, the queue is in use with or without the others.
        let user = match queue.def.lifetime {
            Lifetime::Exclusive(owner) => Some(owner),
            _ => queue.consumers.iter().next().map(|key| self.consumers[key].session),
        };
        if user.is_none() {
            self.declarations().delete_if_abandoned(id);
            self.clean_up_deleted_queues();
        }
        user.is_some_and(|user| self.cleanup.departing.contains(&user))
    }
}
