//! Ends at other brokers that speak AMQP 0-9-1. Frames, tables and properties use the server's codec.

pub(crate) mod connection;
mod consumer;
pub(crate) mod decode;
pub(crate) mod destination;
pub(crate) mod head;
pub(crate) mod source;
pub(crate) mod tap;
