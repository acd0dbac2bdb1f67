//! Messages in the form of SQS and SNS. The AWS endpoint and bridges share this, so that a message
//! looks the same whether the broker serves SQS or is a client of it.

mod attribute;
pub mod checksum;
pub mod edits;
pub mod forward;
pub mod head;
pub mod json;
mod properties;
pub mod sequence;
pub mod text;

pub use attribute::{ATTRIBUTES_MAX, Attribute, NAME_BYTES_MAX, is_name, is_sns_name};
pub use properties::{
    BASE64, BYTES_BODY, ENCODING, MORE, all_attributes, attributes, pack, take, unpack_in,
    within_limit,
};
