//! The provider's metadata (OpenID Connect Discovery 1.0).

use serde::Deserialize;
use url::Url;

use super::config::web_url;

#[derive(Deserialize)]
struct Document {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: bool,
}

/// The provider's endpoints.
#[derive(Debug)]
pub(super) struct Metadata {
    pub(super) authorization: Url,
    pub(super) token: Url,
    pub(super) keys: Url,
    pub(super) userinfo: Option<Url>,
    pub(super) revocation: Option<Url>,
    /// Whether the client secret goes into the body instead of the `Authorization` header.
    pub(super) wants_secret_in_body: bool,
    /// Whether authorization responses name their issuer (RFC 9207).
    pub(super) sends_issuer: bool,
}

/// Where the metadata of `issuer` is.
pub(super) fn url(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

impl Metadata {
    pub(super) fn parse(json: &[u8], issuer: &str) -> Result<Metadata, String> {
        let document: Document = serde_json::from_slice(json)
            .map_err(|error| format!("{} is not a discovery document: {error}", url(issuer)))?;
        if document.issuer != issuer {
            let actual = document.issuer;
            return Err(format!("the provider's issuer is {actual:?}, not {issuer:?}"));
        }
        let needs_tls = web_url(issuer).is_none_or(|url| url.scheme() == "https");
        let endpoint = |text: &str| {
            let url = web_url(text).filter(|url| !needs_tls || url.scheme() == "https");
            url.ok_or_else(|| format!("the provider's endpoint {text:?} is not an HTTPS URL"))
        };
        let methods = document.token_endpoint_auth_methods_supported.unwrap_or_default();
        let supports = |method: &str| methods.iter().any(|each| each == method);
        Ok(Metadata {
            authorization: endpoint(&document.authorization_endpoint)?,
            token: endpoint(&document.token_endpoint)?,
            keys: endpoint(&document.jwks_uri)?,
            userinfo: document.userinfo_endpoint.as_deref().map(endpoint).transpose()?,
            revocation: document.revocation_endpoint.as_deref().map(endpoint).transpose()?,
            wants_secret_in_body: supports("client_secret_post")
                && !supports("client_secret_basic"),
            sends_issuer: document.authorization_response_iss_parameter_supported,
        })
    }
}
