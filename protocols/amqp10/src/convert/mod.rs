//! How a message is stored, and what it means to other protocols.
//!
//! A record's head is the message as it was sent, up to the content of its body; the record's body
//! is that content. Both stay where they were read. If the body is more than one run of bytes or
//! text (a map, several sections, a footer), the head has the whole message, and the record's body
//! is a copy for other protocols: the joined bytes, or JSON.

pub mod activemq;
mod claimed;
pub mod entry;
mod foreign;
mod job;
pub mod moved;
mod neutral;
mod outgoing;
mod stored;
pub(crate) mod value;

pub use claimed::without_claimed_user;
pub use foreign::Foreign;
pub(crate) use foreign::filtered_head;
pub use neutral::Amqp10Encoding;
pub(crate) use outgoing::Heads;
pub use outgoing::{Audience, write_head};
pub use stored::batch_of;
pub(crate) use stored::{DEFAULT_PRIORITY, Draft, Drafts, Shape};

/// The header that other protocols see for the field `to`.
pub const TO: &str = "isthmus-to";
/// The same for `absolute-expiry-time`.
pub const ABSOLUTE_EXPIRY: &str = "isthmus-absolute-expiry-time";
/// The same for `group-sequence`.
pub const GROUP_SEQUENCE: &str = "JMSXGroupSeq";
/// The same for `reply-to-group-id`.
pub const REPLY_TO_GROUP: &str = "isthmus-reply-to-group-id";
/// Precedes the name of an annotation that does not begin with `x-`.
pub const ANNOTATION: &str = "isthmus-annotation-";
/// Precedes the name of a header that begins with `x-` and yet was an application property.
pub const IS_PROPERTY: &str = "isthmus-is-property-";

// Application properties for what AMQP 1.0 has no field for, or a field that is too narrow.
const APP_ID: &str = "isthmus-app-id";
const USER_ID: &str = "isthmus-user-id";
const EXPIRY: &str = "isthmus-expiry";
const CONTENT_TYPE: &str = "isthmus-content-type";
const CONTENT_ENCODING: &str = "isthmus-content-encoding";
/// An annotation with the headers that cannot be application properties, because they are lists or
/// maps or repeat a name: a list of names and values in turn.
const MORE_HEADERS: &str = "x-isthmus-headers";

/// The header that tells the broker how long to hold a message.
const DELAY: &str = "x-delay";
const EXCHANGE: &str = "x-exchange";
const ROUTING_KEY: &str = "x-routing-key";
const JSON: &str = "application/json";
