//! What a bridge does after an error of AWS.

use bytes::Bytes;
use hyper::{Response, StatusCode};
pub(crate) use isthmus_outbound::aws::errors::Api;
use isthmus_outbound::aws::errors::{Class, ServiceError, first_line};
use isthmus_outbound::aws::s3;

use crate::end::{Cause, Failure, Verdict};
use crate::meter::State;

/// Why a request, or an entry of a batch, has failed.
#[derive(Debug)]
pub(crate) struct Error {
    /// AWS's code without its namespace; empty if there was no response.
    pub(super) code: String,
    pub(super) failure: Failure,
    /// Whether the request may have been carried out.
    pub(super) is_in_doubt: bool,
    is_final: bool,
}

impl Error {
    /// An error that the bridge has found itself. Its cause is unknown.
    pub(super) fn new(code: &str, message: &str, is_senders_fault: bool) -> Error {
        let state = if is_senders_fault { State::Refused } else { State::Retrying };
        let text = match first_line(message) {
            "" => code.to_owned(),
            message => format!("{code}: {message}"),
        };
        let failure = Failure::new(state, text);
        Error { code: code.to_owned(), failure, is_in_doubt: false, is_final: false }
    }

    /// A request that may have been carried out.
    pub(super) fn in_doubt(failure: Failure) -> Error {
        Error { code: String::new(), failure, is_in_doubt: true, is_final: false }
    }

    /// A request without a response. Only a function can hang because of a message.
    pub(super) fn of_exchange(api: Api, error: isthmus_outbound::Error) -> Error {
        match error {
            isthmus_outbound::Error::TimedOut(_) if api != Api::Lambda => {
                Error::in_doubt(Failure::from(error).caused_by(Cause::Outage))
            }
            error => error.into(),
        }
    }

    /// A successful response that cannot be read.
    pub(super) fn unreadable() -> Error {
        Error::in_doubt(Failure::temporary("the response is not one of this AWS service"))
    }

    fn of_class(class: Class, code: &str, message: &str) -> Error {
        let mut error = Error::new(code, message, true);
        (error.failure.state, error.failure.cause) = match class {
            Class::Throttled => (State::Throttled, Cause::Outage),
            Class::Server | Class::Transient => (State::Retrying, Cause::Outage),
            Class::Configuration => (State::Refused, Cause::Outage),
            // `Cause::Message` would halt a source.
            Class::Message | Class::Parameter => (State::Refused, Cause::Unknown),
        };
        Error { is_final: class == Class::Message, ..error }
    }

    /// The error of one entry in the response to a batch.
    pub(super) fn of_entry(api: Api, code: &str, message: &str, is_senders_fault: bool) -> Error {
        let error = ServiceError::of_entry(api, code, message, is_senders_fault);
        Error::of_class(error.class, &error.code, &error.message)
    }

    /// The error in a response. A body that is not one of AWS's is not shown.
    pub(crate) fn of_response(api: Api, response: &Response<Bytes>) -> Error {
        Error::of_status(response.status(), ServiceError::of_response(api, response))
    }

    fn of_status(status: StatusCode, error: ServiceError) -> Error {
        let ServiceError { code, message, class } = error;
        let code = if code.is_empty() { format!("HTTP {status}") } else { code };
        Error { is_in_doubt: class == Class::Server, ..Error::of_class(class, &code, &message) }
    }

    /// Sets the verdicts at the `places` of a request that has failed as a whole.
    pub(super) fn apply(
        self,
        places: impl Iterator<Item = usize>,
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let verdict = match (self.is_final, self.is_in_doubt) {
            (true, _) if verdicts.len() == 1 => Verdict::Rejected(self.failure.text.to_string()),
            (true, _) => Verdict::BatchRefused,
            (false, true) => Verdict::InDoubt,
            (false, false) => Verdict::Retry(self.failure.clone()),
        };
        places.for_each(|at| verdicts[at] = verdict.clone());
        if self.is_final { Ok(()) } else { Err(self.failure) }
    }

    /// Whether the credentials are valid and lack a permission.
    pub(super) fn is_denial(&self) -> bool {
        matches!(&*self.code, "AccessDenied" | "AccessDeniedException" | "AuthorizationError")
    }

    /// Whether the entry, or a message of the request, will never be accepted.
    pub(super) fn is_final(&self) -> bool {
        self.is_final
    }
}

impl From<isthmus_outbound::Error> for Error {
    fn from(error: isthmus_outbound::Error) -> Error {
        use isthmus_outbound::Error::{Broken, TimedOut};
        let is_in_doubt = matches!(error, Broken(_) | TimedOut(_));
        let cause = if is_in_doubt { Cause::Unknown } else { Cause::Outage };
        Error { is_in_doubt, ..Error::in_doubt(Failure::from(error).caused_by(cause)) }
    }
}

impl From<s3::Error> for Error {
    fn from(error: s3::Error) -> Error {
        match error {
            s3::Error::Exchange(error) => Error::of_exchange(Api::S3, error),
            s3::Error::Response(status, error) => Error::of_status(status, error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Api::{Kinesis, Lambda, S3, Sns, Sqs};
    use super::*;

    /// The class that the pump's view of `error` amounts to.
    fn class(error: &Error) -> Class {
        match (error.failure.state, error.failure.cause) {
            _ if error.is_final() => Class::Message,
            (State::Throttled, Cause::Outage) => Class::Throttled,
            (State::Retrying, Cause::Outage) if error.is_in_doubt => Class::Server,
            (State::Retrying, Cause::Outage) => Class::Transient,
            (State::Refused, Cause::Outage) => Class::Configuration,
            (State::Refused, Cause::Unknown) => Class::Parameter,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn responses_fall_into_their_classes() {
        let json = |code, text| format!(r#"{{"__type":"aws#{code}","message":"{text}"}}"#);
        let bare =
            |code, text| format!("<Error><Code>{code}</Code><Message>{text}</Message></Error>");
        let xml = |code, text| format!("<ErrorResponse>{}</ErrorResponse>", bare(code, text));
        for (api, status, body, expected) in [
            (Sqs, 400u16, json("ThrottlingException", ""), Class::Throttled),
            (Sqs, 403, json("OverLimit", ""), Class::Throttled),
            (Sqs, 400, json("KMS.ThrottlingException", ""), Class::Throttled),
            (Sqs, 400, json("KMS.DisabledException", ""), Class::Configuration),
            (Sqs, 400, json("AWS.SimpleQueueService.NonExistentQueue", ""), Class::Configuration),
            (Sqs, 400, json("BatchRequestTooLong", ""), Class::Message),
            (Sqs, 500, json("InternalError", ""), Class::Server),
            (Sqs, 500, json("InvalidMessageContents", ""), Class::Server),
            (Sns, 400, xml("KMSThrottling", ""), Class::Throttled),
            (Sns, 400, xml("InvalidParameter", "Message too long"), Class::Message),
            (Sns, 400, xml("InvalidParameter", "Invalid: TopicArn"), Class::Configuration),
            (Sns, 400, xml("InvalidParameter", "Subject"), Class::Parameter),
            (Kinesis, 400, json("ValidationException", "records.1.member.data"), Class::Message),
            (Kinesis, 400, json("ValidationException", "streamName"), Class::Parameter),
            (Lambda, 502, json("EC2AccessDeniedException", ""), Class::Transient),
            (Lambda, 500, json("ServiceException", ""), Class::Server),
            (S3, 503, bare("SlowDown", ""), Class::Throttled),
            (Sqs, 400, json("New", "message"), Class::Parameter),
            (Sqs, 403, json("New", ""), Class::Configuration),
            (Sqs, 403, "<html>".to_owned(), Class::Parameter),
            (Sqs, 413, String::new(), Class::Message),
            (Sqs, 429, String::new(), Class::Throttled),
            (Sqs, 504, "<html>".to_owned(), Class::Server),
        ] {
            let response = Response::builder().status(status).body(Bytes::from(body.clone()));
            let error = Error::of_response(api, &response.expect("a response"));
            assert_eq!(class(&error), expected, "{status} {body}");
        }
    }

    #[test]
    fn only_the_senders_fault_makes_an_entry_final() {
        for (code, is_senders_fault, expected) in [
            ("InvalidMessageContents", true, Class::Message),
            ("InvalidParameterValue", true, Class::Message),
            ("New", true, Class::Message),
            ("New", false, Class::Transient),
            ("InvalidParameterValue", false, Class::Transient),
            ("InternalError", true, Class::Transient),
            ("RequestThrottled", true, Class::Throttled),
            ("KMS.AccessDeniedException", true, Class::Configuration),
        ] {
            let error = Error::of_entry(Sqs, code, "", is_senders_fault);
            assert_eq!(class(&error), expected, "{code} {is_senders_fault}");
        }
    }
}
