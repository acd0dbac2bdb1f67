//! Subscriptions of Lambda functions, at the one endpoint that the operator has configured.

use hyper::Request;
use hyper::header::CONTENT_TYPE;
use isthmus_outbound::aws::Signer;
use isthmus_outbound::{Connector, HttpClient};

use crate::{ATTEMPT_TIMEOUT, Envelope, Failure, RESPONSE_BYTES_MAX, outcome};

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
        outcome(&self.client.send(request, ATTEMPT_TIMEOUT).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_arn_cannot_choose_another_path() {
        let arn = |rest: &str| format!("arn:aws:lambda:eu-west-1:000000000000:function:{rest}");
        assert_eq!(parse(&arn("resize:$LATEST")), Some(("resize", Some("$LATEST"))));
        for rest in ["", "..", "a/b", "a?b", "a:b&c", "a:b:c"] {
            assert_eq!(parse(&arn(rest)), None, "{rest}");
        }
    }
}
