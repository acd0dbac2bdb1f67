//! Which rules apply to which end of a connection.
//!
//! A new rule is a column of the table, so it does not compile until every row has decided it.

use isthmus_model::CloseReason;
use isthmus_model::presence::Disconnect;

/// How a connection has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The client closed it as its protocol requires.
    Goodbye,
    /// The client failed, fell silent or was expelled.
    #[default]
    Lost,
    /// Another connection has opened its persistent session.
    TakenOver,
    /// Its node has stopped or no longer leads, and has told the client.
    NodeStopped,
    /// Its node has failed or lost contact with the cluster, and the client's socket is closed.
    Outage,
    /// The node that forwards it no longer responds, so the client may have seen no close.
    NodeSilent,
}

/// What happens to a will that the client has not withdrawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WillRule {
    /// It is published after its own delay.
    Due,
    /// The connection that takes over publishes or drops it.
    LeftToSuccessor,
    /// It waits for the client to reconnect.
    AfterGrace,
    /// It first waits for the client's keep alive to reveal the loss.
    AfterKeepAlive,
}

/// What happens to unacknowledged deliveries. They are always requeued and marked as redelivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryRule {
    /// They count as failed, because a message may have crashed its consumer.
    Counted,
    /// As after a change of leader: delivery limits must not punish a message for a node's failure.
    OnlyMarked,
    /// The same, after the queue's `consumer-disconnected-timeout`: the client may still be working.
    Held,
}

/// The rules for one kind of departure.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    pub(crate) will: WillRule,
    pub(crate) deliveries: DeliveryRule,
    /// An auto-delete queue that loses its last consumer is deleted.
    pub(crate) auto_deletes: bool,
}

impl Departure {
    pub(crate) fn of(reason: Disconnect) -> Departure {
        use CloseReason::{
            Expired, Forced, NotLeader, PermissionRevoked, Revoked, Shutdown, TakenOver,
            VhostDeleted,
        };
        match reason {
            Disconnect::Normal => Departure::Goodbye,
            Disconnect::Lost
            | Disconnect::Timeout
            | Disconnect::Error
            | Disconnect::Blocked
            | Disconnect::Broker(Forced | VhostDeleted | Expired | Revoked | PermissionRevoked) => {
                Departure::Lost
            }
            Disconnect::Broker(TakenOver) => Departure::TakenOver,
            Disconnect::Broker(Shutdown | NotLeader) => Departure::NodeStopped,
            Disconnect::Interrupted => Departure::Outage,
            Disconnect::NodeSilent => Departure::NodeSilent,
        }
    }

    #[rustfmt::skip]
    pub(crate) const fn rules(self) -> Rules {
        use DeliveryRule::{Counted, Held, OnlyMarked};
        use WillRule::{AfterGrace, AfterKeepAlive, Due, LeftToSuccessor};
        const Y: bool = true;
        const N: bool = false;
        let                           (will,            deliveries, auto_deletes) = match self {
            Departure::Goodbye     => (Due,             Counted,    Y),
            Departure::Lost        => (Due,             Counted,    Y),
            Departure::TakenOver   => (LeftToSuccessor, Counted,    Y),
            Departure::NodeStopped => (AfterGrace,      OnlyMarked, N),
            Departure::Outage      => (AfterGrace,      OnlyMarked, N),
            Departure::NodeSilent  => (AfterKeepAlive,  Held,       N),
        };
        Rules { will, deliveries, auto_deletes }
    }
}
