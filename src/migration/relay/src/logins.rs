//! Whether the users of relayed clients could log in here.

use std::sync::Arc;

use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_broker::User;

/// A login that the old broker has accepted.
#[derive(Clone)]
pub struct RelayedLogin {
    /// The client's protocol.
    pub protocol: RelayProtocol,
    /// The name that it gave; empty if it gave none.
    pub user: String,
    /// The virtual host that it would enter here.
    pub vhost: String,
    /// Its JMS and STOMP client IDs, or AMQP 1.0 container IDs.
    pub client_ids: Vec<String>,
    /// The user as this broker would admit it to the virtual host, or why it would not, or why that
    /// could not be checked.
    pub here: Result<Arc<dyn User>, String>,
}
