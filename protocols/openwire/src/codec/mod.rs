//! OpenWire's loose encoding, without the cache and without stack traces.
//!
//! Tight encoding, the cache and stack traces are used only if both sides offer them. This side does
//! not, so every client falls back to this encoding. A frame is its length in four bytes, a type
//! ([`types`]) and that type's fields. What is read refers to the frame's bytes.

mod command;
mod ids;
mod message;
mod reader;
pub(crate) mod structure;
mod text;
pub(crate) mod values;
mod writer;

use thiserror::Error;

pub(crate) use command::{
    Ack, AckKind, Command, ConnectionInfo, ConsumerInfo, Removed, Request, Throwable, TransactionOp,
};
pub use ids::{EndpointId, MessageId, WireDestination};
pub(crate) use ids::{TransactionRef, skip_brokers};
pub(crate) use message::is_transaction_id;
pub use message::{Fields, Message};
pub use reader::Reader;
pub use text::Text;
pub use writer::Put;

/// The highest version of the protocol.
pub const VERSION_MAX: u8 = 12;

/// What a `WireFormatInfo` begins with.
pub const MAGIC: &[u8; 8] = b"ActiveMQ";

/// Why bytes cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Malformed {
    /// A field is longer than what is left.
    #[error("a field is cut short, or its length is wrong")]
    Truncated,
    /// A field that is needed is null.
    #[error("a required field is null")]
    Null,
    /// An object or value has a type that does not belong there.
    #[error("a field has the unexpected type {0}")]
    Type(u8),
    /// Maps and lists are nested too deeply.
    #[error("maps and lists are nested more than {} levels deep", isthmus_model::shape::DEPTH_MAX)]
    TooDeep,
    /// A map or a stream has too many values.
    #[error("a map or stream has more than {} values", values::VALUES_MAX)]
    TooMany,
}

/// The numbers of commands and of the objects in them.
#[allow(missing_docs)] // Each is named after its class in ActiveMQ.
pub mod types {
    pub const WIRE_FORMAT_INFO: u8 = 1;
    pub const BROKER_INFO: u8 = 2;
    pub const CONNECTION_INFO: u8 = 3;
    pub const SESSION_INFO: u8 = 4;
    pub const CONSUMER_INFO: u8 = 5;
    pub const PRODUCER_INFO: u8 = 6;
    pub const TRANSACTION_INFO: u8 = 7;
    pub const DESTINATION_INFO: u8 = 8;
    pub const REMOVE_SUBSCRIPTION_INFO: u8 = 9;
    pub const KEEP_ALIVE_INFO: u8 = 10;
    pub const SHUTDOWN_INFO: u8 = 11;
    pub const REMOVE_INFO: u8 = 12;
    pub const FLUSH_COMMAND: u8 = 15;
    pub const CONNECTION_ERROR: u8 = 16;
    pub const CONSUMER_CONTROL: u8 = 17;
    pub const CONNECTION_CONTROL: u8 = 18;
    pub const PRODUCER_ACK: u8 = 19;
    pub const MESSAGE_PULL: u8 = 20;
    pub const MESSAGE_DISPATCH: u8 = 21;
    pub const MESSAGE_ACK: u8 = 22;
    pub const MESSAGE: u8 = 23;
    pub const BYTES_MESSAGE: u8 = 24;
    pub const MAP_MESSAGE: u8 = 25;
    pub const OBJECT_MESSAGE: u8 = 26;
    pub const STREAM_MESSAGE: u8 = 27;
    pub const TEXT_MESSAGE: u8 = 28;
    pub const BLOB_MESSAGE: u8 = 29;
    pub const RESPONSE: u8 = 30;
    pub const EXCEPTION_RESPONSE: u8 = 31;
    pub const DATA_ARRAY_RESPONSE: u8 = 33;
    pub const INTEGER_RESPONSE: u8 = 34;
    /// Topics, temporary queues and temporary topics follow.
    pub const QUEUE: u8 = 100;
    pub const MESSAGE_ID: u8 = 110;
    pub const LOCAL_TRANSACTION_ID: u8 = 111;
    pub const XA_TRANSACTION_ID: u8 = 112;
    pub const CONNECTION_ID: u8 = 120;
    pub const SESSION_ID: u8 = 121;
    pub const CONSUMER_ID: u8 = 122;
    pub const PRODUCER_ID: u8 = 123;
    pub const BROKER_ID: u8 = 124;

    /// Whether a command of this type is a message.
    pub fn is_message(kind: u8) -> bool {
        (MESSAGE..=BLOB_MESSAGE).contains(&kind)
    }
}
