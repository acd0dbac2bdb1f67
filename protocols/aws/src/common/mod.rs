//! The code that all services share. It imports none of them. A request passes these steps:
//!
//! 1. `http` or `http2` reads it, and passes it to a handler in the types of `transport`.
//! 2. `signature` verifies it, and `connection` knows whose it is.
//! 3. `protocol` and `value` decode its parameters.
//! 4. An operation of a `service` executes it as a `call`. `access` applies IAM policies first.
//! 5. `answer` writes JSON, CBOR or XML, and `events` an event stream.
//!
//! Large requests and responses share a `budget` of memory. All services follow the same rules for
//! their `encryption` attributes.
//!
//! SQS and SNS store a `message` in the same way: `head` is the format, and `convert` shows it to
//! other protocols. They also share the attributes of a `queue`.

pub(crate) mod access;
pub(crate) mod address;
pub(crate) mod answer;
pub(crate) mod attributes;
pub(crate) mod batch;
pub(crate) mod blob;
pub(crate) mod body_md5;
pub(crate) mod budget;
pub(crate) mod call;
pub(crate) mod cbor;
pub(crate) mod connection;
pub(crate) mod convert;
pub(crate) mod cors;
pub(crate) mod creator;
pub(crate) mod encryption;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod form;
pub(crate) mod head;
pub(crate) mod http;
pub(crate) mod http2;
pub(crate) mod keys;
pub(crate) mod managed;
pub(crate) mod message;
pub(crate) mod policy;
pub(crate) mod protocol;
pub(crate) mod queue;
pub(crate) mod service;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod signature;
pub(crate) mod stats;
pub(crate) mod throttle;
pub(crate) mod transport;
pub(crate) mod value;
