//! Lambda functions of subscriptions and of Firehose, invoked with the operator's credentials.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use isthmus_outbound::aws::{
    CredentialSource, FunctionArn, InvocationType, Service, ServiceSettings, lambda_error_code,
    standard_endpoint,
};
use isthmus_outbound::{Connector, Error, Network};
use parking_lot::Mutex;

use crate::{ATTEMPT_TIMEOUT, Envelope, Failure};

/// The codes of status 400 that concern the event. Others, like a bad signature, do not.
const INVALID_EVENT: [&str; 2] =
    ["InvalidRequestContentException", "InvalidParameterValueException"];

/// Regions whose clients are kept. Subscribers can make up any number of them.
const REGIONS_MAX: usize = 64;

/// Above the 6 MiB that a function may return.
const RESPONSE_BYTES_MAX: usize = 7 << 20;

/// Invokes functions.
pub struct Lambda {
    network: Network,
    connector: Connector,
    endpoint: String,
    region: String,
    credentials: Option<CredentialSource>,
    by_region: Mutex<HashMap<String, Arc<Service>>>,
}

impl Lambda {
    /// Sends requests to `endpoint`, unsigned without `credentials`. If that is AWS's own endpoint for
    /// `region`, functions of other regions are invoked at theirs.
    ///
    /// # Errors
    /// If the endpoint or the region cannot be used.
    pub fn new(
        network: Network,
        connector: Connector,
        endpoint: &str,
        region: &str,
        credentials: Option<CredentialSource>,
    ) -> Result<Lambda, Error> {
        let (endpoint, region) = (endpoint.trim_end_matches('/').to_owned(), region.to_owned());
        let by_region = Mutex::default();
        let lambda = Lambda { network, connector, endpoint, region, credentials, by_region };
        lambda.service(&lambda.region)?;
        Ok(lambda)
    }

    /// The configured region.
    pub fn region(&self) -> &str {
        &self.region
    }

    fn service(&self, region: &str) -> Result<Arc<Service>, Error> {
        let mut services = self.by_region.lock();
        if let Some(service) = services.get(region) {
            return Ok(Arc::clone(service));
        }
        let is_standard = self.endpoint == standard_endpoint("lambda", &self.region);
        let standard = is_standard.then(|| standard_endpoint("lambda", region));
        let settings = ServiceSettings {
            name: "lambda",
            region,
            endpoint: Some(standard.as_ref().unwrap_or(&self.endpoint)),
            credentials: self.credentials.clone(),
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        let service = Service::with_connector(&self.network, settings, self.connector.clone())?;
        if services.len() >= REGIONS_MAX {
            services.retain(|kept, _| *kept == self.region);
        }
        Ok(Arc::clone(services.entry(region.to_owned()).or_insert(Arc::new(service))))
    }

    /// Makes one attempt to invoke a function asynchronously.
    ///
    /// # Errors
    /// Unless the endpoint accepts the event in time.
    pub async fn invoke(
        &self,
        function: FunctionArn<'_>,
        subscription_arn: &str,
        envelope: &Envelope<'_>,
    ) -> Result<(), Failure> {
        let event = envelope.to_event(subscription_arn).into();
        let request = function.invocation("", InvocationType::Event).body(event)?;
        let service = self.service(function.region)?;
        let response = service.transfer(request, ATTEMPT_TIMEOUT).await?;
        if response.status().is_success() { Ok(()) } else { Err(failure(&response)) }
    }

    /// Makes one attempt to invoke a function, and waits for its result. If the function itself
    /// fails, the response has the header `X-Amz-Function-Error`.
    ///
    /// # Errors
    /// Unless the endpoint runs the function within `timeout`, not counting the transfers.
    pub async fn call(
        &self,
        function: FunctionArn<'_>,
        event: Bytes,
        timeout: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let request = function.invocation("", InvocationType::RequestResponse).body(event)?;
        let response = self.service(function.region)?.transfer(request, timeout).await?;
        if response.status().is_success() { Ok(response) } else { Err(failure(&response)) }
    }
}

/// Only an invalid event or a missing function is final. The operator can fix the rest, such as the
/// broker's credentials, or it passes, such as an update of the function.
fn failure(response: &Response<Bytes>) -> Failure {
    // The error's message is left out: it may quote the request with its session token.
    let (status, code) = (response.status(), lambda_error_code(response));
    let is_final = match status {
        StatusCode::NOT_FOUND
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNSUPPORTED_MEDIA_TYPE => true,
        StatusCode::BAD_REQUEST => code.as_deref().is_none_or(|code| INVALID_EVENT.contains(&code)),
        _ => false,
    };
    let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let why = format!("the endpoint responded with {status}{code}");
    if is_final { Failure::Permanent(why) } else { Failure::Temporary(why) }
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
    fn only_the_standard_endpoint_follows_the_region() {
        for (configured, expected) in [
            ("https://lambda.eu-west-1.amazonaws.com/", "https://lambda.us-east-2.amazonaws.com"),
            ("http://127.0.0.1:9001", "http://127.0.0.1:9001"),
        ] {
            let network = Network::default();
            let lambda =
                Lambda::new(network.clone(), network.connector(), configured, "eu-west-1", None);
            let service = lambda.and_then(|lambda| lambda.service("us-east-2")).expect("valid");
            assert_eq!(service.endpoint(), expected);
        }
    }
}
