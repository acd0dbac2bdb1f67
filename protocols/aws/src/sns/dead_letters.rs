//! Why a notification is in a dead-letter queue: as headers for other protocols, and as AWS's
//! message attributes for SQS.

use isthmus_aws_mapping::Attribute;
use isthmus_model::internal::ERROR_HEADER;
use isthmus_model::{Delivery, Table, Value};
use isthmus_notify::Failure;

use crate::common::error::Error;
use crate::common::head::uuid;
use crate::common::stats::Discard;

/// Only SNS sets it, so it also tells its dead letters from those of other services.
pub(super) const ERROR_CODE_HEADER: &str = "x-isthmus-error-code";

/// A failed delivery.
pub(super) struct Undelivered {
    pub(super) failure: Failure,
    /// The error code of SQS, if a queue has refused the message.
    code: Option<&'static str>,
}

impl From<Failure> for Undelivered {
    fn from(failure: Failure) -> Undelivered {
        Undelivered { failure, code: None }
    }
}

impl From<Error> for Undelivered {
    fn from(error: Error) -> Undelivered {
        Undelivered { code: Some(error.code.row().query), failure: error.into() }
    }
}

impl Undelivered {
    /// The headers of its dead letter.
    pub(super) fn headers(&self, kind: Discard) -> Table {
        let code = self.code.unwrap_or(kind.label());
        Table(vec![
            (ERROR_HEADER.to_owned(), Value::String(self.failure.to_string())),
            (ERROR_CODE_HEADER.to_owned(), Value::String(code.to_owned())),
        ])
    }
}

/// Adds the reason to the attributes of the message `id` in `run`, if it is a dead letter of SNS.
/// They never displace the publisher's attributes. Returns whether it is one.
pub(crate) fn add_error_attributes<'a>(
    run: &'a Delivery,
    id: &[u8; 16],
    attributes: &mut Vec<Attribute<'a>>,
) -> bool {
    let header = |name: &str| run.annotations.as_ref()?.headers.get(name)?.as_str();
    let Some(code) = header(ERROR_CODE_HEADER) else { return false };
    for added in [
        Attribute::of_text("ErrorCode", "String", code),
        Attribute::of_text("ErrorMessage", "String", header(ERROR_HEADER).unwrap_or_default()),
        Attribute::of_text("RequestID", "String", uuid(id)),
    ] {
        if added.has_legal_value() && attributes.iter().all(|own| own.name != added.name) {
            attributes.push(added);
        }
    }
    true
}
