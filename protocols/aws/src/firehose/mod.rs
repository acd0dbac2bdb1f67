//! Amazon Data Firehose.

use crate::answer::XmlStyle;
use crate::protocol::Protocol;
use crate::service::{Service, invalid_action};

/// Firehose's row in the table of services.
pub(crate) static SERVICE: Service = Service {
    signing_scope: "firehose",
    protocols: &[Protocol::Json11, Protocol::Cbor],
    target_prefix: Some("Firehose_20150804."),
    version: None,
    xml: XmlStyle::NONE,
    operations: &[],
    unknown_operation: invalid_action,
};
