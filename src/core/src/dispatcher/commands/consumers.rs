//! Commands that attach and detach consumers.

use isthmus_model::{Attach, CommandError, ConsumerId, Reply, SessionId, Token, stream};

use crate::Ledger;
use crate::dispatcher::Dispatcher;
use crate::dispatcher::queues::is_search;

/// Refuses a consumer of an ordinary queue that expects a stream: it would remove what it replays.
fn check_not_for_stream(attach: &Attach) -> Result<(), CommandError> {
    match stream::CONSUMER_ARGUMENTS.iter().find(|name| attach.arguments.get(name).is_some()) {
        None => Ok(()),
        Some(name) => Err(CommandError::Precondition(format!(
            "invalid arg '{name}' for queue '{}': it is not a stream",
            attach.queue
        ))),
    }
}

impl Dispatcher {
    /// Begins to consume from a queue.
    pub(super) fn attach(&mut self, ledger: &Ledger, id: SessionId, attach: &Attach) {
        let queue = match is_search(attach) {
            true => self.catalog.searchable_queue(&self.sessions, id, &attach.queue),
            false => self.catalog.usable_queue(&self.sessions, id, &attach.queue).map(|it| it.0),
        };
        let result = queue.and_then(|queue| {
            if self.queues.is_stream(queue) {
                return self.stream_manager().attach(ledger, id, queue, attach);
            }
            check_not_for_stream(attach)?;
            let reclaims = attach.exclusive && self.clients.holds(&self.sessions, id, queue);
            let key = self.consumer_manager().add_consumer(id, queue, attach, reclaims)?;
            let consumed = self.queues.get(queue).filter(|_| !attach.look);
            if let Some(policy) = consumed.and_then(|queue| self.catalog.consumer_policy_at(queue))
            {
                self.consumer_manager().apply_policy(key, attach, policy);
            }
            Ok(())
        });
        self.sessions.answer(&mut self.turn, id, attach.token, result.map(|()| Reply::Attached));
    }

    /// Stops delivering to a consumer. Its unsettled deliveries stay with the session.
    pub(super) fn detach(&mut self, session: SessionId, token: Token, consumer: ConsumerId) {
        let key = self.sessions.get_mut(session).and_then(|s| s.consumers.remove(consumer));
        let queue = key.map(|key| self.consumer_manager().remove_consumer(key));
        self.sessions.answer(&mut self.turn, session, token, Ok(Reply::Ok));
        if let Some(queue) = queue {
            self.declarations().delete_if_abandoned(queue);
        }
    }
}
