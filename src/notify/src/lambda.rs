//! Subscriptions of Lambda functions, at the one endpoint that the operator has configured.

use bytes::Bytes;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};
use isthmus_outbound::aws::Signer;
use isthmus_outbound::{Connector, HttpClient};

use crate::{ATTEMPT_TIMEOUT, Envelope, Failure, RESPONSE_BYTES_MAX};

/// The codes of status 400 that concern the event. Others, like a bad signature, do not.
const INVALID_EVENT: [&str; 2] =
    ["InvalidRequestContentException", "InvalidParameterValueException"];

/// The name in `arn:aws:lambda:REGION:ACCOUNT:function:NAME[:QUALIFIER]`.
pub fn function_name(arn: &str) -> Option<&str> {
    parse(arn).map(|(name, _)| name)
}

/// The name and the qualifier. Both are safe in a URL.
fn parse(arn: &str) -> Option<(&str, Option<&str>)> {
    let is_plain = |part: &&str| {
        (1..=128).contains(&part.len())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_$".contains(&byte))
    };
    let parts: Vec<&str> = arn.splitn(8, ':').collect();
    match parts[..] {
        ["arn", _, "lambda", _, _, "function", name, ..] if parts.iter().all(is_plain) => {
            Some((name, parts.get(7).copied()))
        }
        _ => None,
    }
}

/// Invokes functions.
pub struct Lambda {
    client: HttpClient,
    endpoint: String,
    signer: Option<Signer>,
}

impl Lambda {
    /// Sends requests to `endpoint`, a scheme and a host; unsigned without a `signer`.
    pub fn new(connector: Connector, endpoint: String, signer: Option<Signer>) -> Lambda {
        Lambda { client: HttpClient::new(connector, RESPONSE_BYTES_MAX), endpoint, signer }
    }

    /// Makes one attempt to invoke a function asynchronously.
    ///
    /// # Errors
    /// Unless the endpoint accepts the event in time.
    pub async fn invoke(
        &self,
        function_arn: &str,
        subscription_arn: &str,
        envelope: &Envelope<'_>,
    ) -> Result<(), Failure> {
        let malformed = || Failure::Permanent(format!("{function_arn} is not a function's ARN"));
        let (name, qualifier) = parse(function_arn).ok_or_else(malformed)?;
        let query = qualifier.map(|name| format!("?Qualifier={name}")).unwrap_or_default();
        let path = format!("/2015-03-31/functions/{name}/invocations{query}").replace('$', "%24");
        let mut request = Request::post(format!("{}{path}", self.endpoint))
            .header(CONTENT_TYPE, "application/json")
            .header("x-amz-invocation-type", "Event")
            .body(envelope.to_event(subscription_arn).into())?;
        if let Some(signer) = &self.signer {
            request = signer.sign("lambda", request).await?;
        }
        let response = self.client.send(request, ATTEMPT_TIMEOUT).await?;
        if response.status().is_success() {
            return Ok(());
        }
        if let Some(signer) = &self.signer {
            signer.correct_clock(&response);
        }
        Err(failure(&response))
    }
}

/// Only an invalid event or a missing function is final. The operator can fix the rest, such as the
/// broker's credentials, or it passes, such as an update of the function.
fn failure(response: &Response<Bytes>) -> Failure {
    let (status, code) = (response.status(), error_code(response));
    let is_final = match status {
        StatusCode::NOT_FOUND
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNSUPPORTED_MEDIA_TYPE => true,
        StatusCode::BAD_REQUEST => code.as_deref().is_none_or(|code| INVALID_EVENT.contains(&code)),
        _ => false,
    };
    let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let why = format!("the endpoint answered {status}{code}");
    if is_final { Failure::Permanent(why) } else { Failure::Temporary(why) }
}

/// AWS's error code. Its message is left out: it may quote the request with its session token.
fn error_code(response: &Response<Bytes>) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let header = response.headers().get("x-amzn-errortype").and_then(|value| value.to_str().ok());
    let code = header.or(body["__type"].as_str())?.split(':').next()?.rsplit('#').next()?;
    let is_plain = code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    (is_plain && (1..=64).contains(&code.len())).then(|| code.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_about_the_event_or_the_function_are_final() {
        for (status, code, is_final) in [
            (403, "ExpiredTokenException", false),
            (403, "AccessDeniedException", false),
            (400, "IncompleteSignature", false),
            (409, "ResourceConflictException", false),
            (400, "InvalidRequestContentException", true),
            (404, "ResourceNotFoundException", true),
            (413, "RequestTooLargeException", true),
        ] {
            let response = || Response::builder().status(status);
            let in_header = response().header("x-amzn-ErrorType", format!("{code}:namespace"));
            let in_body = response().body(format!(r#"{{"__type":"aws#{code}"}}"#).into());
            for response in [in_header.body(Bytes::new()), in_body] {
                let failure = failure(&response.expect("a response"));
                assert_eq!(matches!(failure, Failure::Permanent(_)), is_final, "{failure}");
                assert!(failure.to_string().ends_with(&format!("({code})")), "{failure}");
            }
        }
    }

    #[test]
    fn an_arn_cannot_choose_another_path() {
        let arn = |rest: &str| format!("arn:aws:lambda:eu-west-1:000000000000:function:{rest}");
        assert_eq!(parse(&arn("resize:$LATEST")), Some(("resize", Some("$LATEST"))));
        for rest in ["", "..", "a/b", "a?b", "a:b&c", "a:b:c"] {
            assert_eq!(parse(&arn(rest)), None, "{rest}");
        }
    }
}
