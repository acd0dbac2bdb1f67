//! Queues that persistent sessions hold.

use isthmus_model::{CommandError, QueueId, SessionId};

use super::{ClientManager, ClientSessions, OpenClient};
use crate::clients::ClientChange;
use crate::dispatcher::sessions::Sessions;

impl ClientManager<'_> {
    /// Lets the persistent session of a connection hold a queue. A session that ends with its connection
    /// holds none.
    pub(crate) fn hold(&mut self, id: SessionId, queue: QueueId) -> Result<(), CommandError> {
        self.sessions.open_client_of(id)?;
        if let Some(q) = self.queues.get(queue).filter(|q| !q.is_durable()) {
            return Err(CommandError::Precondition(format!(
                "queue '{}' in vhost '{}' is not durable: a persistent session cannot use it",
                q.def.name, q.vhost
            )));
        }
        self.hold_durable(id, queue);
        Ok(())
    }

    /// As [`ClientManager::hold`], for a queue that the session has declared as its own: it is no error if
    /// the queue cannot be held.
    pub(crate) fn hold_own(&mut self, id: SessionId, queue: QueueId) {
        if self.queues.get(queue).is_some_and(|queue| queue.is_durable()) {
            self.hold_durable(id, queue);
        }
    }

    fn hold_durable(&mut self, id: SessionId, queue: QueueId) {
        let Ok(OpenClient { key, is_transient: false, .. }) = self.sessions.open_client_of(id)
        else {
            return;
        };
        let key = key.clone();
        if self.clients.persistent.get(&key).is_some_and(|client| !client.held.contains(&queue)) {
            self.clients.change_client(self.turn, &key, ClientChange::Held(queue));
        }
    }

    /// Lets the persistent session of a connection release a queue.
    pub(crate) fn release_held(
        &mut self,
        id: SessionId,
        queue: QueueId,
    ) -> Result<(), CommandError> {
        let key = self.sessions.open_client_of(id)?.key.clone();
        let client = self.clients.persistent.get(&key);
        if client.is_some_and(|client| client.held.contains(&queue)) {
            self.clients.change_client(self.turn, &key, ClientChange::Released(queue));
            self.clients.resumed_queues.remove(&queue);
            self.queue_released(queue);
        }
        Ok(())
    }

    /// A session has released a queue. If it was the last, the queue is deleted as soon as it has no
    /// consumers.
    pub(super) fn queue_released(&mut self, id: QueueId) {
        if self.clients.is_held(id) {
            return;
        }
        if let Some(queue) = self.queues.get_mut(id) {
            queue.rare_mut().was_released = true;
        }
        self.queues.mark_used(self.turn, id);
        self.declarations().delete_if_abandoned(id);
    }
}

impl ClientSessions {
    /// Whether the persistent session of a connection holds a queue.
    pub(crate) fn holds(&self, sessions: &Sessions, id: SessionId, queue: QueueId) -> bool {
        let open = sessions.get(id).and_then(|session| session.client.as_ref());
        let client = open.and_then(|open| self.persistent.get(&open.key));
        client.is_some_and(|client| client.held.contains(&queue))
    }
}
