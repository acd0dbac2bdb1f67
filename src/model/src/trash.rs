//! What the management API asks of the trash (ADR 59).

use std::sync::Arc;

use crate::{QueueId, Table};

/// The virtual host that holds the items of deleted ones. It is not listed, nobody can enter it, and
/// no user can create it, because its name ends in a control character.
pub const TRASH_VHOST: &str = "amq.trash\u{7f}";

/// The messages that a capture keeps, whoever destroys them while it lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Captured {
    /// Those of some queues.
    Queues {
        /// Their messages are kept if they are deleted.
        deleted: Vec<QueueId>,
        /// A service empties these first. What it [discards](crate::LeaseEnd::Discard) is kept.
        drained: Vec<QueueId>,
    },
    /// Those of a virtual host that is being deleted.
    Vhost,
    /// Those that a changed limit or retention cuts off.
    Limits,
}

/// An operation on the trash. Items are named by the IDs of their queues.
#[derive(Clone, Debug, PartialEq)]
pub enum TrashOp {
    /// Create an item without messages, which stands for a capture until that is ended. Answer:
    /// [`Reply::Messages`](crate::Reply::Messages) with the item's ID.
    Capture {
        /// Where it applies.
        vhost: Arc<str>,
        /// What it keeps.
        captured: Captured,
        /// The item's record.
        record: Table,
    },
    /// Let an item take no more messages. Nothing happens if it takes none.
    Close(QueueId),
    /// Delete an item. One that does not exist counts as deleted.
    Delete(QueueId),
    /// Move an item of a deleted virtual host to the new one of that name. Answer:
    /// [`Reply::Messages`](crate::Reply::Messages) with its new ID.
    Return(QueueId),
    /// Turn an item into its queue or stream again, in one step. If that exists, it must never have
    /// had a message. Answer: [`Reply::Messages`](crate::Reply::Messages).
    Restore {
        /// Which.
        item: QueueId,
        /// Another name for it.
        to: Option<Arc<str>>,
    },
    /// Create the persistent sessions in an item's record, as far as they are missing.
    RestoreSessions(QueueId),
}
