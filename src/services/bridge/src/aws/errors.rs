//! AWS's errors, in the classes that decide what a bridge does next.

use bytes::Bytes;
use hyper::{Response, StatusCode};
use isthmus_outbound::aws::lambda_error_code;
use serde::Deserialize;

use crate::end::{Cause, Failure, Verdict};
use crate::meter::State;

/// Codes that ask for fewer requests, beside all with `Throttl` in them.
const SLOW_DOWN: [&str; 6] = [
    "OverLimit",
    "SlowDown",
    "RequestLimitExceeded",
    "TooManyRequestsException",
    "ProvisionedThroughputExceededException",
    "LimitExceededException",
];

/// Codes that pass by themselves, although they blame the sender.
const PASSING: [&str; 4] = [
    "RequestTimeout",
    "RequestTimeoutException",
    "PriorRequestNotComplete",
    "ResourceInUseException",
];

/// Codes that blame a message.
const BAD_MESSAGE: [&str; 5] = [
    "BatchRequestTooLong",
    "InvalidRequestContentException",
    "InvalidMessageContents",
    "ParameterValueInvalid",
    "EntityTooLarge",
];

/// Parts of codes that blame the credentials, the queue or topic, or its key; in lower case.
const OUTAGE: [&str; 11] = [
    "accessdenied",
    "auth",
    "token",
    "signature",
    "security",
    "requestexpired",
    "kms",
    "exist",
    "notfound",
    "invalidaddress",
    "unavailable",
];

/// The parameters that are the same in every request.
const DESTINATION: [&str; 5] = ["TopicArn", "TargetArn", "Topic Name", "QueueUrl", "StreamARN"];

/// How Kinesis says that a record is too large; in lower case.
const BAD_RECORD: [&str; 2] = [".member.data", "record size"];

/// Why a request, or an entry of a batch, has failed.
#[derive(Debug)]
pub(crate) struct Error {
    /// AWS's code without its namespace; empty if there was no answer.
    pub(super) code: String,
    pub(super) failure: Failure,
    /// Whether the request may have been carried out.
    pub(super) is_in_doubt: bool,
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

impl Error {
    pub(super) fn new(code: &str, message: &str, is_senders_fault: bool) -> Error {
        let code =
            code.rsplit('#').next().unwrap_or(code).trim_start_matches("AWS.SimpleQueueService.");
        // Further lines may quote the request, with its session token.
        let message = message.lines().next().unwrap_or_default();
        let state = if code.contains("Throttl") || SLOW_DOWN.contains(&code) {
            State::Throttled
        } else if is_senders_fault && !PASSING.contains(&code) {
            State::Refused
        } else {
            State::Retrying
        };
        let failure = Failure::new(
            state,
            if message.is_empty() { code.to_owned() } else { format!("{code}: {message}") },
        );
        let lower = code.to_ascii_lowercase();
        let is_outage = OUTAGE.iter().any(|part| lower.contains(part))
            || DESTINATION.iter().any(|name| message.contains(name));
        let failure = failure.caused_by(if is_outage { Cause::Outage } else { Cause::Unknown });
        Error { code: code.to_owned(), failure, is_in_doubt: false }
    }

    /// The error in a response. A body that is not one of AWS's is not shown.
    pub(crate) fn of_response(status: StatusCode, body: &[u8]) -> Error {
        let details: Details = (serde_json::from_slice(body).ok())
            .or_else(|| quick_xml::de::from_reader(body).ok().map(|all: Wrapped| all.error))
            .or_else(|| quick_xml::de::from_reader(body).ok())
            .unwrap_or_default();
        Error::of_details(status, details)
    }

    /// The error of an invocation that Lambda has refused.
    pub(super) fn of_lambda(response: &Response<Bytes>) -> Error {
        let details: Details = serde_json::from_slice(response.body()).unwrap_or_default();
        let code = lambda_error_code(response).unwrap_or_default();
        let mut error = Error::of_details(response.status(), Details { code, ..details });
        // With these, the function could not be started: its network, key or image is at fault.
        let is_of_setup = response.status() == StatusCode::BAD_GATEWAY && !error.code.contains(' ');
        error.is_in_doubt &= !is_of_setup;
        if matches!(response.status().as_u16(), 401..=410) {
            error.failure.cause = Cause::Outage;
        }
        error
    }

    fn of_details(status: StatusCode, details: Details) -> Error {
        let code = if details.code.is_empty() { format!("HTTP {status}") } else { details.code };
        let mut error = Error::new(
            &code,
            &details.message,
            !status.is_server_error() && status != StatusCode::REQUEST_TIMEOUT,
        );
        match status {
            StatusCode::TOO_MANY_REQUESTS => error.failure.state = State::Throttled,
            StatusCode::PAYLOAD_TOO_LARGE => error.code = "EntityTooLarge".to_owned(),
            StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => {
                error.failure.cause = Cause::Outage
            }
            _ => {}
        }
        Error { is_in_doubt: error.failure.state == State::Retrying, ..error }
    }

    /// A successful response that cannot be read.
    pub(super) fn unreadable() -> Error {
        Error {
            is_in_doubt: true,
            ..Error::new("the response is not one of this AWS service", "", false)
        }
    }

    /// Sets the verdicts at the `places` of a request that has failed as a whole.
    pub(super) fn apply(
        self,
        places: impl Iterator<Item = usize>,
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let verdict = match self.is_in_doubt || self.blames_message() {
            true => Verdict::InDoubt,
            false => Verdict::Retry(self.failure.clone()),
        };
        places.for_each(|at| verdicts[at] = verdict.clone());
        if !self.blames_message() {
            return Err(self.failure);
        }
        Verdict::blame(verdicts, &self.failure);
        Ok(())
    }

    /// Whether a request was refused because of one of its messages.
    pub(super) fn blames_message(&self) -> bool {
        let text = self.failure.text.to_ascii_lowercase();
        let names_message = match self.code.as_str() {
            "ValidationException" | "InvalidArgumentException" => {
                BAD_RECORD.iter().any(|part| text.contains(part))
            }
            code => code.starts_with("InvalidParameter") && text.contains("message"),
        };
        (names_message || BAD_MESSAGE.contains(&self.code.as_str())) && !self.failure.is_outage()
    }

    /// Whether the credentials are valid and lack a permission.
    pub(super) fn is_denial(&self) -> bool {
        self.code.starts_with("AccessDenied") || self.code == "AuthorizationError"
    }

    /// Whether an entry that failed with this will never succeed. Permissions and keys can be mended.
    pub(super) fn is_final(&self) -> bool {
        self.failure.state == State::Refused && !self.failure.is_outage()
    }
}

impl From<isthmus_outbound::Error> for Error {
    fn from(error: isthmus_outbound::Error) -> Error {
        use isthmus_outbound::Error::{Broken, TimedOut};
        let is_in_doubt = matches!(error, Broken(_) | TimedOut(_));
        let cause = if is_in_doubt { Cause::Unknown } else { Cause::Outage };
        Error { code: String::new(), is_in_doubt, failure: Failure::from(error).caused_by(cause) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_fall_into_their_classes() {
        let json = |code| format!(r#"{{"__type":"com.amazonaws.sqs#{code}","message":"m"}}"#);
        let xml =
            |code| format!("<ErrorResponse><Error><Code>{code}</Code></Error></ErrorResponse>");
        for (status, body, state, blames_message) in [
            (400, json("ThrottlingException"), State::Throttled, false),
            (403, json("OverLimit"), State::Throttled, false),
            (400, xml("KMSThrottling"), State::Throttled, false),
            (400, json("ProvisionedThroughputExceededException"), State::Throttled, false),
            (400, json("ValidationException"), State::Refused, false),
            (429, String::new(), State::Throttled, false),
            (503, "<Error><Code>SlowDown</Code></Error>".to_owned(), State::Throttled, false),
            (502, "<html>".to_owned(), State::Retrying, false),
            (400, json("QueueDoesNotExist"), State::Refused, false),
            (400, json("KmsDisabled"), State::Refused, false),
            (400, json("BatchRequestTooLong"), State::Refused, true),
            (400, xml("ParameterValueInvalid"), State::Refused, true),
        ] {
            let error = Error::of_response(status.try_into().expect("a status"), body.as_bytes());
            assert_eq!(
                (error.failure.state, error.blames_message()),
                (state, blames_message),
                "{body}"
            );
            assert_eq!(error.is_in_doubt, status == 502u16, "{body}");
        }
        let wrong_region = Error::new("InvalidParameter", "Invalid parameter: TopicArn", true);
        assert!(!wrong_region.blames_message() && !wrong_region.is_final());
        assert!(Error::new("InvalidParameter", "Message too long", true).blames_message());
        assert!(Error::new("InvalidMessageContents", "", true).is_final());
        assert!(!Error::new("KMS.DisabledException", "", true).is_final());
    }
}
