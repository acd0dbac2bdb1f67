//! Requests to the provider's token, UserInfo and revocation endpoints.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Request, Response, StatusCode};
use isthmus_outbound::add_default_headers;
use serde::Deserialize;
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::discovery::Metadata;
use super::{LoginError, Provider, describe};
use crate::claims::Claims;

/// A successful token response.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) access_token: String,
    pub(super) id_token: Option<String>,
    pub(super) refresh_token: Option<String>,
    pub(super) scope: Option<String>,
    expires_in: Option<Value>,
}

impl Tokens {
    pub(super) fn parse(status: StatusCode, body: &[u8]) -> Result<Tokens, LoginError> {
        if status.is_success() {
            // serde's message could quote a token.
            let malformed = |_| LoginError::Invalid("the token response is malformed".to_owned());
            return serde_json::from_slice(body).map_err(malformed);
        }
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        Err(LoginError::Rejected(match body["error"].as_str() {
            Some(code) => describe(code, body["error_description"].as_str()),
            None => format!("HTTP {status}"),
        }))
    }

    /// The lifetime of the access token. Some providers send the number as a string.
    pub(super) fn lifetime_s(&self) -> Option<u64> {
        let value = self.expires_in.as_ref()?;
        value.as_u64().or_else(|| value.as_str()?.parse().ok())
    }
}

fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

impl Provider {
    /// Redirects are not followed: they would take credentials elsewhere.
    async fn send(&self, request: Builder, body: String) -> Result<Response<Bytes>, LoginError> {
        let request = request.header(ACCEPT, "application/json").body(Bytes::from(body));
        let mut request = request.map_err(|error| LoginError::Invalid(error.to_string()))?;
        add_default_headers(&mut request);
        let url = request.uri().clone();
        let response = self.client.send(request, self.config.timeout).await;
        let response =
            response.map_err(|error| LoginError::Unavailable(format!("{url}: {error}")))?;
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(LoginError::Unavailable(format!("{url}: HTTP {status}")));
        }
        Ok(response)
    }

    /// Posts a form with the client's credentials (RFC 6749, section 2.3.1).
    pub(super) async fn post(
        &self,
        metadata: &Metadata,
        url: &Url,
        fields: &[(&str, &str)],
    ) -> Result<Response<Bytes>, LoginError> {
        let id = &*self.config.client_id;
        let mut request =
            Request::post(url.as_str()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = fields.to_vec();
        match self.secret.as_deref() {
            None => fields.push(("client_id", id)),
            Some(secret) if metadata.wants_secret_in_body => {
                fields.extend([("client_id", id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let login = STANDARD.encode(format!("{}:{}", encoded(id), encoded(secret)));
                request = request.header(AUTHORIZATION, format!("Basic {login}"));
            }
        }
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.send(request, body).await
    }

    pub(super) async fn request_tokens(
        &self,
        metadata: &Metadata,
        fields: &[(&str, &str)],
    ) -> Result<Tokens, LoginError> {
        let response = self.post(metadata, &metadata.token, fields).await?;
        Tokens::parse(response.status(), response.body())
    }

    /// The claims at the UserInfo endpoint; `None` if it has none for this token, as for a token
    /// whose audience is another API.
    pub(super) async fn userinfo(
        &self,
        metadata: &Metadata,
        access_token: &str,
    ) -> Result<Option<Claims>, LoginError> {
        let Some(url) = metadata.userinfo.as_ref().filter(|_| self.config.userinfo) else {
            return Ok(None);
        };
        let request =
            Request::get(url.as_str()).header(AUTHORIZATION, format!("Bearer {access_token}"));
        let response = self.send(request, String::new()).await?;
        let status = response.status();
        let claims = serde_json::from_slice(response.body()).ok().filter(|_| status.is_success());
        if claims.is_none() {
            tracing::info!(%url, %status, "the UserInfo request failed, or did not return JSON");
        }
        Ok(claims)
    }
}
