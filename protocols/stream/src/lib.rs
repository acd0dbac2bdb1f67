//! RabbitMQ's stream protocol: codec and session.
//!
//! [`StreamSession`] is a sans-IO server session ([`isthmus_contract::Session`]). The protocol is
//! specified in `deps/rabbitmq_stream/docs/PROTOCOL.adoc` of rabbitmq-server. Its entries are AMQP
//! 1.0 messages by convention, so [`isthmus_amqp10::convert::entry`] defines how they are stored.

pub mod client;
mod codec;
mod groups;
mod session;

pub use groups::Groups;
pub use isthmus_amqp10::convert::entry::EntryEncoding;
pub use session::{SessionConfig, StreamSession};
