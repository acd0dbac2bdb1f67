//! The errors of AWS's services, in the classes that decide whether a request is retried.

mod tables;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use serde::Deserialize;

use super::lambda_error_code;

/// The parameters that are the same in every request.
const DESTINATION: [&str; 5] = ["TopicArn", "TargetArn", "Topic Name", "QueueUrl", "StreamARN"];

/// A service whose errors are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Api {
    /// Simple Queue Service.
    #[default]
    Sqs,
    /// Simple Notification Service.
    Sns,
    /// Kinesis Data Streams.
    Kinesis,
    /// Lambda.
    Lambda,
    /// S3, and storage that is compatible with it.
    S3,
}

/// Who is at fault, and whether a retry can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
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
    /// The service's name in signatures.
    pub fn signing_name(self) -> &'static str {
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
    /// Whether the same request can succeed later, without anybody's help.
    pub fn is_temporary(self) -> bool {
        matches!(self, Class::Throttled | Class::Server | Class::Transient)
    }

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

/// An error that a service has reported.
#[derive(Clone, Debug)]
pub struct ServiceError {
    /// AWS's code without its namespace; empty if the response is not one of AWS's.
    pub code: String,
    /// The first line of its text.
    pub message: String,
    /// What follows from it.
    pub class: Class,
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

/// The part of an error's text that may be shown. Further lines may quote the request, with its
/// session token.
pub fn first_line(message: &str) -> &str {
    message.lines().next().unwrap_or_default()
}

fn names_destination(text: &str) -> bool {
    DESTINATION.iter().any(|name| text.contains(name))
}

impl ServiceError {
    /// The error of one entry in the response to a batch.
    pub fn of_entry(api: Api, code: &str, message: &str, is_senders_fault: bool) -> ServiceError {
        let (code, message) = (without_namespace(code), first_line(message));
        let class = match api.class_of(code).unwrap_or(Class::Parameter).given(is_senders_fault) {
            Class::Parameter if names_destination(message) => Class::Configuration,
            Class::Parameter => Class::Message,
            class => class,
        };
        ServiceError { code: code.to_owned(), message: message.to_owned(), class }
    }

    /// The error in a response. With a status of 2xx, the service has failed after it began to respond.
    pub fn of_response(api: Api, response: &Response<Bytes>) -> ServiceError {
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
        let class = match class.given(!status.is_server_error() && !status.is_success()) {
            Class::Parameter if names_destination(message) => Class::Configuration,
            Class::Parameter if known.is_some() && api.names_message(message) => Class::Message,
            class => class,
        };
        ServiceError { code: code.to_owned(), message: message.to_owned(), class }
    }
}
