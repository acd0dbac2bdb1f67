//! AWS's errors, in the classes that decide what a bridge does next.

mod tables;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use isthmus_outbound::aws::lambda_error_code;
use serde::Deserialize;

use crate::end::{Cause, Failure, Verdict};
use crate::meter::State;

/// The parameters that are the same in every request.
const DESTINATION: [&str; 5] = ["TopicArn", "TargetArn", "Topic Name", "QueueUrl", "StreamARN"];

/// A service that bridges call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Api {
    #[default]
    Sqs,
    Sns,
    Kinesis,
    Lambda,
    S3,
}

/// Who is at fault, and whether a retry can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    /// The service asks for a lower rate.
    Throttled,
    /// The service has failed, and may have carried out the request.
    Server,
    /// The service has not carried out the request, but may do so later.
    Transient,
    /// An operator must fix the credentials, the resource or its key.
    Configuration,
    /// A message is invalid, and will never be accepted.
    Message,
    /// The request is invalid. Only the error's text can tell whether a message is the cause.
    Parameter,
}

impl Api {
    pub(super) fn signing_name(self) -> &'static str {
        match self {
            Api::Sqs => "sqs",
            Api::Sns => "sns",
            Api::Kinesis => "kinesis",
            Api::Lambda => "lambda",
            Api::S3 => "s3",
        }
    }

    fn class_of(self, code: &str) -> Option<Class> {
        let table = match self {
            Api::Sqs => tables::SQS,
            Api::Sns => tables::SNS,
            Api::Kinesis => tables::KINESIS,
            Api::Lambda => tables::LAMBDA,
            Api::S3 => tables::S3,
        };
        let row = table.iter().chain(tables::COMMON).find(|(known, _)| *known == code);
        row.map(|(_, class)| *class).or(code.starts_with("KMS.").then_some(Class::Configuration))
    }

    /// Whether the `text` of a [`Class::Parameter`] names a part of a message.
    fn names_message(self, text: &str) -> bool {
        let parts: &[&str] = match self {
            Api::Sqs | Api::Sns => &["message"],
            Api::Kinesis => &[".member.data", "record size"],
            Api::Lambda | Api::S3 => &[],
        };
        let text = text.to_ascii_lowercase();
        parts.iter().any(|part| text.contains(part))
    }
}

impl Class {
    /// For a code that no table has. A proxy's 403 may be about the content of a request.
    fn of_status(status: StatusCode, has_code: bool) -> Class {
        match status.as_u16() {
            429 => Class::Throttled,
            408 => Class::Transient,
            413 => Class::Message,
            500.. => Class::Server,
            403 if !has_code => Class::Parameter,
            401..=410 => Class::Configuration,
            _ => Class::Parameter,
        }
    }

    /// No message is blamed for an error that the service calls its own.
    fn given(self, is_senders_fault: bool) -> Class {
        match self {
            Class::Message | Class::Parameter if !is_senders_fault => Class::Server,
            class => class,
        }
    }
}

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

/// An error's body: JSON from SQS, XML from S3, and from SNS the same within `<Error>`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Details {
    #[serde(alias = "__type")]
    code: String,
    #[serde(alias = "message")]
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Wrapped {
    error: Details,
}

fn without_namespace(code: &str) -> &str {
    code.rsplit('#').next().unwrap_or(code).trim_start_matches("AWS.SimpleQueueService.")
}

/// Further lines may quote the request, with its session token.
fn first_line(message: &str) -> &str {
    message.lines().next().unwrap_or_default()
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
        let (code, message) = (without_namespace(code), first_line(message));
        let class = match api.class_of(code).unwrap_or(Class::Parameter).given(is_senders_fault) {
            Class::Parameter if names_destination(message) => Class::Configuration,
            Class::Parameter => Class::Message,
            class => class,
        };
        Error::of_class(class, code, message)
    }

    /// The error in a response. A body that is not one of AWS's is not shown.
    pub(crate) fn of_response(api: Api, response: &Response<Bytes>) -> Error {
        let (status, body) = (response.status(), &response.body()[..]);
        let mut details: Details = (serde_json::from_slice(body).ok())
            .or_else(|| quick_xml::de::from_reader(body).ok().map(|all: Wrapped| all.error))
            .or_else(|| quick_xml::de::from_reader(body).ok())
            .unwrap_or_default();
        if api == Api::Lambda {
            details.code = lambda_error_code(response).unwrap_or_default();
        }
        let (code, message) = (without_namespace(&details.code), first_line(&details.message));
        let known = api.class_of(code);
        let class = known.unwrap_or_else(|| Class::of_status(status, !code.is_empty()));
        let class = match class.given(!status.is_server_error()) {
            Class::Parameter if names_destination(message) => Class::Configuration,
            Class::Parameter if known.is_some() && api.names_message(message) => Class::Message,
            class => class,
        };
        let code = if code.is_empty() { format!("HTTP {status}") } else { code.to_owned() };
        Error { is_in_doubt: class == Class::Server, ..Error::of_class(class, &code, message) }
    }

    /// Sets the verdicts at the `places` of a request that has failed as a whole.
    pub(super) fn apply(
        self,
        places: impl Iterator<Item = usize>,
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let verdict = match self.is_in_doubt || self.is_final {
            true => Verdict::InDoubt,
            false => Verdict::Retry(self.failure.clone()),
        };
        places.for_each(|at| verdicts[at] = verdict.clone());
        if !self.is_final {
            return Err(self.failure);
        }
        Verdict::blame(verdicts, &self.failure);
        Ok(())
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

fn names_destination(text: &str) -> bool {
    DESTINATION.iter().any(|name| text.contains(name))
}

impl From<isthmus_outbound::Error> for Error {
    fn from(error: isthmus_outbound::Error) -> Error {
        use isthmus_outbound::Error::{Broken, TimedOut};
        let is_in_doubt = matches!(error, Broken(_) | TimedOut(_));
        let cause = if is_in_doubt { Cause::Unknown } else { Cause::Outage };
        Error { is_in_doubt, ..Error::in_doubt(Failure::from(error).caused_by(cause)) }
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
