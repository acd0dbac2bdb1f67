//! Errors.

use isthmus_model::CommandError;

/// Why an operation failed as a whole. A problem with one object is a [`LeftOut`](crate::LeftOut).
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The document or the object is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The system reported an error.
    #[error("{0}")]
    Failed(String),
    /// The broker is stopping, or this node is not the leader.
    #[error("the broker is starting or stopping; try again")]
    Unavailable,
    /// The broker refused a command.
    #[error("{0}")]
    Broker(#[from] CommandError),
}
