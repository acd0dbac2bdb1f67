//! Amazon Kinesis Data Streams.

use crate::answer::XmlStyle;
use crate::protocol::Protocol;
use crate::service::{Service, invalid_action};

/// Kinesis's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "kinesis",
    protocols: &[Protocol::Json11, Protocol::Cbor],
    target_prefix: Some("Kinesis_20131202."),
    version: None,
    xml: XmlStyle::NONE,
    operations: &[],
    unknown_operation: invalid_action,
};
