//! How an attempt to reach a phone or a device fails.

use hyper::StatusCode;

use crate::Failure;

/// Why an SMS or a push notification was not delivered. No text has a phone number, a device token
/// or a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undelivered {
    /// A later attempt may succeed.
    #[error("{0}")]
    Temporary(String),
    /// The provider refuses our credentials. An attempt may succeed once they are fixed.
    #[error("{0}")]
    Credentials(String),
    /// This message will never be accepted.
    #[error("{0}")]
    Rejected(String),
    /// The device token is dead, or the phone number has opted out.
    #[error("{0}")]
    Gone(String),
    /// The message's time to live is over.
    #[error("the TTL of the notification has expired")]
    Expired,
}

impl Undelivered {
    /// What an HTTP status means unless the provider's contract says otherwise. A wrong URL is
    /// retried, because the operator can fix it.
    pub(crate) fn of_status(status: StatusCode, why: String) -> Undelivered {
        match status.as_u16() {
            401..=403 => Undelivered::Credentials(why),
            400 | 413 | 422 => Undelivered::Rejected(why),
            _ => Undelivered::Temporary(why),
        }
    }
}

/// Describes an error response by its code. Its message is left out: it may quote the request.
pub(crate) fn answered(provider: &str, status: StatusCode, code: Option<&str>) -> String {
    let is_word = |code: &&str| {
        (1..=64).contains(&code.len()) && code.chars().all(|c| c.is_ascii_alphabetic() || c == '_')
    };
    let code = code.filter(is_word).map(|code| format!(" ({code})")).unwrap_or_default();
    format!("{provider} answered {status}{code}")
}

impl From<isthmus_outbound::Error> for Undelivered {
    fn from(error: isthmus_outbound::Error) -> Undelivered {
        Undelivered::Temporary(error.to_string())
    }
}

impl From<hyper::http::Error> for Undelivered {
    fn from(error: hyper::http::Error) -> Undelivered {
        Failure::from(error).into()
    }
}

impl From<Failure> for Undelivered {
    fn from(failure: Failure) -> Undelivered {
        match failure {
            Failure::Temporary(why) => Undelivered::Temporary(why),
            Failure::Permanent(why) => Undelivered::Rejected(why),
        }
    }
}

impl From<Undelivered> for Failure {
    fn from(why: Undelivered) -> Failure {
        match why {
            Undelivered::Temporary(why) | Undelivered::Credentials(why) => Failure::Temporary(why),
            other => Failure::Permanent(other.to_string()),
        }
    }
}
