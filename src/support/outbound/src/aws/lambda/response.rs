//! What a response to Invoke means.
//!
//! AWS marks a function error with a header. The Runtime Interface Emulator never does, and SAM does
//! only for some, so a response that is not AWS's is judged by its body.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use serde::de::IgnoredAny;
use serde_json::Value;

/// The fields that AWS's runtimes put into an error.
const ERROR_FIELDS: [&str; 6] =
    ["errorType", "errorMessage", "requestId", "stackTrace", "trace", "cause"];

/// The text of an error becomes a header of dead letters.
const ERROR_CHARS_MAX: usize = 400;

/// The result of an invocation.
#[derive(Debug)]
pub enum Outcome {
    /// The function has run to its end, and returned this.
    Returned(Bytes),
    /// The endpoint has queued an event, or a dry run has passed.
    Accepted,
    /// The function has raised an error, timed out or crashed.
    Failed(FunctionError),
    /// The endpoint has responded with an error of its own.
    Refused(Response<Bytes>),
}

/// The type and the message of a function's error, as short text.
#[derive(Debug)]
pub struct FunctionError(String);

impl FunctionError {
    /// Reads the error that a runtime has reported.
    pub fn read(body: &[u8]) -> FunctionError {
        let error: Value = serde_json::from_slice(body).unwrap_or_default();
        let parts = ["errorType", "errorMessage"].iter().filter_map(|field| error[field].as_str());
        match parts.collect::<Vec<_>>().join(": ") {
            text if text.is_empty() => FunctionError::new("unhandled error"),
            text => FunctionError::new(&text),
        }
    }

    /// The error in a body that no header has marked as one.
    pub fn find(body: &[u8]) -> Option<FunctionError> {
        if body.starts_with(b"Task timed out after ") {
            return Some(FunctionError::new(&String::from_utf8_lossy(body)));
        }
        // Values are skipped: a result may be large, and an error's message may be invalid Unicode.
        let fields: BTreeMap<String, IgnoredAny> = serde_json::from_slice(body).ok()?;
        let field = match fields.keys().all(|name| ERROR_FIELDS.contains(&name.as_str())) {
            true if !fields.contains_key("errorType") => "errorMessage",
            _ => "errorType",
        };
        let is_null = || serde_json::from_slice(body).is_ok_and(|all: Value| all[field].is_null());
        (fields.contains_key(field) && !is_null()).then(|| FunctionError::read(body))
    }

    fn new(text: &str) -> FunctionError {
        let printable = text.chars().map(|c| if c.is_control() { ' ' } else { c });
        FunctionError(printable.take(ERROR_CHARS_MAX).collect())
    }
}

impl fmt::Display for FunctionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The software at an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Server {
    /// AWS, or an imitation that has its headers.
    Lambda,
    /// The Runtime Interface Emulator.
    Emulator,
    /// `sam local start-lambda`.
    Sam,
}

impl Server {
    /// `None` if the response does not show it, as with the emulator's results.
    pub(super) fn of(response: &Response<Bytes>) -> Option<Server> {
        let has = |name| response.headers().contains_key(name);
        if has("x-amzn-requestid") || has("x-amz-executed-version") {
            Some(Server::Lambda)
        } else if header(response, "server").is_some_and(|name| name.starts_with("Werkzeug/"))
            && header(response, "content-type") == Some("application/json")
        {
            Some(Server::Sam)
        } else {
            let is_not_found = response.status() == StatusCode::NOT_FOUND;
            (is_not_found && response.body() == "404 page not found\n").then_some(Server::Emulator)
        }
    }
}

impl Outcome {
    pub(super) fn of(response: Response<Bytes>) -> Outcome {
        let (status, body, server) = (response.status(), response.body(), Server::of(&response));
        let error = match status {
            // The emulator sets the second header in its mode for managed instances.
            StatusCode::OK
                if ["x-amz-function-error", "error-type"]
                    .iter()
                    .any(|name| response.headers().contains_key(*name)) =>
            {
                Some(FunctionError::read(body))
            }
            _ if server == Some(Server::Lambda) => None,
            StatusCode::OK if server == Some(Server::Sam) && body.is_empty() => {
                let why = "SAM sent no result: the function has timed out, or must return a value";
                Some(FunctionError::new(why))
            }
            // The emulator's status if the runtime exits, cannot start, or returns too much.
            StatusCode::OK | StatusCode::BAD_GATEWAY => FunctionError::find(body),
            _ => None,
        };
        match error {
            Some(error) => Outcome::Failed(error),
            None if status == StatusCode::OK => Outcome::Returned(response.into_body()),
            None if status.is_success() => Outcome::Accepted,
            None => Outcome::Refused(response),
        }
    }
}

/// Whether a response without AWS's headers is a gateway's page, and not a function's result.
pub(super) fn is_page(response: &Response<Bytes>, may_be_emulator: bool) -> bool {
    let body = response.body().trim_ascii();
    if body.is_empty() {
        return false;
    }
    if may_be_emulator {
        // It passes on any bytes that a function returns, but never names itself.
        let is_html =
            header(response, "content-type").is_some_and(|it| it.starts_with("text/html"));
        return (is_html || body.starts_with(b"<")) && response.headers().contains_key("server");
    }
    serde_json::from_slice::<IgnoredAny>(body).is_err()
}

/// The code of Lambda's error, which is in a header or in the body.
pub fn lambda_error_code(response: &Response<Bytes>) -> Option<String> {
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let code = header(response, "x-amzn-errortype").or(body["__type"].as_str())?;
    let code = code.split(':').next()?.rsplit('#').next()?;
    let is_plain = code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    (is_plain && (1..=64).contains(&code.len())).then(|| code.to_owned())
}

fn header<'r>(response: &'r Response<Bytes>, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWS: &[(&str, &str)] = &[("x-amzn-RequestId", "1")];
    const SAM: &[(&str, &str)] =
        &[("Server", "Werkzeug/3.1.3 Python/3.11.7"), ("Content-Type", "application/json")];

    fn outcome(status: u16, headers: &[(&str, &str)], body: &'static str) -> Outcome {
        let head = headers.iter().fold(Response::builder(), |head, (k, v)| head.header(*k, *v));
        Outcome::of(head.status(status).body(body.into()).expect("a response"))
    }

    #[test]
    fn an_unmarked_error_is_a_failure_except_at_aws() {
        for body in [
            r#"{"errorMessage": "", "errorType": "Exception", "requestId": "1", "stackTrace": []}"#,
            r#"{"errorType":"Error","errorMessage":"m","code":"ECONNREFUSED","trace":[]}"#,
            r#"{"errorType":"java.lang.NullPointerException","stackTrace":[]}"#,
            r#"{"errorMessage": "\ud800", "errorType": "ValueError"}"#,
            r#"{"errorMessage":"m"}"#,
            "Task timed out after 3.00 seconds",
        ] {
            assert!(matches!(outcome(200, &[], body), Outcome::Failed(_)), "{body}");
            assert!(matches!(outcome(502, &[], body), Outcome::Failed(_)), "{body}");
            assert!(matches!(outcome(200, SAM, body), Outcome::Failed(_)), "{body}");
            assert!(matches!(outcome(200, AWS, body), Outcome::Returned(_)), "{body}");
            assert!(matches!(outcome(502, AWS, body), Outcome::Refused(_)), "{body}");
        }
    }

    #[test]
    fn only_an_emulator_returns_results_that_are_not_json() {
        for (name, body, expected) in [
            ("server", "<html>", [true, true]),
            ("date", "<html>", [true, false]),
            ("server", "OK", [true, false]),
            ("server", r#""<html>""#, [false, false]),
            ("server", "", [false, false]),
        ] {
            let response = Response::builder().header(name, "x").body(Bytes::from(body));
            let response = response.expect("a response");
            assert_eq!([false, true].map(|it| is_page(&response, it)), expected, "{name} {body}");
        }
    }

    #[test]
    fn other_bodies_are_results() {
        for body in [
            "",
            "null",
            "{}",
            r#""Task timed out after 3.00 seconds""#,
            r#"{"statusCode":200,"errorMessage":""}"#,
            r#"{"errorType":null,"errorMessage":null}"#,
            r#"{"result":{"errorType":"E"}}"#,
        ] {
            assert!(matches!(outcome(200, &[], body), Outcome::Returned(_)), "{body}");
            assert!(matches!(outcome(502, &[], body), Outcome::Refused(_)), "{body}");
            assert!(matches!(outcome(200, &[("Error-Type", "E")], body), Outcome::Failed(_)));
        }
        assert!(matches!(outcome(200, SAM, ""), Outcome::Failed(_)));
    }
}
