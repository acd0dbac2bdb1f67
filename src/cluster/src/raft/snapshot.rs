//! The pieces of a snapshot on its way between two nodes.

use std::fmt;
use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

/// The largest inventory, in bytes.
pub const INVENTORY_BYTES_MAX: usize = 16 << 20;

/// The pieces of a snapshot in order, each at most 1 MiB. After an error, or if the channel ends
/// without [`Chunk::End`], the snapshot is incomplete.
pub type Chunks = mpsc::Receiver<io::Result<Chunk>>;

/// A piece of a snapshot, opaque to consensus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Chunk {
    /// The next bytes.
    Data(Bytes),
    /// The end of the snapshot.
    End,
}

/// Starts producing a snapshot, given the inventory of its receiver: opaque bytes that say what it
/// already has. The inventory is empty if the receiver sent none.
pub type Outgoing = Box<dyn FnOnce(Bytes) -> Chunks + Send>;

/// A snapshot that is about to arrive.
#[derive(Debug)]
pub struct Incoming {
    /// Takes this node's inventory. The sender waits until this is used or dropped.
    pub inventory: oneshot::Sender<Bytes>,
    /// The pieces.
    pub chunks: Chunks,
}

/// Installs a completely received snapshot in place of the node's data.
pub type Install = Box<dyn FnOnce() -> BoxFuture<'static, io::Result<()>> + Send>;

/// The content of a snapshot.
pub enum SnapshotData {
    /// On the sending side: the pieces, which are made during the transfer.
    Outgoing(Outgoing),
    /// On the receiving side: the snapshot is stored durably, but not installed yet.
    Staged(Install),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SnapshotData::Outgoing(_) => "Outgoing",
            SnapshotData::Staged(_) => "Staged",
        })
    }
}
