//! Federation: the status of `links`, the `upstreams` that parameters define, and the `buffers` that
//! other brokers' links have declared here. `summary` adds them up for each of the other brokers.

pub(crate) mod buffers;
pub(crate) mod downstream_findings;
pub(crate) mod findings;
pub(crate) mod links;
pub(crate) mod metrics;
mod summary;
pub(crate) mod upstreams;

use std::sync::Arc;

use isthmus_api::federation::FederationLink;
use isthmus_broker::User;
use isthmus_model::{CommandError, Table, Value};

use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/mesh" management summary::get "The mesh members, upstreams and downstream brokers, each with the totals of its links";
    get    "/api/federation-links" monitoring links::list "All federation links; filter with `queue`, `exchange` or `upstream`";
    get    "/api/federation-links/state/down" monitoring links::list_down "The federation links that are down";
    get    "/api/federation-links/{vhost}" monitoring links::list "The federation links of a virtual host";
    get    "/api/federation-links/{vhost}/state/down" monitoring links::list_down "The federation links of a virtual host that are down";
    delete "/api/federation-links/vhost/{vhost}/{id}/{node}/restart" policymaker links::restart "Restart a federation link";
    post   "/api/federation-upstreams/{vhost}/{name}/resume" policymaker upstreams::resume "Resume an imported upstream, and become its owner";
};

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

    pub(crate) fn mesh(&self) -> Option<&Mesh> {
        self.federation.get()?.mesh()
    }
}
