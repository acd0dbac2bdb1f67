//! Bytes of AMQP 0-9-1 in and out (specification section 2.3 and 4.2).
//!
//! Public for tests and fuzzing; brokers use [`crate::Amqp091Session`].

pub(crate) mod arguments;
pub mod deaths;
pub mod deliver;
pub mod envelope;
pub mod fields;
pub mod frame;
pub mod head;
pub mod method;
pub mod offset;
pub mod publish;
mod reader;
pub mod similar;
pub mod table;

pub use reader::{Malformed, Reader};
