//! Reports connects and disconnects of all protocols (ADR 42).
//!
//! They are reported here because only the dispatcher knows their order: at a takeover, the old
//! connection ends before the new one begins.

mod event_exchange;
mod message;

use std::net::SocketAddr;
use std::sync::Arc;

use isthmus_model::SessionId;
use isthmus_model::presence::{Arrival, Disconnect, EXCHANGE};

pub(crate) use self::event_exchange::Events;
use super::Dispatcher;
use crate::Ledger;

/// An event, independent of the message that carries it.
enum Event<'a> {
    Connected(Connection<'a>),
    Disconnected(Connection<'a>, Disconnect),
    /// A term begins, so all earlier connections have ended.
    Reset,
}

struct Connection<'a> {
    id: SessionId,
    client_id: Option<&'a str>,
    user: &'a str,
    address: SocketAddr,
    protocol: &'static str,
}

impl Dispatcher {
    /// The session `id`, which has just been opened, belongs to a network client.
    pub fn report_arrival(&mut self, ledger: &Ledger, id: SessionId, arrival: Arrival) {
        self.presence.insert(id, arrival);
        if !arrival.awaits_client_id {
            self.report_connection(ledger, id, arrival.address, None);
        }
    }

    /// The session's client ID was accepted.
    pub(super) fn report_client_id(&mut self, ledger: &Ledger, id: SessionId) {
        if let Some(&arrival) = self.presence.get(&id).filter(|it| it.awaits_client_id) {
            self.report_arrival(ledger, id, Arrival { awaits_client_id: false, ..arrival });
        }
    }

    /// The session's connection ends. Only the first reason is reported.
    pub(super) fn report_end(&mut self, ledger: &Ledger, id: SessionId, reason: Disconnect) {
        if let Some(arrival) = self.presence.remove(&id).filter(|it| !it.awaits_client_id) {
            self.report_connection(ledger, id, arrival.address, Some(reason));
        }
    }

    pub(super) fn report_reset(&mut self, ledger: &Ledger) {
        for vhost in ledger.topology().vhosts() {
            if self.has_presence_subscribers(vhost) {
                let batch = Arc::new(message::encode(&self.turn, vhost, &Event::Reset));
                self.ingress().announce_in(ledger, vhost, EXCHANGE, &batch);
            }
        }
    }

    fn has_presence_subscribers(&self, vhost: &str) -> bool {
        self.catalog.topology().binding_count(vhost, EXCHANGE) > 0
    }

    fn report_connection(
        &mut self,
        ledger: &Ledger,
        id: SessionId,
        address: SocketAddr,
        end: Option<Disconnect>,
    ) {
        let vhost = self
            .sessions
            .vhost_of(id)
            .ok()
            .filter(|it| self.stats.events.is_watched || self.has_presence_subscribers(it));
        let (Some(vhost), Some(session)) = (vhost, self.sessions.get(id)) else { return };
        let connection = Connection {
            id,
            client_id: session.client.as_ref().map(|open| open.key.client_id()),
            user: &session.user,
            address,
            protocol: self.stats.traffic.protocol(session.protocol).protocol,
        };
        self.stats.events.note_connection(&vhost, &connection, end);
        if !self.has_presence_subscribers(&vhost) {
            return;
        }
        let event = match end {
            None => Event::Connected(connection),
            Some(reason) => Event::Disconnected(connection, reason),
        };
        let batch = Arc::new(message::encode(&self.turn, &vhost, &event));
        self.ingress().announce_in(ledger, &vhost, EXCHANGE, &batch);
    }
}
