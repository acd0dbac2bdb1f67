//! A handover tells every client that its connection is closed, so no will waits for a keep alive.

use super::lifecycle::interrupted;
use crate::clients::{ClientKey, Presence};
use crate::dispatcher::Dispatcher;

impl Dispatcher {
    /// The connected clients that the next leader would otherwise take to have seen no close.
    pub fn clients_to_close(&self) -> Vec<ClientKey> {
        let waits = |key: &&ClientKey| {
            self.clients.persistent.get(key).is_some_and(|client| {
                client.presence == Presence::Connected
                    && client.will.as_ref().is_some_and(|will| will.keep_alive_s > 0)
            })
        };
        self.clients.open.keys().filter(waits).cloned().collect()
    }

    /// Logs that one of them is closed. The term must end without another command.
    pub fn log_client_closed(&mut self, key: &ClientKey) {
        let Some(client) = self.clients.persistent.get(key) else { return };
        let change = interrupted(client, self.turn.clock.log);
        self.clients.change_client(&mut self.turn, key, change);
    }
}
