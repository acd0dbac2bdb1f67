//! Requests that wait in their session, or continue in a later turn.

use std::collections::VecDeque;

use isthmus_model::{Command, CommandError, SessionId, Token, TransactionId};

use super::Sessions;
use crate::dispatcher::cleanup::DepartureProgress;
use crate::dispatcher::commands::VhostDeletion;
use crate::dispatcher::delivery::PurgeProgress;
use crate::dispatcher::ingress::{PublishProgress, RecallProgress};
use crate::dispatcher::topology::QueueSearch;

/// Requests that wait, in the order in which they are executed.
pub(crate) type Requests = VecDeque<Request>;

/// What waits in a session.
#[derive(Debug)]
pub(crate) enum Request {
    /// A command, or what is left to do of it.
    Command(Command),
    /// A command that was refused before it came here; it is answered in its turn.
    Refused { token: Token, error: CommandError, transaction: Option<TransactionId> },
    /// A publish or commit that waits for its fan-out.
    Publish(Box<PublishProgress>),
    /// A recall that goes on.
    Recall(Box<RecallProgress>),
    /// A purge that goes on.
    Purge(Box<PurgeProgress>),
    /// The deletion of a virtual host that goes on.
    DeleteVhost(Box<VhostDeletion>),
    /// A search for queues that goes on.
    FindQueues(Box<QueueSearch>),
    /// The connection has ended; nothing comes behind this.
    Leave(Box<DepartureProgress>),
}

/// When a request goes on that was begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResumeOn {
    /// With the next turn.
    NextTurn,
    /// Once its pages are in memory.
    PagesLoaded,
    /// Once messages may be moved (`Turn::may_move`).
    MovesAllowed,
    /// Once its fan-out is placed (`Ingress::await_fan_outs`).
    FanOutPlaced,
}

impl Sessions {
    /// Puts back what is left to do of a request, ahead of all that its session asked for since.
    pub(crate) fn suspend(&mut self, id: SessionId, rest: Request, when: ResumeOn) {
        let Some(session) = self.table.get_mut(&id) else { return };
        session.waiting.get_or_insert_default().push_front(rest);
        self.unfinished.insert(id);
        match when {
            ResumeOn::NextTurn => self.suspended.add(id, false),
            ResumeOn::PagesLoaded => self.suspended.add(id, true),
            ResumeOn::MovesAllowed => self.suspended.add_mover(id),
            ResumeOn::FanOutPlaced => {}
        }
    }

    /// Whether a session waits to move messages, and `command` is of a kind that need not wait behind
    /// that.
    pub(crate) fn may_pass_rejections(&self, id: SessionId, command: &Command) -> bool {
        self.suspended.waits_to_move(id)
            && matches!(
                command,
                Command::Settle { transaction: None, .. }
                    | Command::Credit { .. }
                    | Command::Window { .. }
                    | Command::Extend { .. }
                    | Command::Detach { .. }
            )
    }
}
