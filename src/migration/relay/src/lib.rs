//! Relays clients to the old broker of a migration, byte for byte.
//!
//! The coordinator's [`Gate`] says which broker is in charge. The server asks the [`Relay`] for each
//! client whose protocol is known: first [`Relay::admit_here`], and otherwise [`Relay::decide`].

mod connection;
mod logins;
mod relay;
mod sockets;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;

use isthmus_api::migrations::cutover::{RelayProtocol, RelayRoute};
use isthmus_outbound::Connector;

pub use connection::{Client, Ticket};
pub use logins::{Handshake, LoginPath, OpenSession, Outcome, RelayedLogin};
pub use relay::{Admitted, Decision, Relay};
pub use sockets::RelayedSocket;
pub use upstream::{Probe, probe};

/// The listeners of the old broker.
pub struct Upstreams {
    /// Several routes of one protocol are the nodes of a cluster or a failover pair.
    pub routes: Vec<RelayRoute>,
    /// It must have no client certificate, which would log in every client.
    pub connector: Connector,
}

/// What happens to new clients.
#[derive(Clone)]
pub enum Admission {
    /// This broker serves them.
    Serve,
    /// They wait for a few seconds.
    Hold,
    /// The old broker serves them.
    Relay(Arc<Upstreams>),
}

/// Says which broker is in charge.
pub trait Gate: Send + Sync {
    /// Asked for each client, and after each change of the broker's settings. It must not call the
    /// relay, which holds a lock meanwhile.
    fn admission(&self) -> Admission;
}

/// A client that this broker serves itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnClient {
    /// What it speaks.
    pub protocol: RelayProtocol,
    /// `None` until it has logged in.
    pub user: Option<String>,
    /// Where it connects from.
    pub address: SocketAddr,
}
