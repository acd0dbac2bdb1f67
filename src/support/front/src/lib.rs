//! The beginning of a connection, before its protocol.
//!
//! [`first`] recognises the protocol by a client's first bytes, [`proxy`] reads PROXY headers,
//! [`upgrade`] does the handshake of a WebSocket, and [`frames`] turns its frames into a stream of
//! bytes. [`messages`] finds the frames of STOMP, each of which is a WebSocket message. [`origin`]
//! recognises requests of other sites' pages. Nothing here knows the broker.

mod accept_key;
pub mod first;
pub mod frames;
mod head;
pub mod messages;
pub mod origin;
pub mod proxy;
pub mod proxy_tls;
pub mod records;
pub mod upgrade;
pub mod whole_frames;
