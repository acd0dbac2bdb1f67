//! The destinations. Each `deliver` returns the records that it has given up on.

pub(crate) mod bucket;
pub(crate) mod http_endpoint;
pub(crate) mod s3;
pub(crate) mod search;
pub(crate) mod splunk;
pub(crate) mod sql;
pub(crate) mod url;

use hyper::header::HeaderValue;
use hyper::{Response, StatusCode};

use crate::Invalid;
use crate::retries::quote;

/// A header with the value of the setting `name`. It may be a secret.
fn header(name: &str, value: &str) -> Result<HeaderValue, Invalid> {
    let mut header = HeaderValue::from_bytes(value.as_bytes())
        .map_err(|_| Invalid::of(name, "it cannot have control characters"))?;
    header.set_sensitive(true);
    Ok(header)
}

/// Describes an unwanted response with the server's `message`, without `secret`.
fn responded<B>(server: &str, response: &Response<B>, message: &str, secret: &str) -> String {
    let status = response.status();
    let note = if status.is_redirection() { "; redirects are not followed" } else { "" };
    format!("{server} responded with {status}{}{note}", quote(message, secret))
}

fn is_too_large<B>(response: &Response<B>) -> bool {
    response.status() == StatusCode::PAYLOAD_TOO_LARGE
}
