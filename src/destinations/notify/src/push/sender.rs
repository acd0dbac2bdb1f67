//! Requests to the push providers, and the access tokens that they need.

use std::time::Duration;

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, StatusCode};
use isthmus_outbound::{Connector, HttpClient, add_default_headers};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::login::{Login, Method};
use super::message::{Body, Lifetime, Push};
use super::{Platform, Provider, adm, apns, fcm};
use crate::form::{FORM, encoded, form};
use crate::undelivered::answered;
use crate::{ATTEMPT_TIMEOUT, RESPONSE_BYTES_MAX, Undelivered};

/// APNs accepts a token for an hour, and a new one only every 20 minutes.
const APPLE_TOKEN_LIFETIME: Duration = Duration::from_secs(50 * 60);

/// The time allowed for getting an access token. It leaves most of an attempt to the message.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a failed exchange is remembered, so that a backlog does not flood the token endpoint.
const EXCHANGE_PAUSE: Duration = Duration::from_secs(2);

/// The addresses of the providers. Those of tokens are whole URLs; paths are added to the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushUrls {
    /// FCM's API.
    pub fcm: String,
    /// Google's token endpoint.
    pub fcm_token: String,
    /// APNs in production.
    pub apns: String,
    /// APNs for the platforms that end in `_SANDBOX`.
    pub apns_sandbox: String,
    /// ADM's API.
    pub adm: String,
    /// Amazon's token endpoint.
    pub adm_token: String,
}

/// The providers that the broker may connect to.
pub struct PushProviders {
    /// Which are enabled.
    pub enabled: Vec<Provider>,
    /// Where they are.
    pub urls: PushUrls,
    /// How they are reached.
    pub connector: Connector,
}

impl PushProviders {
    /// The sender for one platform application. It connects when there is something to send.
    ///
    /// # Errors
    /// If the certificate cannot be used.
    pub fn sender(&self, platform: Platform, login: Login) -> Result<Sender, String> {
        let (urls, mut connector) = (&self.urls, self.connector.clone());
        if let Method::AppleCertificate { chain, key, .. } = &login.method {
            let identified = connector.with_identity(chain.as_bytes(), key.as_bytes());
            connector = identified.map_err(|error| error.to_string())?;
        }
        let (url, token_url) = match platform.provider() {
            Provider::Fcm => (&urls.fcm, &*urls.fcm_token),
            Provider::Adm => (&urls.adm, &*urls.adm_token),
            Provider::Apns if platform.is_sandbox() => (&urls.apns_sandbox, ""),
            Provider::Apns => (&urls.apns, ""),
        };
        // APNs ties a connection to the first team or certificate that uses it.
        let client = match platform.provider() {
            Provider::Apns => HttpClient::http2(connector, RESPONSE_BYTES_MAX),
            Provider::Fcm | Provider::Adm => HttpClient::new(connector, RESPONSE_BYTES_MAX),
        };
        let (url, token_url) = (url.trim_end_matches('/').to_owned(), token_url.to_owned());
        Ok(Sender { client, url, token_url, login, access_token: Mutex::new(None) })
    }
}

/// An access token or why there is none, and until when that holds.
type Cached = (Result<String, Undelivered>, Instant);

/// Sends the notifications of one platform application.
pub struct Sender {
    client: HttpClient,
    url: String,
    token_url: String,
    login: Login,
    access_token: Mutex<Option<Cached>>,
}

impl Sender {
    /// Makes one attempt. Returns the device's new token, if the provider reports one.
    ///
    /// # Errors
    /// Unless the provider accepts the notification.
    pub async fn send(
        &self,
        push: &Push,
        device_token: &str,
        lifetime: Lifetime,
        now_s: i64,
    ) -> Result<Option<String>, Undelivered> {
        let mut expired = None;
        loop {
            let access_token = self.access_token(expired.as_deref(), now_s).await?;
            let request = self.request(push, device_token, lifetime, access_token.as_deref())?;
            let (status, body) = self.exchange(request, ATTEMPT_TIMEOUT).await?;
            if status.is_success() {
                let current = body["registrationID"].as_str();
                return Ok(current.filter(|token| *token != device_token).map(str::to_owned));
            }
            // THIRD_PARTY_AUTH_ERROR is about the project's key for APNs, not about our token.
            let has_expired = body["reason"] == "ExpiredProviderToken"
                || (status == StatusCode::UNAUTHORIZED
                    && body["error"]["details"][0]["errorCode"] != "THIRD_PARTY_AUTH_ERROR");
            if has_expired && expired.is_none() && access_token.is_some() {
                expired = access_token;
                continue;
            }
            return Err(match push.body {
                Body::Fcm(_) => fcm::failure(status, &body),
                Body::Apns(_) => apns::failure(status, &body),
                Body::Adm(_) => adm::failure(status, &body),
            });
        }
    }

    fn request(
        &self,
        push: &Push,
        device_token: &str,
        lifetime: Lifetime,
        access_token: Option<&str>,
    ) -> Result<Request<Bytes>, Undelivered> {
        let (url, device) = (&self.url, encoded(device_token));
        let mut request = match (&push.body, &self.login.method) {
            (Body::Apns(notification), _) => {
                let topic = self.login.topic.clone();
                let topic = topic.filter(|_| notification.get(apns::TOPIC).is_none());
                let headers = notification.headers(lifetime);
                let headers = headers.chain(topic.map(|topic| (apns::TOPIC, topic)));
                let request = Request::post(format!("{url}/3/device/{device}"));
                headers.fold(request, |request, (name, value)| {
                    request.header(name, value.into_bytes())
                })
            }
            (_, Method::ServiceAccount { project, .. }) => {
                Request::post(format!("{url}/v1/projects/{project}/messages:send"))
            }
            _ => {
                let request =
                    Request::post(format!("{url}/messaging/registrations/{device}/messages"));
                adm::HEADERS
                    .iter()
                    .fold(request, |request, (name, value)| request.header(*name, *value))
            }
        };
        if let Some(token) = access_token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let body = push.render(device_token, lifetime);
        Ok(request.header(CONTENT_TYPE, "application/json").body(body.into())?)
    }

    async fn exchange(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
    ) -> Result<(StatusCode, Value), Undelivered> {
        add_default_headers(&mut request);
        let response = self.client.transfer(request, timeout).await?;
        Ok((response.status(), serde_json::from_slice(response.body()).unwrap_or_default()))
    }

    /// The cached access token, unless it is the `expired` one. A certificate needs none.
    async fn access_token(
        &self,
        expired: Option<&str>,
        now_s: i64,
    ) -> Result<Option<String>, Undelivered> {
        if let Some(expires_s) = self.login.certificate_expires_s() {
            let has_expired =
                || Undelivered::Credentials("the APNs certificate has expired".into());
            return if now_s < expires_s { Ok(None) } else { Err(has_expired()) };
        }
        let mut cached = self.access_token.lock().await;
        if let Some((token, until)) = &*cached
            && Instant::now() < *until
            && !token.as_deref().is_ok_and(|token| Some(token) == expired)
        {
            return token.clone().map(Some);
        }
        let (token, valid_for) = match self.new_access_token(now_s).await {
            Ok((token, valid_for)) => (Ok(token), valid_for),
            Err(why) => (Err(why), EXCHANGE_PAUSE),
        };
        *cached = Some((token.clone(), Instant::now() + valid_for));
        token.map(Some)
    }

    async fn new_access_token(&self, now_s: i64) -> Result<(String, Duration), Undelivered> {
        let failed = || Undelivered::Credentials("signing with the private key failed".into());
        let jwt = || self.login.jwt(now_s).ok_or_else(failed);
        let fields = match &self.login.method {
            Method::ServiceAccount { .. } => form([
                ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
                ("assertion", &*jwt()?),
            ]),
            Method::ClientSecret { id, secret } => form([
                ("grant_type", "client_credentials"),
                ("scope", "messaging:push"),
                ("client_id", id),
                ("client_secret", secret),
            ]),
            _ => return Ok((jwt()?, APPLE_TOKEN_LIFETIME)),
        };
        let request = Request::post(&self.token_url).header(CONTENT_TYPE, FORM);
        let (status, body) = self.exchange(request.body(fields.into())?, EXCHANGE_TIMEOUT).await?;
        let Some(token) = body["access_token"].as_str().filter(|_| status.is_success()) else {
            let code = body["error"].as_str().or(body["reason"].as_str());
            let why = answered("the token endpoint", status, code);
            return Err(match status.as_u16() {
                400 | 401 | 403 => Undelivered::Credentials(why),
                _ => Undelivered::Temporary(why),
            });
        };
        let valid_s = body["expires_in"].as_u64().unwrap_or(3_600).min(86_400);
        Ok((token.to_owned(), Duration::from_secs(valid_s) * 9 / 10))
    }
}
