//! Presence events: clients of any protocol connect and disconnect (ADR 42).

use std::net::SocketAddr;

use crate::CloseReason;

/// The topic exchange of the events. Its first binding creates it, and only the broker publishes to it.
pub const EXCHANGE: &str = "amq.presence";

/// RabbitMQ's event exchange, which also reports consumers, queues and users.
pub const EVENT_EXCHANGE: &str = "amq.rabbitmq.event";

/// Whether the broker reports on its clients through this exchange.
pub fn carries_events(exchange: &str) -> bool {
    exchange == EXCHANGE || exchange == EVENT_EXCHANGE
}

/// The first word of presence events' routing keys.
pub const ROOT: &str = "$presence";

/// A network client that has entered a virtual host.
#[derive(Clone, Copy, Debug)]
pub struct Arrival {
    /// Its address.
    pub address: SocketAddr,
    /// Whether it counts as connected only once its client ID is accepted.
    pub awaits_client_id: bool,
}

/// Why a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disconnect {
    /// The client closed it as its protocol requires.
    Normal,
    /// The socket was closed or failed before that.
    Lost,
    /// Its node has failed, or has lost contact with the cluster.
    Interrupted,
    /// The node that forwards it no longer responds, and may not have closed it.
    NodeSilent,
    /// The client was silent for too long.
    Timeout,
    /// A protocol error or a refused request.
    Error,
    /// The device was blocked.
    Blocked,
    /// The broker closed it for another reason.
    Broker(CloseReason),
}

impl Disconnect {
    /// The `reason` of an event. It never changes.
    pub fn name(self) -> &'static str {
        match self {
            Disconnect::Normal => "normal",
            Disconnect::Lost | Disconnect::Interrupted | Disconnect::NodeSilent => {
                "connection_lost"
            }
            Disconnect::Timeout => "timeout",
            Disconnect::Error => "error",
            Disconnect::Blocked => "blocked",
            Disconnect::Broker(reason) => match reason {
                CloseReason::Shutdown | CloseReason::NotLeader => "shutdown",
                CloseReason::Forced | CloseReason::VhostDeleted => "closed_by_operator",
                CloseReason::Expired => "credentials_expired",
                CloseReason::Revoked => "certificate_revoked",
                CloseReason::PermissionRevoked => "permission_revoked",
                CloseReason::TakenOver => "taken_over",
            },
        }
    }
}
