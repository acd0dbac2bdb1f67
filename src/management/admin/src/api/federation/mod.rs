//! Federation: the status of `links`, the `upstreams` that parameters define, and the `buffers` that
//! other brokers' links have declared here. `summary` adds them up for each of the other brokers.

pub(super) mod buffers;
pub(super) mod links;
pub(super) mod metrics;
pub(super) mod summary;
pub(super) mod upstreams;

use std::sync::Arc;

use isthmus_api::federation::FederationLink;
use isthmus_broker::User;
use isthmus_model::{CommandError, Table, Value};

use super::{Api, ApiError};

/// `[mesh]`, without credentials.
pub struct Mesh {
    /// This member's name, which is also the cluster's.
    pub name: String,
    /// The other members and their URIs.
    pub members: Vec<(String, Vec<String>)>,
    /// The linked virtual hosts.
    pub vhosts: Vec<String>,
    /// The pattern of the shared queues.
    pub queues: Option<String>,
    /// The pattern of the shared exchanges.
    pub exchanges: Option<String>,
}

/// The broker's federation links.
pub trait Federation: Send + Sync {
    /// `[mesh]`, if it is configured.
    fn mesh(&self) -> Option<&Mesh>;

    /// All links; none where this node does not lead.
    fn links(&self) -> Vec<FederationLink>;

    /// Replies from mesh members that this node has dropped as malformed or oversized.
    fn dropped_replies(&self) -> u64;

    /// Restarts a link; false if there is none with this id.
    fn restart(&self, vhost: &str, id: &str) -> bool;

    /// The setting to store when `user` defines an upstream or an upstream set.
    ///
    /// # Errors
    /// If the value is invalid, or the user may not use what it names.
    fn parameter(
        &self,
        user: &dyn User,
        vhost: &str,
        component: &str,
        value: Value,
    ) -> Result<Table, CommandError>;

    /// A URI as it may be shown; `None` if it is invalid.
    fn without_credentials(&self, uri: &str) -> Option<String>;
}

impl Api {
    /// Connects the API to the federation links. Only the first call has an effect.
    pub fn set_federation(&self, federation: Arc<dyn Federation>) {
        self.federation.set(federation).ok();
    }

    fn federation(&self) -> Result<&Arc<dyn Federation>, ApiError> {
        self.federation.get().ok_or(ApiError::Unavailable)
    }

    pub(super) fn mesh(&self) -> Option<&Mesh> {
        self.federation.get()?.mesh()
    }
}
