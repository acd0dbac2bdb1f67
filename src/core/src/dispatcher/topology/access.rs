//! The parts of access control that need the dispatcher's state. Permissions themselves are checked
//! before a command arrives here.

use std::sync::Arc;

use isthmus_model::{
    Command, CommandError, JMS_SUBSCRIPTION_OWNER, JMS_SUBSCRIPTION_PREFIX, ManageOp, QueueId,
    SessionId, Token, TopologyChange,
};

use super::Catalog;
use crate::dispatcher::sessions::{Session, Sessions};
use crate::topology::HOLDING_PREFIX;

/// The queue that a command takes messages from or changes, and the command's token.
fn target_of(command: &Command) -> Option<(Token, &Arc<str>)> {
    use TopologyChange::{DeleteQueue, SetQueueAttributes};
    Some(match command {
        Command::Attach(attach) => (attach.token, &attach.queue),
        Command::Take(take) => (take.token, &take.queue),
        Command::Manage { token, op: ManageOp::Purge { queue } | ManageOp::PurgeAll { queue } } => {
            (*token, queue)
        }
        Command::Manage { token, op: ManageOp::Transfer(transfer) } => (*token, &transfer.from),
        Command::Topology {
            token,
            change: DeleteQueue { name, .. } | SetQueueAttributes { name, .. },
        } => (*token, name),
        _ => return None,
    })
}

impl Catalog {
    /// The refusal of a command that would reach a topic's messages through a queue.
    pub(crate) fn refuse_access(
        &self,
        sessions: &Sessions,
        id: SessionId,
        command: &Command,
    ) -> Option<(Token, CommandError)> {
        let (token, name) = target_of(command)?;
        let session = sessions.get(id)?;
        let refusal = self.refuse_unreadable_topic(&session.vhost, name, command);
        Some((token, refusal.or_else(|| self.refuse_foreign_subscription(session, name))?))
    }

    /// The refusal to use another user's JMS subscription as a queue. Sessions of the management API
    /// have no user, and pass.
    fn refuse_foreign_subscription(&self, session: &Session, name: &str) -> Option<CommandError> {
        if !name.starts_with(JMS_SUBSCRIPTION_PREFIX) || session.user.is_empty() {
            return None;
        }
        let queue = self.topology.queue(&session.vhost, name).ok()?;
        let owner = queue.def.arguments.get(JMS_SUBSCRIPTION_OWNER)?.as_str()?;
        if *owner == *session.user {
            return None;
        }
        Some(CommandError::Refused(format!("subscription '{name}' belongs to another user")))
    }

    /// A queue that the session may use.
    pub(crate) fn usable_queue(
        &self,
        sessions: &Sessions,
        id: SessionId,
        name: &str,
    ) -> Result<(QueueId, Arc<str>), CommandError> {
        let vhost = sessions.vhost_of(id)?;
        let entry = self.topology.queue_for(&vhost, name, id)?;
        if self.dying.contains(&entry.id) {
            let text = format!("no queue '{name}' in vhost '{vhost}'");
            return Err(CommandError::NotFound(text));
        }
        Ok((entry.id, Arc::clone(&entry.def.name)))
    }

    /// The same, or a holding queue, which nothing but a search may open.
    pub(crate) fn searchable_queue(
        &self,
        sessions: &Sessions,
        id: SessionId,
        name: &str,
    ) -> Result<QueueId, CommandError> {
        if name.starts_with(HOLDING_PREFIX) {
            return Ok(self.topology.queue(&sessions.vhost_of(id)?, name)?.id);
        }
        Ok(self.usable_queue(sessions, id, name)?.0)
    }
}
