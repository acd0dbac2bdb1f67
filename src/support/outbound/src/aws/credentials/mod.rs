//! Finds credentials in botocore's order. The first source that is configured decides, and its
//! failure ends the search, so that a request is never signed as another identity (ADR 23).

mod metadata;
mod process;
mod profile;
mod sso;
mod sts;

use std::time::Duration;

use bytes::Bytes;
use hyper::http::request::Builder;
use hyper::{Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqsign_aws_core::Credential;
use reqsign_core::time::Timestamp;
use serde::Deserialize;

pub(crate) use self::metadata::InstanceCredentials;
use super::files::{Files, Section, selected_profile};
use super::{CredentialSource, Environment, Service, ServiceSettings};
use crate::Network;
use crate::isolation::{self, PLACEHOLDER_KEY};

const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The time allowed for a request to STS or IAM Identity Center.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How much of another program's error message is quoted.
const EXCERPT_CHARS_MAX: usize = 400;

/// An error names its cause, and has no secret.
type Result<T> = std::result::Result<T, String>;

/// Credentials, and whether they are an instance's. AWS may accept those after their expiry, for as
/// long as EC2 cannot renew them.
pub(super) struct Found {
    pub(super) credential: Credential,
    pub(super) is_of_instance: bool,
}

impl From<Credential> for Found {
    fn from(credential: Credential) -> Found {
        Found { credential, is_of_instance: false }
    }
}

/// Looks for the credentials of `source`. Roles are assumed at the STS endpoint of `region`.
pub(super) async fn find(
    network: &Network,
    source: &CredentialSource,
    region: &str,
) -> Result<Found> {
    let search = || Search { network, environment: Environment::of(network, Some(source)), region };
    let unset = |variables: &str| format!("{variables} is not set");
    let credential = match source {
        CredentialSource::Static { key_id, secret, token } => Ok(Credential {
            access_key_id: key_id.clone(),
            secret_access_key: secret.clone(),
            session_token: token.clone(),
            expires_in: None,
        }),
        // Emulators accept any key.
        CredentialSource::Default if isolation::is_enabled() => Ok(Credential {
            access_key_id: PLACEHOLDER_KEY.to_owned(),
            secret_access_key: PLACEHOLDER_KEY.to_owned(),
            session_token: None,
            expires_in: None,
        }),
        _ if isolation::is_enabled() => {
            Err("test mode never uses the host's AWS credentials; use 'default', which signs with \
                 the key test, or an access key"
                .to_owned())
        }
        CredentialSource::Default => return search().default_chain().await,
        CredentialSource::Environment => {
            of_variables(network)?.ok_or_else(|| unset("AWS_ACCESS_KEY_ID"))
        }
        CredentialSource::Profile(name) => {
            let files = Files::read(network)?;
            let profile = files.existing_profile(name)?;
            let found = search().profile(&files, name, profile, false).await?;
            found.ok_or_else(|| format!("profile '{name}' has no keys, role, SSO or process"))
        }
        CredentialSource::WebIdentity => {
            let found = search().web_identity(&Section::new(), true).await?;
            found.ok_or_else(|| unset("AWS_WEB_IDENTITY_TOKEN_FILE"))
        }
        CredentialSource::Container => metadata::container(network).await?.ok_or_else(|| {
            unset("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or AWS_CONTAINER_CREDENTIALS_FULL_URI")
        }),
        CredentialSource::Instance => return search().instance().await,
    };
    credential.map(Found::from)
}

/// One look-up.
struct Search<'s> {
    network: &'s Network,
    environment: Environment,
    region: &'s str,
}

impl Search<'_> {
    async fn default_chain(&self) -> Result<Found> {
        if let Some(found) = of_variables(self.network)? {
            return Ok(found.into());
        }
        let files = Files::read(self.network)?;
        let name = selected_profile(self.network).unwrap_or("default");
        let profile = match name {
            "default" => files.profile(name).unwrap_or_default(),
            _ => files.existing_profile(name)?,
        };
        if let Some(found) = self.profile(&files, name, profile, true).await? {
            return Ok(found.into());
        }
        if let Some(found) = metadata::container(self.network).await? {
            return Ok(found.into());
        }
        self.instance().await.map_err(|why| {
            let places = &files.places;
            format!("none are set in the environment or for profile '{name}' in {places}; {why}")
        })
    }

    async fn instance(&self) -> Result<Found> {
        Ok(Found { credential: metadata::instance(&self.environment).await?, is_of_instance: true })
    }

    /// Calls STS or IAM Identity Center, with the proxy and the CAs.
    async fn call(
        &self,
        (name, region): (&'static str, &str),
        signed_by: Option<&Credential>,
        head: Builder,
        body: String,
    ) -> Result<Response<Bytes>> {
        let endpoint = self.environment.endpoint(name, region);
        let credentials = signed_by.map(|key| CredentialSource::Static {
            key_id: key.access_key_id.clone(),
            secret: key.secret_access_key.clone(),
            token: key.session_token.clone(),
        });
        let settings = ServiceSettings {
            name,
            region,
            endpoint: Some(&endpoint),
            credentials,
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        let request = head.body(body.into()).map_err(|error| error.to_string())?;
        let sending = async {
            let connector = self.environment.connector(None)?;
            let service = Service::with_connector(self.network, settings, connector)?;
            service.send(request, REQUEST_TIMEOUT).await
        };
        sending.await.map_err(|error| error.to_string())
    }
}

fn of_variables(network: &Network) -> Result<Option<Credential>> {
    let Some(key_id) = network.variable("AWS_ACCESS_KEY_ID") else { return Ok(None) };
    let secret = network.variable("AWS_SECRET_ACCESS_KEY");
    let secret = secret.ok_or("AWS_ACCESS_KEY_ID is set without AWS_SECRET_ACCESS_KEY")?;
    let token = network.variable("AWS_SECURITY_TOKEN").or(network.variable("AWS_SESSION_TOKEN"));
    let expiry = network.variable("AWS_CREDENTIAL_EXPIRATION").map(timestamp).transpose();
    Ok(Some(Credential {
        access_key_id: key_id.to_owned(),
        secret_access_key: secret.to_owned(),
        session_token: token.map(str::to_owned),
        expires_in: expiry.map_err(|why| format!("AWS_CREDENTIAL_EXPIRATION: {why}"))?,
    }))
}

/// Credentials as STS, processes, containers and instances return them.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    token: Option<String>,
    expiration: Option<String>,
}

impl Issued {
    /// serde's errors are not passed on, because they quote values.
    fn of_json(json: &[u8]) -> Result<Credential> {
        let issued = serde_json::from_slice::<Issued>(json);
        issued.map_err(|_| "the response is not a JSON object of strings")?.checked()
    }

    fn checked(self) -> Result<Credential> {
        if self.access_key_id.is_empty() || self.secret_access_key.is_empty() {
            return Err("the response lacks AccessKeyId or SecretAccessKey".to_owned());
        }
        Ok(Credential {
            access_key_id: self.access_key_id,
            secret_access_key: self.secret_access_key,
            session_token: self.session_token.or(self.token).filter(|token| !token.is_empty()),
            expires_in: self.expiration.as_deref().map(timestamp).transpose()?,
        })
    }
}

/// Older versions of the AWS CLI write `UTC` instead of `Z`.
fn timestamp(text: &str) -> Result<Timestamp> {
    let parsed = text.replace("UTC", "Z").parse().or_else(|_| format!("{text}Z").parse());
    parsed.map_err(|_| "the expiration is not a time like 2030-01-01T00:00:00Z".to_owned())
}

/// A token, without the line break that editors add.
fn read_token(path: &str) -> Result<String> {
    let text = isthmus_text::read_secret(path.as_ref());
    Ok(text.map_err(|error| format!("cannot read the token {path}: {error}"))?.trim().to_owned())
}

/// A form or a query string.
fn encoded(fields: &[(&str, &str)]) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    let field =
        |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
    fields.iter().map(field).collect::<Vec<_>>().join("&")
}

/// A refusal by a service. Its `message` may quote the request, and so the `secret` in it.
fn refusal(status: StatusCode, message: &str, secret: Option<&str>) -> String {
    let secret = secret.filter(|secret| !secret.is_empty());
    let message = secret.map_or(message.to_owned(), |secret| message.replace(secret, "****"));
    format!("the response is {status} {}", excerpt(&message)).trim_end().to_owned()
}

/// The beginning of `text`, on one line.
fn excerpt(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|w| !w.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().take(EXCERPT_CHARS_MAX).collect()
}
