//! AMQP 1.0 (OASIS Standard, 2012): codec, session, conversion.
//!
//! [`codec`] reads frames in place and writes them; it serves both ends of a connection.
//! [`Amqp10Session`] is a sans-IO server session ([`isthmus_contract::Session`]). [`convert`] says
//! how a message is stored and what it means to other protocols.
//!
//! Section numbers in comments, such as 2.6.7, are those of the specification.

mod address;
pub mod codec;
pub mod convert;
mod fault;
mod session;

pub use convert::Amqp10Encoding;
pub use session::{Amqp10Session, SessionConfig};
