//! OpenWire messages as the broker and other protocols see them.
//!
//! [`stored`] is how a message lies in a batch. [`neutral`] reads its properties for other protocols,
//! and [`foreign`] turns their messages into JMS messages. [`shape`] lets maps and streams come back
//! from JSON.

pub(crate) mod foreign;
mod job;
mod neutral;
pub(crate) mod replayed;
pub(crate) mod stored;

use isthmus_model::jms::property::{
    APP_ID, CONTENT_ENCODING, CONTENT_TYPE, CORRELATION_ID, MESSAGE_ID, USER_ID,
};
use isthmus_model::shape::{self, SHAPE};
pub use neutral::OpenWireEncoding;

// Headers for what other protocols have no field for.
pub(crate) const GROUP_SEQUENCE: &str = "JMSXGroupSeq";
pub(crate) const DELAY: &str = "x-delay";

const JSON: &str = "application/json";
const JAVA_OBJECT: &str = "application/x-java-serialized-object";
