//! Ends at other brokers that speak AMQP 0-9-1, and the client that they share with federation.

pub(crate) mod calls;
pub(crate) mod connection;
mod consumer;
pub(crate) mod destination;
pub(crate) mod head;
mod queues;
pub(crate) mod source;
pub(crate) mod tap;
