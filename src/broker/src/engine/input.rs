//! The inputs that the engine processes in its turns.

use std::fmt;
use std::sync::Arc;

use isthmus_cluster::member::{Committed, Lease, Proposer};
use isthmus_model::presence::{Arrival, Disconnect};
use isthmus_model::{Command, CommandError, SessionId, Token, TransactionId};
use tokio::sync::OwnedSemaphorePermit;

use super::{Engine, Proposal};
use crate::mailbox::Mailbox;

/// Something for an engine to handle.
pub enum Input {
    /// A session enters a virtual host.
    Open {
        /// The session.
        session: SessionId,
        /// Names the answer.
        token: Token,
        /// The user's name; empty for the broker's own sessions.
        user: Arc<str>,
        /// The virtual host; `None` for the broker's own sessions, which are in none.
        vhost: Option<Arc<str>>,
        /// Its protocol, for statistics; empty for the broker's own sessions.
        protocol: &'static str,
        /// Why it may not enter, if so. A virtual host that does not exist is reported first.
        refusal: Option<CommandError>,
        /// Set for a network client.
        arrival: Option<Box<Arrival>>,
        /// Where its events go.
        mailbox: MailboxHandle,
    },
    /// The connection of a network client ends.
    Disconnect {
        /// The session.
        session: SessionId,
        /// Why.
        reason: Disconnect,
        /// Whether this includes [`Input::Close`].
        closes: bool,
    },
    /// A session has ended.
    Close {
        /// The session.
        session: SessionId,
    },
    /// Commands of a session, in order.
    Commands {
        /// The session.
        session: SessionId,
        /// The commands.
        commands: Vec<Command>,
    },
    /// A command of a session that was refused. It is answered in its turn.
    Refuse {
        /// The session.
        session: SessionId,
        /// Names the answer.
        token: Token,
        /// Why.
        error: CommandError,
        /// Its transaction, of which nothing takes effect then.
        transaction: Option<TransactionId>,
    },
    /// Bytes delivered to a session have been written to its client.
    Written {
        /// The session.
        session: SessionId,
        /// How many.
        bytes: u64,
    },
    /// The log of a single node is durable, and so committed, up to this index.
    Committed {
        /// The index.
        index: u64,
    },
    /// Entries of a cluster's log are committed.
    Apply {
        /// The entries, in order.
        entries: Vec<Committed>,
        /// Given back once they are applied.
        room: OwnedSemaphorePermit,
    },
    /// The node was elected, and may act as the leader for as long as the lease holds.
    Lead(Election),
    /// The node no longer leads.
    Follow,
    /// The leader has not heard from a majority for too long.
    NoMajority,
    /// The time has come at which the engine wanted a turn.
    Tick,
    /// Something to be done with the engine between commands.
    Inspect(Box<dyn FnOnce(&mut Engine) + Send>),
}

impl Input {
    /// Bytes of the messages that it brings from a client.
    pub(crate) fn published_bytes(&self) -> usize {
        let Input::Commands { commands, .. } = self else { return 0 };
        commands.iter().filter_map(Command::published).map(|(_, batch)| batch.chunk.len()).sum()
    }
}

/// An election that the node has won.
pub struct Election {
    /// The consensus term.
    pub(crate) term: u64,
    pub(crate) proposer: Proposer<Proposal>,
    pub(crate) lease: Arc<Lease>,
    /// The newest format that this node and all members that it has heard from read.
    pub(crate) readable_format: u32,
}

/// A mailbox, opaque to drivers.
#[derive(Clone)]
pub struct MailboxHandle(pub(crate) Arc<Mailbox>);

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Input::Open { .. } => "Open",
            Input::Disconnect { .. } => "Disconnect",
            Input::Close { .. } => "Close",
            Input::Commands { .. } => "Commands",
            Input::Refuse { .. } => "Refuse",
            Input::Written { .. } => "Written",
            Input::Committed { .. } => "Committed",
            Input::Apply { .. } => "Apply",
            Input::Lead(_) => "Lead",
            Input::Follow => "Follow",
            Input::NoMajority => "NoMajority",
            Input::Tick => "Tick",
            Input::Inspect(_) => "Inspect",
        })
    }
}
