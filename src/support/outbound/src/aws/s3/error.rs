//! Why a request to S3 has failed, and what follows from that.

use std::fmt;

use hyper::StatusCode;

use crate::aws::errors::{Class, ServiceError};

/// Errors that concern the broker's credentials or clock, whatever it asks for.
const OF_CREDENTIALS: [&str; 6] = [
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
];

const CODE_CHARS_MAX: usize = 100;

/// A request that is not known to have succeeded.
#[derive(Clone, Debug)]
pub enum Error {
    /// There is no complete response.
    Exchange(crate::Error),
    /// The response is an error, or lacks the request's result. Its status can be 200.
    Response(StatusCode, ServiceError),
}

impl Error {
    /// S3's code, or an empty string.
    pub fn code(&self) -> &str {
        match self {
            Error::Exchange(_) => "",
            Error::Response(_, error) => &error.code,
        }
    }

    /// Whether the same request can succeed later, without anybody's help.
    pub fn is_temporary(&self) -> bool {
        match self {
            Error::Exchange(error) => !matches!(error, crate::Error::Forbidden(_)),
            Error::Response(_, error) => error.class.is_temporary(),
        }
    }

    /// Whether S3 has refused this object, although it may accept others. After any other error, the
    /// object may exist.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Error::Response(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN, _))
            && !self.is_temporary()
            && !OF_CREDENTIALS.contains(&self.code())
    }

    /// Whether S3 will never accept this key or body.
    pub fn is_invalid_object(&self) -> bool {
        matches!(self, Error::Response(_, error) if error.class == Class::Message)
    }
}

/// Leaves out the error's text, which may quote the request with its session token.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = match self {
            Error::Exchange(error) => return fmt::Display::fmt(error, f),
            Error::Response(status, _) => status,
        };
        let code = self.code().chars().filter(char::is_ascii_graphic).take(CODE_CHARS_MAX);
        match String::from_iter(code).as_str() {
            "" if status.is_success() => write!(f, "S3 responded with {status}, but no result")?,
            "" => write!(f, "S3 responded with {status}")?,
            code => write!(f, "S3 responded with {} {code}", status.as_u16())?,
        }
        if status.is_redirection() {
            f.write_str("; redirects are not followed, so check the region")?;
        }
        Ok(())
    }
}

impl std::error::Error for Error {}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Error {
        Error::Exchange(error)
    }
}
