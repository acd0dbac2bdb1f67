//! The client's side of OpenWire, for bridges and STOMP's ActiveMQ dialect: its commands, and
//! the broker's responses.
//!
//! As the server session does, it offers only the loose encoding without the cache.

mod commands;
mod events;
mod jms;
mod messages;
mod overheard;

pub use commands::{
    Commands, Consumer, ConsumerOptions, KEEP_ALIVE, Ticket, TransactionStep, Verdict, greet,
};
pub use events::{Dispatch, Event, Refusal, advised_destination};
pub use jms::{Address, Body, JmsMessage};
pub use messages::{Outgoing, Stored, head_for_body, request_head};
pub use overheard::WireFormat;

/// The first version in which a message id has a text of its own: ActiveMQ 5.9.
pub const VERSION_MIN: u8 = 10;
