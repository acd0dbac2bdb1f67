//! What SNS sends out. Nothing here knows the broker.
//!
//! An [`Envelope`] is a message in SNS's JSON form, and a [`Signer`] signs it. [`WebHooks`],
//! [`Mailer`] and [`Lambda`] make one attempt to deliver it; a [`DeliveryPolicy`] says when the next
//! is due. The [`Guard`] keeps web hooks out of internal networks. [`sms`] and [`push`] reach phones and
//! devices.

mod delivery_policy;
mod envelope;
mod form;
mod guard;
mod lambda;
mod mail;
pub mod push;
mod signer;
pub mod sms;
mod smtp;
mod undelivered;
mod web_hook;

use std::time::Duration;

pub use delivery_policy::{DeliveryPolicy, RetryPolicy};
pub use envelope::{Confirmation, Envelope, EnvelopeAttribute, timestamp};
pub use guard::{Guard, parse_network};
pub use isthmus_outbound as outbound;
pub use lambda::{Lambda, LambdaSettings};
pub use mail::{Mailer, Relay, is_mail_address, mail_content};
pub use signer::{Digest, SignatureVersion, Signer, SigningKey};
pub use undelivered::Undelivered;
pub use web_hook::{Post, WebHooks, has_login, masked};

/// How long an endpoint has to respond, apart from the time that a slow link needs.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

/// Concurrent connections to the mail relay. Each takes a thread.
pub const MAILS_MAX: usize = 8;

/// How much of an answer is read. Nobody gets to see it.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Why an attempt failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A later attempt may succeed.
    #[error("{0}")]
    Temporary(String),
    /// Trying again is of no use.
    #[error("{0}")]
    Permanent(String),
}

impl From<isthmus_outbound::Error> for Failure {
    fn from(error: isthmus_outbound::Error) -> Failure {
        match error {
            isthmus_outbound::Error::Forbidden(why) => Failure::Permanent(why),
            other => Failure::Temporary(other.to_string()),
        }
    }
}

impl From<hyper::http::Error> for Failure {
    fn from(error: hyper::http::Error) -> Failure {
        Failure::Permanent(format!("the request is not valid HTTP: {error}"))
    }
}
