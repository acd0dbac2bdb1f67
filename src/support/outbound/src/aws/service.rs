//! A client of one AWS service.

use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, Response, StatusCode, Uri};

use super::{CredentialSource, Environment, Signer, is_region};
use crate::http::Origin;
use crate::{Connector, Error, HttpClient, Network, Pending};

pub(super) type Exchange =
    fn(&HttpClient, Request<Bytes>, Duration) -> Pending<'_, Response<Bytes>>;

/// Which service a [`Service`] calls, and as whom.
#[derive(Clone, Debug)]
pub struct ServiceSettings<'s> {
    /// The signing name: `lambda`, `monitoring`, `sns`, `sqs`.
    pub name: &'static str,
    /// It decides the partition.
    pub region: &'s str,
    /// Replaces the endpoint that follows from the region and the environment.
    pub endpoint: Option<&'s str>,
    /// `None` for unsigned requests.
    pub credentials: Option<CredentialSource>,
    /// Longer response bodies are truncated.
    pub response_bytes_max: usize,
}

/// Sends signed requests to one service in one region, with the configured proxy and CAs.
pub struct Service {
    name: &'static str,
    endpoint: String,
    http: HttpClient,
    signer: Option<Signer>,
}

impl Service {
    /// Nothing is connected, and no credentials are looked up, before the first request.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the region, the endpoint or `AWS_CA_BUNDLE` cannot be used.
    pub fn new(network: &Network, settings: ServiceSettings<'_>) -> Result<Service, Error> {
        let connector = Environment::of(network, settings.credentials.as_ref()).connector(None)?;
        Service::with_connector(network, settings, connector)
    }

    /// As [`Service::new`], for a caller that has its own CA file or checks addresses. It derives
    /// `connector` from [`Environment::connector`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the region or the endpoint cannot be used.
    pub fn with_connector(
        network: &Network,
        settings: ServiceSettings<'_>,
        connector: Connector,
    ) -> Result<Service, Error> {
        let ServiceSettings { name, region, endpoint, credentials, response_bytes_max } = settings;
        if !is_region(region) {
            return Err(Error::Invalid(format!("'{region}' is not a region, such as eu-west-1")));
        }
        let endpoint = match endpoint {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => Environment::of(network, credentials.as_ref()).endpoint(name, region),
        };
        if !endpoint.parse().is_ok_and(|uri: Uri| Origin::of(&uri).is_ok()) {
            let problem = format!("the endpoint of {name} is not a URL like https://HOST[:PORT]");
            return Err(Error::Invalid(problem));
        }
        let signer = credentials.map(|source| Signer::new(network, source, region));
        Ok(Service { name, endpoint, http: HttpClient::new(connector, response_bytes_max), signer })
    }

    /// Where requests go, without a slash at its end.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Signs and sends `request`, whose URI is a path such as `/`. If the service refuses it and
    /// another signature [may help](Signer::handle_refusal), it is sent once more.
    ///
    /// # Errors
    /// If there are no credentials, or there is no response within `timeout`. No status is an error.
    #[inline(never)]
    pub fn send(&self, request: Request<Bytes>, timeout: Duration) -> Pending<'_, Response<Bytes>> {
        self.at_endpoint(request, timeout, HttpClient::send)
    }

    /// As [`Service::send`], with the timeout of [`HttpClient::transfer`].
    ///
    /// # Errors
    /// If there are no credentials, or there is no response.
    #[inline(never)]
    pub fn transfer(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> Pending<'_, Response<Bytes>> {
        self.at_endpoint(request, timeout, HttpClient::transfer)
    }

    fn at_endpoint(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
        send: Exchange,
    ) -> Pending<'_, Response<Bytes>> {
        Box::pin(async move {
            let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
            let uri = format!("{}{path}", self.endpoint).parse::<Uri>();
            *request.uri_mut() = uri.map_err(|error| Error::Invalid(error.to_string()))?;
            self.signed(request, timeout, send).await
        })
    }

    /// Sends a request whose URI is absolute.
    pub(super) fn signed(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
        send: Exchange,
    ) -> Pending<'_, Response<Bytes>> {
        Box::pin(async move {
            let Some(signer) = &self.signer else {
                return send(&self.http, request, timeout).await;
            };
            let signed = signer.sign(self.name, request.clone()).await?;
            let response = send(&self.http, signed, timeout).await?;
            let is_refused =
                matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN);
            if is_refused && signer.handle_refusal(&response).await {
                return send(&self.http, signer.sign(self.name, request).await?, timeout).await;
            }
            Ok(response)
        })
    }
}
