//! Where requests of SDKs are checked or answered differently from those of the management API.
//!
//! Operators get the reason for an error, and their imports accept all that can be stored.
//! Applications get SNS's own terse words, which some of them compare.

use super::attributes::Attributes;
use super::subscription::{Protocol, ROLE};
use super::{INVALID, invalid};
use crate::common::error::{Code, Error};

/// How SQS's error for a group id or a deduplication id ends.
const ID_RULE: &str =
    "can only include alphanumeric and punctuation characters. 1 to 128 in length.";

/// An error of `operation` as SNS words it.
#[cold]
pub(super) fn of_sns(operation: &str, error: Error) -> Error {
    let error = error.for_sns();
    let Some(reason) = error.message.strip_prefix(INVALID) else { return error };
    let starts = |start| reason.starts_with(start);
    match operation {
        "CreateTopic" if starts("Topic Name") => invalid("Topic Name"),
        "SetTopicAttributes" | "SetSubscriptionAttributes" if starts("Unknown attribute") => {
            invalid("AttributeName")
        }
        "Publish" | "PublishBatch" if reason.ends_with(ID_RULE) => {
            let parameter = reason.split(' ').next().unwrap_or_default();
            invalid(format!("The {parameter} parameter {}", ID_RULE.trim_end_matches('.')))
        }
        // SNS repeats the prefix here.
        "Subscribe" if starts("Endpoint Reason: FIFO") => invalid(&error.message),
        _ => error,
    }
}

/// The error of a batch's entry with this number. That of a missing member has the member's path.
#[cold]
pub(super) fn in_entry(number: usize, error: Error) -> Error {
    if error.code != Code::ValidationError {
        return error;
    }
    let path = format!(" at 'publishBatchRequestEntries.{number}.member.");
    Error::new(error.code, error.message.replacen(" at '", &path, 1))
}

/// The protocol of a new subscription with these attributes.
pub(super) fn protocol(name: &str, given: &Attributes) -> Result<Protocol, Error> {
    match Protocol::parse(name) {
        Ok(Protocol::Firehose) if given.get(ROLE).is_none_or(String::is_empty) => Err(invalid(
            format!("Attributes Reason: Delivery protocol [firehose] requires a {ROLE}"),
        )),
        Ok(protocol) => Ok(protocol),
        Err(_) => Err(invalid(format!("Amazon SNS does not support this protocol string: {name}"))),
    }
}

/// Checks that the name of a new topic agrees with its attribute `FifoTopic`.
pub(super) fn check_topic_type(is_fifo_name: bool, given: &Attributes) -> Result<(), Error> {
    let says_fifo = given.get("FifoTopic").is_some_and(|flag| flag.eq_ignore_ascii_case("true"));
    if is_fifo_name == says_fifo { Ok(()) } else { Err(invalid("Topic Name")) }
}

/// Refuses an attribute that cannot be set on its own, or cannot be cleared.
pub(super) fn check_attribute(name: &str, value: &str) -> Result<(), Error> {
    match (name, value) {
        ("FifoTopic", _) => Err(invalid("AttributeName")),
        ("RawMessageDelivery", "") => {
            Err(invalid("RawMessageDelivery: Invalid value []. Must be true or false."))
        }
        _ => Ok(()),
    }
}
