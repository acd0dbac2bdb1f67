//! What outlives a client's connection.

use std::sync::Arc;

use crate::{Batch, Token};

/// [`OpenSession::expiry_ms`] of a session that is kept until it is ended.
pub const NEVER_EXPIRES: u64 = u64::MAX;

/// What the client ids of bridges begin with. Clients may not use such ids.
pub const BRIDGE_CLIENT_PREFIX: &str = "isthmus-bridge:";

/// A request to open the persistent session of a client (a session of MQTT, a durable subscriber of
/// JMS). It has the queues that it holds ([`TopologyChange::HoldQueue`]) and what its protocol
/// notes in it ([`Note`]), outlives the connection by its expiry, and is open on one connection at
/// a time: see [`IfOpen`]. Answer: [`Reply::Session`].
///
/// [`Reply::Session`]: crate::Reply::Session
/// [`TopologyChange::HoldQueue`]: crate::TopologyChange::HoldQueue
#[derive(Clone, Debug, PartialEq)]
pub struct OpenSession {
    /// Names the answer.
    pub token: Token,
    /// The client's identifier, unique in its virtual host. A session belongs to the user who
    /// began it: others are refused.
    pub client: Arc<str>,
    /// Whether to begin anew: the session that is there is ended first, its will published and
    /// the queues that it alone holds deleted.
    pub clean: bool,
    /// Milliseconds that it is kept after its connection has ended; 0 for a session that ends with
    /// its connection, [`NEVER_EXPIRES`].
    pub expiry_ms: u64,
    /// What is published if the connection ends without a goodbye.
    pub will: Option<Will>,
    /// What happens if another connection of the same user has the session open.
    pub if_open: IfOpen,
}

/// What happens when a client opens a session that is open on another connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IfOpen {
    /// The other connection is closed. What it held is ready again before this one is answered.
    TakeOver,
    /// As [`IfOpen::TakeOver`], for a device of this template. If the client ID belongs to a user
    /// outside the template, a [scoped session](crate::device::scoped_session) is opened instead.
    TakeOverInTemplate(Arc<str>),
    /// This one is refused with [`Locked`](crate::CommandError::Locked).
    Refuse,
    /// It takes over if the other connection gave the same connection id, and is refused otherwise.
    TakeOverSame(Arc<str>),
}

/// A message that a client leaves behind.
#[derive(Clone, Debug, PartialEq)]
pub struct Will {
    /// One message, with its address.
    pub batch: Arc<Batch>,
    /// Milliseconds from the end of the connection until it is published; sooner if the session
    /// ends before, and not at all if the client is back before.
    pub delay_ms: u64,
    /// The client's keep alive, or 0. If its node falls silent, only that tells it to reconnect.
    pub keep_alive_s: u16,
}

/// Something that a protocol notes in a session, durably if the session is kept: a key of its own
/// and what stands under it. The broker looks only into an
/// [`OFFSET_NOTE`](crate::stream::OFFSET_NOTE), and reports each
/// [`CLAIM_NOTE`](crate::mqtt::CLAIM_NOTE) and [`SUSPENDED_NOTE`](crate::mqtt::SUSPENDED_NOTE).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// Under which it stands; at most [`NOTE_KEY_BYTES_MAX`] bytes.
    pub key: Arc<[u8]>,
    /// What stands there from now on; `None` to remove it.
    pub value: Option<Arc<[u8]>>,
}

/// The longest key of a note, in bytes: a topic filter and something more.
pub const NOTE_KEY_BYTES_MAX: usize = 66_000;

/// Messages that notes of the same transaction are about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotesOf {
    /// The publish that they are in.
    pub publish: Token,
    /// The record of each note's message.
    pub records: Vec<u32>,
}

/// The longest value of a note, in bytes.
pub const NOTE_VALUE_BYTES_MAX: usize = 64 << 10;
