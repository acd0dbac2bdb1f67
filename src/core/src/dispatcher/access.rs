//! The parts of access control that need the dispatcher's state. Permissions themselves are checked
//! before a command arrives here.

use std::collections::BTreeSet;
use std::sync::Arc;

use isthmus_model::{
    Action, Behaviour, Command, CommandError, Destination, JMS_SUBSCRIPTION_OWNER,
    JMS_SUBSCRIPTION_PREFIX, Lifetime, ManageOp, SessionId, Token, TopologyChange, Use,
};

use super::Dispatcher;
use crate::Ledger;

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

impl Dispatcher {
    /// The refusal of a command that uses another user's JMS subscription as a queue. Sessions of the
    /// management API have no user, and pass.
    pub(super) fn refuse_foreign_subscription(
        &self,
        ledger: &Ledger,
        id: SessionId,
        command: &Command,
    ) -> Option<(Token, CommandError)> {
        let (token, name) =
            target_of(command).filter(|(_, name)| name.starts_with(JMS_SUBSCRIPTION_PREFIX))?;
        let session = self.sessions.get(&id).filter(|session| !session.user.is_empty())?;
        let queue = self.topology.queue(&session.vhost, name).ok()?;
        let owner = queue.def.arguments.get(JMS_SUBSCRIPTION_OWNER)?.as_str()?;
        if *owner == *session.user || !ledger.settings().is_enabled(Behaviour::PrivateSubscriptions)
        {
            return None;
        }
        Some((
            token,
            CommandError::Refused(format!("subscription '{name}' belongs to another user")),
        ))
    }

    /// See [`TopologyChange::ListUses`](isthmus_model::TopologyChange::ListUses).
    pub(super) fn uses_of(&self, id: SessionId, subscription_prefixes: &[&str]) -> Vec<Use> {
        let Some(session) = self.sessions.get(&id) else { return Vec::new() };
        let consumers = session.consumers.values().filter_map(|key| self.consumers.get(*key));
        let queues: BTreeSet<_> = consumers.map(|consumer| consumer.queue).collect();
        let mut uses = Vec::new();
        for queue in queues.iter().filter_map(|queue| self.queues.get(queue)) {
            let name = &queue.def.name;
            uses.push(Use::Queue(Action::Read, Arc::clone(name)));
            // The bindings of other queues are shared topology, which anybody may have created.
            if matches!(queue.def.lifetime, Lifetime::Exclusive(_))
                || subscription_prefixes.iter().any(|prefix| name.starts_with(prefix))
            {
                let destination = Destination::Queue(Arc::clone(name));
                let bindings = self.topology.bindings_to(&session.vhost, &destination);
                uses.extend(bindings.into_iter().flatten().map(|def| {
                    Use::Topic(Action::Read, Arc::clone(&def.source), Arc::clone(&def.routing_key))
                }));
            }
        }
        let client = session.client.as_ref().and_then(|open| self.clients.lasting.get(&open.key));
        if let Some(will) = client.and_then(|client| client.will.as_ref()) {
            uses.extend(will.batch.records.iter().map(|record| {
                let (exchange, key) = (will.batch.exchange(record), will.batch.routing_key(record));
                Use::Topic(Action::Write, exchange.into(), key.into())
            }));
        }
        uses
    }
}
