//! Lambda functions of subscriptions and of Firehose, invoked with the operator's credentials.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::http::request::Builder;
use hyper::{Response, StatusCode};
use isthmus_outbound::aws::{
    CredentialSource, FunctionArn, FunctionError, Invocation, InvocationType, LambdaEndpoint,
    Outcome, Serves, Service, ServiceSettings, lambda_error_code, standard_endpoint,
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

/// Where functions are invoked.
pub struct LambdaSettings<'s> {
    /// For functions without an emulator; empty for none. If it is AWS's own endpoint for `region`,
    /// functions of other regions are invoked at theirs.
    pub endpoint: &'s str,
    /// The region of `endpoint`.
    pub region: &'s str,
    /// For `endpoint`; `None` for unsigned requests.
    pub credentials: Option<CredentialSource>,
    /// The URLs of Runtime Interface Emulators, by function name. They get unsigned requests.
    pub emulators: &'s BTreeMap<String, String>,
}

impl LambdaSettings<'_> {
    /// Whether any function can be invoked.
    pub fn is_enabled(&self) -> bool {
        !self.endpoint.is_empty() || !self.emulators.is_empty()
    }
}

/// Invokes functions.
pub struct Lambda {
    network: Network,
    connector: Connector,
    endpoint: String,
    region: String,
    credentials: Option<CredentialSource>,
    by_region: Mutex<HashMap<String, Arc<Client>>>,
    emulators: HashMap<String, Arc<Client>>,
}

struct Client {
    service: Service,
    endpoint: Arc<LambdaEndpoint>,
}

impl Lambda {
    /// Nothing is connected yet.
    ///
    /// # Errors
    /// If an endpoint or the region cannot be used.
    pub fn new(
        network: Network,
        connector: Connector,
        settings: LambdaSettings<'_>,
    ) -> Result<Lambda, Error> {
        let LambdaSettings { endpoint, region, credentials, emulators } = settings;
        let mut lambda = Lambda {
            network,
            connector,
            endpoint: endpoint.trim_end_matches('/').to_owned(),
            region: region.to_owned(),
            credentials,
            by_region: Mutex::default(),
            emulators: HashMap::new(),
        };
        if !endpoint.is_empty() {
            lambda.of_region(region)?;
        }
        for (name, url) in emulators {
            let client = lambda.client(url, region, Serves::Emulator)?;
            lambda.emulators.insert(name.clone(), client);
        }
        Ok(lambda)
    }

    /// The configured region.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Whether `function` has an endpoint.
    pub fn reaches(&self, function: FunctionArn<'_>) -> bool {
        !self.endpoint.is_empty() || self.emulators.contains_key(function.name)
    }

    /// Whether invocations of `function` wait for each other, as at an emulator.
    pub fn is_serial(&self, function: FunctionArn<'_>) -> bool {
        self.of_function(function).is_ok_and(|client| client.endpoint.is_serial(function))
    }

    /// The endpoint of `function`, if it has one.
    pub fn endpoint(&self, function: FunctionArn<'_>) -> Option<Arc<LambdaEndpoint>> {
        self.of_function(function).ok().map(|client| Arc::clone(&client.endpoint))
    }

    fn client(&self, url: &str, region: &str, serves: Serves) -> Result<Arc<Client>, Error> {
        let settings = ServiceSettings {
            name: "lambda",
            region,
            endpoint: Some(url),
            credentials: self.credentials.clone().filter(|_| serves != Serves::Emulator),
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        let service = Service::with_connector(&self.network, settings, self.connector.clone())?;
        Ok(Arc::new(Client { service, endpoint: Arc::new(LambdaEndpoint::new(url, serves)) }))
    }

    fn of_region(&self, region: &str) -> Result<Arc<Client>, Error> {
        let mut clients = self.by_region.lock();
        if let Some(client) = clients.get(region) {
            return Ok(Arc::clone(client));
        }
        let is_standard = self.endpoint == standard_endpoint("lambda", &self.region);
        let standard = is_standard.then(|| standard_endpoint("lambda", region));
        let url = standard.as_ref().unwrap_or(&self.endpoint);
        let client = self.client(url, region, Serves::AnyFunction)?;
        if clients.len() >= REGIONS_MAX {
            clients.retain(|kept, _| *kept == self.region);
        }
        Ok(Arc::clone(clients.entry(region.to_owned()).or_insert(client)))
    }

    fn of_function(&self, function: FunctionArn<'_>) -> Result<Arc<Client>, Error> {
        match self.emulators.get(function.name) {
            Some(client) => Ok(Arc::clone(client)),
            None if self.endpoint.is_empty() => Err(Error::Invalid(format!(
                "'{}' is not in lambda.emulators on this node, and lambda.endpoint is not set",
                function.name
            ))),
            None => self.of_region(function.region),
        }
    }

    async fn attempt(&self, invocation: Invocation<'_>) -> Result<Outcome, Failure> {
        let client = self.of_function(invocation.function)?;
        let sender = Arc::clone(&client);
        let send = move |head: Builder, event: Bytes, timeout: Duration| {
            let sender = Arc::clone(&sender);
            async move { Ok::<_, Failure>(sender.service.transfer(head.body(event)?, timeout).await?) }
        };
        Box::pin(client.endpoint.invoke(&invocation, send)).await
    }

    /// Makes one attempt to hand a notification to a function.
    ///
    /// # Errors
    /// Unless Lambda queues the event in time, or a local function processes it.
    pub async fn invoke(
        &self,
        function: FunctionArn<'_>,
        subscription_arn: &str,
        envelope: &Envelope<'_>,
    ) -> Result<(), Failure> {
        let (kind, event) = (InvocationType::Event, envelope.to_event(subscription_arn).into());
        match self.attempt(Invocation { function, kind, event, timeout: ATTEMPT_TIMEOUT }).await? {
            Outcome::Accepted | Outcome::Returned(_) => Ok(()),
            Outcome::Failed(why) => Err(Failure::Temporary(format!("the function failed: {why}"))),
            Outcome::Refused(response) => Err(failure(&response)),
        }
    }

    /// Makes one attempt to invoke a function, and waits for its result or its error.
    ///
    /// # Errors
    /// Unless the endpoint runs the function within `timeout`, not counting the transfers.
    pub async fn call(
        &self,
        function: FunctionArn<'_>,
        event: Bytes,
        timeout: Duration,
    ) -> Result<Result<Bytes, FunctionError>, Failure> {
        let kind = InvocationType::RequestResponse;
        match self.attempt(Invocation { function, kind, event, timeout }).await? {
            Outcome::Returned(result) => Ok(Ok(result)),
            Outcome::Failed(error) => Ok(Err(error)),
            Outcome::Accepted => Err(Failure::Temporary("the endpoint sent no result".into())),
            Outcome::Refused(response) => Err(failure(&response)),
        }
    }
}

/// Only an invalid event or a missing function is final. The operator can fix the rest, such as the
/// broker's credentials, or it passes, such as an update of the function. An error without a code is a
/// gateway's, which knows only the event's size.
fn failure(response: &Response<Bytes>) -> Failure {
    // The error's message is left out: it may quote the request with its session token.
    let (status, code) = (response.status(), lambda_error_code(response));
    let is_final = match status {
        StatusCode::PAYLOAD_TOO_LARGE => true,
        StatusCode::NOT_FOUND | StatusCode::UNSUPPORTED_MEDIA_TYPE => code.is_some(),
        StatusCode::BAD_REQUEST => {
            code.as_deref().is_some_and(|code| INVALID_EVENT.contains(&code))
        }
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
            let settings = LambdaSettings {
                endpoint: configured,
                region: "eu-west-1",
                credentials: None,
                emulators: &BTreeMap::new(),
            };
            let lambda = Lambda::new(network.clone(), network.connector(), settings);
            let client = lambda.and_then(|lambda| lambda.of_region("us-east-2")).expect("valid");
            assert_eq!(client.service.endpoint(), expected);
        }
    }
}
