//! The client's side of OpenWire, for bridges: the commands that it sends, and what a broker answers.
//!
//! As the server session does, it offers only the loose encoding without the cache.

mod commands;
mod events;
mod messages;

pub use commands::{Commands, Consumer, KEEP_ALIVE, Ticket, greet};
pub use events::{Dispatch, Event, Refusal};
pub use messages::{Outgoing, Stored, request_head};

/// The first version in which a message id has a text of its own: ActiveMQ 5.9.
pub const VERSION_MIN: u8 = 10;
