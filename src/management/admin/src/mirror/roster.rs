//! What stays the same about each connection, for sorting and grouping.
//!
//! To read 10,000 connections from the broker and write their names takes 10 ms. Here each is read
//! until it has entered a virtual host, and then no more.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_broker::{Broker, ConnectionStatus};
use isthmus_contract::Description;
use isthmus_model::SessionId;

use crate::pace;

/// The name by which the API identifies a connection.
pub(crate) fn connection_name(connection: &ConnectionStatus) -> String {
    session_name(connection.peer.address, connection.id)
}

/// The same for the session of a client at `address`. Tools put it into URLs without escaping it.
pub(crate) fn session_name(address: SocketAddr, id: SessionId) -> String {
    if is_internal(address) { format!("internal-{id}") } else { format!("{address}-{id}") }
}

/// Whether this is the placeholder address of a client within the broker, such as a bridge.
pub(crate) fn is_internal(address: SocketAddr) -> bool {
    address.port() == 0 && address.ip().is_loopback()
}

/// The host of a client. It is a text even within the broker, since RabbitMQ's tools need one.
pub(crate) fn host_name(address: SocketAddr) -> String {
    if is_internal(address) { "internal".to_owned() } else { address.ip().to_string() }
}

/// A connection.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: SessionId,
    pub(crate) name: Box<str>,
    pub(crate) host: Box<str>,
    pub(crate) user: Option<Arc<str>>,
    pub(crate) vhost: Option<Arc<str>>,
    pub(crate) protocol: &'static str,
    pub(crate) since: SystemTime,
    /// What the client calls itself; `None` while that is not known ([`Roster::unasked`]).
    pub(crate) application: Option<Box<str>>,
}

impl Member {
    fn new(connection: ConnectionStatus) -> Member {
        let name = connection_name(&connection).into();
        let ConnectionStatus { id, peer, user, vhost, protocol, since, .. } = connection;
        let host = host_name(peer.address).into();
        Member { id, name, host, user, vhost, protocol, since, application: None }
    }

    /// Its client ID or connection name, or else its own name.
    pub(crate) fn client(&self) -> &str {
        self.application.as_deref().filter(|name| !name.is_empty()).unwrap_or(&self.name)
    }
}

/// All connections, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Roster(Vec<Member>);

impl Roster {
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        pace::each(&self.0)
    }

    /// Takes over the connections that are open now.
    pub(crate) fn catch_up(&mut self, broker: &Broker) {
        let mut open = broker.connection_ids().into_iter().peekable();
        let mut unknown = Vec::new();
        self.0.retain(|member| {
            unknown.extend(std::iter::from_fn(|| open.next_if(|id| *id < member.id)));
            member.vhost.is_some() && open.next_if_eq(&member.id).is_some()
        });
        unknown.extend(open);
        if !unknown.is_empty() {
            let new = pace::each(unknown).filter_map(|id| broker.connection(id));
            self.0.extend(new.map(Member::new));
            // Two runs, which this sort merges.
            self.0.sort_by_key(|member| member.id);
        }
    }

    /// Those that have entered a virtual host, and were not asked for their application yet.
    /// Clients tell it before they enter.
    pub(crate) fn unasked(&self) -> Vec<SessionId> {
        let entered = self.members().filter(|member| member.vhost.is_some());
        entered.filter(|member| member.application.is_none()).map(|member| member.id).collect()
    }

    /// Notes the applications that sessions have told.
    pub(crate) fn learn(&mut self, described: Vec<(SessionId, Arc<Description>)>) {
        for (id, description) in pace::each(described) {
            if let Ok(place) = self.0.binary_search_by_key(&id, |member| member.id) {
                let name = description.client_name.as_deref().unwrap_or_default();
                self.0[place].application = Some(name.into());
            }
        }
    }
}
