//! The management API of a running broker.

use serde_json::Value;

use crate::Error;

/// Sends authenticated requests. Paths follow the URL that the operator gave.
pub trait Api {
    /// The URL without credentials, for origins and errors.
    fn url(&self) -> &str;

    /// The JSON response to a GET; `None` for the status 404.
    fn get(&self, path: &str) -> Result<Option<Value>, Error>;
}
