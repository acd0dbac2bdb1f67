//! What a service consists of: its names, protocols and operations.

use futures_util::future::BoxFuture;
use isthmus_aws_mapping::json::Value;

use crate::common::answer::{Answer, XmlStyle};
use crate::common::budget::SMALL_BODY_BYTES_MAX;
use crate::common::call::Call;
use crate::common::error::{Code, Error};
use crate::common::protocol::Protocol;
use crate::common::value::Fields;

/// The largest body, unless the operation has its own limit: an SQS batch of 1 MiB, each byte of
/// which may be written as `\u0041`, and what is around the messages.
pub(crate) const BODY_BYTES_MAX: usize = (6 << 20) + (256 << 10);

/// An AWS service.
pub(crate) struct Service {
    /// Its name in the credential scope of signatures.
    pub(crate) signing_scope: &'static str,
    /// The protocols that it accepts. The management API uses the first.
    pub(crate) protocols: &'static [Protocol],
    /// What `X-Amz-Target` has before the operation, for protocols with that header.
    pub(crate) target_prefix: Option<&'static str>,
    /// The `Version` of its forms. `None` accepts every version that no other service has.
    pub(crate) version: Option<&'static str>,
    pub(crate) xml: XmlStyle,
    pub(crate) operations: &'static [Operation],
    /// The error for an operation that it does not have.
    pub(crate) unknown_operation: fn(&str) -> Error,
}

impl Service {
    pub(crate) fn operation(&self, name: &str) -> Option<&'static Operation> {
        self.operations.iter().find(|operation| operation.name == name)
    }
}

/// Executes an operation. The future is boxed, so a connection has room only for the one that runs.
pub(crate) type Execute =
    for<'a> fn(&'a Call<'a>, Fields<'a, 'a>) -> BoxFuture<'a, Result<Answer, Error>>;

/// An operation of a service.
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) execute: Execute,
    /// A resource policy can open it to unsigned requests.
    pub(crate) can_be_public: bool,
    /// It may wait for messages, and is cancelled when its client disconnects.
    pub(crate) is_long_poll: bool,
    /// It responds through [`Call::events`]. It is cancelled when its client disconnects or the
    /// server closes.
    pub(crate) is_event_stream: bool,
    pub(crate) body_bytes_max: usize,
}

impl Operation {
    pub(crate) const fn new(name: &'static str, execute: Execute) -> Operation {
        Operation {
            name,
            execute,
            can_be_public: false,
            is_long_poll: false,
            is_event_stream: false,
            body_bytes_max: BODY_BYTES_MAX,
        }
    }

    pub(crate) const fn public(self) -> Operation {
        Operation { can_be_public: true, ..self }
    }

    pub(crate) const fn long_poll(self) -> Operation {
        Operation { is_long_poll: true, ..self }
    }

    /// Its request is small, because it stays in memory for as long as the stream lasts.
    pub(crate) const fn event_stream(self) -> Operation {
        Operation { is_event_stream: true, ..self.body_limit(SMALL_BODY_BYTES_MAX) }
    }

    /// Only for services with [`Protocol::Json11`].
    pub(crate) const fn body_limit(self, bytes: usize) -> Operation {
        Operation { body_bytes_max: bytes, ..self }
    }
}

/// A decoded request.
pub(crate) struct Request<'r> {
    pub(crate) protocol: Protocol,
    pub(crate) service: &'static Service,
    pub(crate) operation: &'static Operation,
    pub(crate) fields: Value<'r>,
}

/// The usual error for an operation that does not exist.
pub(crate) fn invalid_action(operation: &str) -> Error {
    let text = format!("The action {operation} is not valid for this endpoint.");
    Error::new(Code::InvalidAction, text)
}
