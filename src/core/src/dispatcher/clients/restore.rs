//! Restores a persistent session from the trash.

use std::sync::Arc;

use super::ClientManager;
use crate::clients::{ClientChange, ClientKey};
use crate::trash_record::SavedSession;

impl ClientManager<'_> {
    /// Creates a session as if its client had just left, unless the client has a new one.
    pub(crate) fn restore_client(&mut self, vhost: &Arc<str>, session: SavedSession) {
        let SavedSession { client, user, expiry_ms, notes, queues } = session;
        let key = ClientKey { vhost: Arc::clone(vhost), client };
        if self.clients.persistent.get(&key).is_some() || self.clients.open.contains_key(&key) {
            return;
        }
        let topology = self.catalog.topology();
        let held = queues.iter().filter_map(|name| Some(topology.queue(vhost, name).ok()?.id));
        let held = held.filter(|id| self.queues.get(*id).is_some_and(|queue| queue.is_durable()));
        let at = self.turn.clock.log;
        let mut changes =
            vec![ClientChange::Opened { user, expiry_ms, will: None }, ClientChange::Noted(notes)];
        changes.extend(held.map(ClientChange::Held));
        changes.push(ClientChange::Closed { at, lost: false, expiry_ms, keeps_will: false });
        for change in changes {
            self.clients.change_client(self.turn, &key, change);
        }
    }
}
