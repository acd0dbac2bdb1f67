//! OpenWire 1 to 12, the protocol of ActiveMQ's JMS, NMS and CMS clients
//! (<https://activemq.apache.org/components/classic/documentation/openwire>).
//!
//! [`codec`] reads and writes frames. [`OpenWireSession`] is a sans-IO server session
//! ([`isthmus_contract::Session`]). [`OpenWireEncoding`] lets other protocols read stored messages.
//! Bridges use [`client`].
//!
//! Nothing here builds an object from a name on the wire: the class names of exceptions are text, and
//! the bodies of object messages are bytes.

pub mod client;
pub mod codec;
mod convert;
mod fault;
mod session;

pub use convert::OpenWireEncoding;
pub use session::{IdleConnections, OpenWireSession, ReplyBoards, SessionConfig};
