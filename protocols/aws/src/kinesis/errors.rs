//! The errors of Kinesis.

use std::borrow::Cow;

use isthmus_model::CommandError;

use crate::common::error::{Code, Error};

/// An `InvalidArgumentException`.
pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Code::INVALID_ARGUMENT, message)
}

pub(crate) fn no_stream(account: &str, stream: &str) -> Error {
    Error::new(
        Code::ResourceNotFound,
        format!("Stream {stream} under account {account} not found."),
    )
    .explained(format!("data stream '{stream}' does not exist"))
}

pub(crate) fn no_shard(account: &str, stream: &str, shard: &str) -> Error {
    let text = format!("Shard {shard} in stream {stream} under account {account} does not exist");
    Error::new(Code::ResourceNotFound, text)
        .explained(format!("data stream '{stream}' has no shard {shard}"))
}

pub(crate) fn no_consumer(account: &str, stream: &str, consumer: &str) -> Error {
    let text = format!("Consumer {consumer} under stream {stream}, account {account} not found.");
    Error::new(Code::ResourceNotFound, text)
        .explained(format!("data stream '{stream}' has no consumer '{consumer}'"))
}

/// What the broker has refused. Puts and reads report a limit as exceeded throughput instead.
#[cold]
pub(crate) fn refusal(error: CommandError) -> Error {
    match error {
        CommandError::NotFound(why) => Error::new(Code::ResourceNotFound, why),
        CommandError::Locked(why) => Error::new(Code::RESOURCE_IN_USE, why),
        CommandError::Limit(why) => Error::new(Code::LIMIT_EXCEEDED, why),
        other => other.into(),
    }
}
