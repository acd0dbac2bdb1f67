//! Why a source cannot be planned.

use crate::Origin;

/// A source that cannot be read or parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{origin}: {what}")]
pub struct Error {
    /// The file and line, or the URL.
    pub origin: Origin,
    /// The cause, and how to fix it. It never contains a secret.
    pub what: String,
}

impl Error {
    /// An error at `origin`.
    pub fn new(origin: Origin, what: impl Into<String>) -> Error {
        Error { origin, what: what.into() }
    }
}
