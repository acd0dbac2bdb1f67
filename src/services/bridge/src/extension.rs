//! What another crate implements to add a kind of end.

use isthmus_broker::Client;
use isthmus_model::CommandError;
use isthmus_outbound::Connector;

use crate::context::Context;
use crate::definition::{Keys, Place};
use crate::end::{Destination, Source, Work};
use crate::remote::Trust;

/// A kind of end, for [`EndKinds::register`](crate::EndKinds::register). It can be a source, a
/// destination, or both.
///
/// Definitions are read often, also to list bridges, so these methods must do no I/O.
pub trait EndKind: Send + Sync {
    /// Reads and checks the `src-*` keys of this kind.
    ///
    /// # Errors
    /// The problem, made with [`Keys::error`].
    fn source(&self, keys: &Keys<'_>) -> Result<Box<dyn SourceFactory>, String> {
        Err(keys.error("src-protocol", "this protocol cannot be a source"))
    }

    /// Reads and checks the `dest-*` keys of this kind.
    ///
    /// # Errors
    /// The problem, made with [`Keys::error`].
    fn destination(&self, keys: &Keys<'_>) -> Result<Box<dyn DestinationFactory>, String> {
        Err(keys.error("dest-protocol", "this protocol cannot be a destination"))
    }
}

/// The checked settings of a source.
pub trait SourceFactory: Send + Sync {
    /// Connects, when the bridge starts and after each failure. It is cancelled after 60 s.
    fn open<'a>(&'a self, bridge: EndContext<'a>) -> Work<'a, Box<dyn Source>>;
}

/// The checked settings of a destination.
pub trait DestinationFactory: Send + Sync {
    /// Connects, when the bridge starts and after each failure. It is cancelled after 60 s.
    fn open<'a>(&'a self, bridge: EndContext<'a>) -> Work<'a, Box<dyn Destination>>;
}

/// The bridge for which an end is opened.
#[derive(Clone, Copy)]
pub struct EndContext<'a>(pub(crate) &'a Context);

impl<'a> EndContext<'a> {
    /// The bridge's virtual host.
    pub fn vhost(self) -> &'a str {
        &self.0.vhost
    }

    /// The bridge's name.
    pub fn name(self) -> &'a str {
        &self.0.name
    }

    /// Whether an administrator or the configuration file owns the bridge. Otherwise the end must
    /// not use the machine's files or credentials.
    pub fn is_privileged(self) -> bool {
        self.0.trust != Trust::Policymaker
    }

    /// A connector that refuses loopback and link-local addresses unless the bridge is privileged.
    pub fn connector(self) -> Connector {
        self.0.restricted(Connector::new(self.0.shared.network.tls()))
    }

    /// A client in the bridge's virtual host, with the permissions of the bridge's owner.
    ///
    /// # Errors
    /// If the owner has no access, or this node does not lead.
    pub async fn client(self) -> Result<Client, CommandError> {
        self.0.client(&Place { vhost: self.vhost().to_owned(), user: None }).await
    }
}
