//! An OpenID Connect client: the authorization code flow with PKCE (RFC 7636).
//!
//! It stores nothing about a login. The caller keeps the [`Attempt`] and the [`Session`], both
//! encrypted, in the browser.

mod config;
mod discovery;
mod endpoints;
mod identity;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_outbound::HttpClient;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;

pub use self::config::{Config, ConfigError, web_url};
use self::discovery::Metadata;
use self::endpoints::Tokens;
use self::identity::{text, unix_seconds};
use crate::claims::Claims;
use crate::fetch::Fetcher;
use crate::{Error, Grant, Verifier};

/// How long the provider's metadata is cached.
const METADATA_LIFETIME: Duration = Duration::from_secs(3600);

/// Anybody can start a login, so a failed discovery is not repeated at once.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time that a user has at the provider.
pub const ATTEMPT_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// A session is checked with the provider at least once a day, however long its tokens last.
const SESSION_S_MAX: u64 = 86_400;

/// Why a login or a refresh failed. No message contains a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The provider cannot be reached, or its metadata is unusable.
    #[error("the identity provider is unavailable: {0}")]
    Unavailable(String),
    /// The provider did not authorize the user.
    #[error("the identity provider denied access: {0}")]
    Denied(String),
    /// The provider rejected the client, the code or the refresh token.
    #[error("the identity provider rejected the broker's request: {0}")]
    Rejected(String),
    /// The provider's response failed validation.
    #[error("the identity provider's response is invalid: {0}")]
    Invalid(String),
    /// The state does not belong to a current login of this browser.
    #[error("the login has expired, or was started in another browser; try again")]
    Stale,
}

/// An OAuth error, shortened: it may come from the address bar.
fn describe(code: &str, description: Option<&str>) -> String {
    let text = description.map_or_else(|| code.to_owned(), |text| format!("{text} ({code})"));
    text.chars().filter(|c| !c.is_control()).take(300).collect()
}

/// 256 random bits in base64url.
///
/// # Errors
/// If the system has no random numbers.
pub fn random_text() -> Result<String, getrandom::Error> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// A login that was started. It must stay secret.
#[derive(Serialize, Deserialize)]
pub struct Attempt {
    verifier: String,
    nonce: String,
    redirect_uri: String,
    started_at: u64,
}

impl Attempt {
    /// A new login that returns to `redirect_uri`.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn new(redirect_uri: String) -> Result<Attempt, getrandom::Error> {
        let started_at = unix_seconds(SystemTime::now());
        Ok(Attempt { verifier: random_text()?, nonce: random_text()?, redirect_uri, started_at })
    }
}

/// The parameters with which the provider redirects to the console.
#[derive(Deserialize)]
pub struct Callback {
    /// As in the authorization request.
    pub state: String,
    code: Option<String>,
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// What the provider has granted. It must stay secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Session {
    /// The user's name at the provider.
    pub name: String,
    /// Extends the session, if the provider has issued one.
    pub refresh_token: Option<String>,
    subject: String,
    scopes: Vec<String>,
    expires_at: u64,
}

impl Session {
    /// The user's tags and permissions, and when they expire.
    pub fn grant(&self) -> Grant {
        let expires_at = UNIX_EPOCH + Duration::from_secs(self.expires_at);
        Grant::new(self.name.clone(), expires_at, self.scopes.clone(), &Claims::new())
    }
}

struct Discovered {
    metadata: Metadata,
    verifier: Verifier,
}

/// The result of the last discovery, and until when it is used.
type Cached = Option<(Result<Arc<Discovered>, LoginError>, Instant)>;

/// An OpenID provider, as this broker's client registration sees it.
pub struct Provider {
    config: Config,
    secret: Option<String>,
    discovery: Fetcher,
    client: HttpClient,
    discovered: Mutex<Cached>,
}

impl Provider {
    /// Reads the secret and the CA file, which blocks. The provider is first contacted at a login,
    /// since it may start later than the broker.
    ///
    /// # Errors
    /// Invalid settings, and files that cannot be read.
    pub fn new(config: Config) -> Result<Provider, ConfigError> {
        config.validate()?;
        let url = discovery::url(&config.issuer);
        let discovery =
            Fetcher::new(&url, &config.network, config.ca_file.as_deref(), config.timeout)
                .map_err(|error| config::invalid("ca_file", error.to_string()))?;
        let (secret, client) = (config.read_secret()?, discovery.client().clone());
        Ok(Provider { config, secret, discovery, client, discovered: Mutex::default() })
    }

    /// Identifies the provider and the client; sessions of others are not valid here.
    pub fn registration(&self) -> String {
        format!("{} {}", self.config.issuer, self.config.client_id)
    }

    async fn discovered(&self) -> Result<Arc<Discovered>, LoginError> {
        let mut cached = self.discovered.lock().await;
        if let Some((result, until)) = &*cached
            && Instant::now() < *until
        {
            return result.clone();
        }
        let result = self.discover().await.map(Arc::new).map_err(LoginError::Unavailable);
        let lifetime = if result.is_ok() { METADATA_LIFETIME } else { RETRY_AFTER };
        *cached = Some((result.clone(), Instant::now() + lifetime));
        result
    }

    async fn discover(&self) -> Result<Discovered, String> {
        let document = self.discovery.content().await;
        let document = document.map_err(|error| format!("{}: {error}", self.discovery.url()))?;
        let metadata = Metadata::parse(&document, &self.config.issuer)?;
        let verifier = Verifier::new(crate::Config {
            verify_aud: false,
            jwks_url: Some(metadata.keys.to_string()),
            ca_file: self.config.ca_file.clone(),
            network: self.config.network.clone(),
            timeout_ms: u64::try_from(self.config.timeout.as_millis()).unwrap_or(u64::MAX),
            // Tokens come from the provider itself, so nobody else can cause a fetch of its keys.
            min_refresh_seconds: 0,
            ..crate::Config::default()
        });
        Ok(Discovered { metadata, verifier: verifier.map_err(|error| error.to_string())? })
    }

    /// Where the browser goes to log in. With `reauthenticate`, the provider asks for credentials
    /// even if it still has a session.
    ///
    /// # Errors
    /// If discovery fails.
    pub async fn authorization_url(
        &self,
        attempt: &Attempt,
        state: &str,
        reauthenticate: bool,
    ) -> Result<String, LoginError> {
        let mut url = self.discovered().await?.metadata.authorization.clone();
        let others = self.config.scopes.iter().map(String::as_str).filter(|each| *each != "openid");
        let scope = Vec::from_iter(["openid"].into_iter().chain(others)).join(" ");
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.config.client_id)
            .append_pair("redirect_uri", &attempt.redirect_uri)
            .append_pair("scope", &scope)
            .append_pair("state", state)
            .append_pair("nonce", &attempt.nonce)
            .append_pair(
                "code_challenge",
                &URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier)),
            )
            .append_pair("code_challenge_method", "S256")
            .extend_pairs(reauthenticate.then_some(("prompt", "login")));
        Ok(url.into())
    }

    /// Exchanges the code of `callback`, whose state the caller has matched with `attempt`.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn finish(
        &self,
        attempt: &Attempt,
        callback: &Callback,
    ) -> Result<Session, LoginError> {
        if attempt.started_at + ATTEMPT_LIFETIME.as_secs() < unix_seconds(SystemTime::now()) {
            return Err(LoginError::Stale);
        }
        if let Some(code) = &callback.error {
            let why = describe(code, callback.error_description.as_deref());
            return Err(match &**code {
                "access_denied" => LoginError::Denied(why),
                _ => LoginError::Rejected(why),
            });
        }
        let provider = self.discovered().await?;
        let issuer = callback.iss.as_ref();
        if issuer.map_or(provider.metadata.sends_issuer, |issuer| *issuer != self.config.issuer) {
            return Err(LoginError::Invalid("it does not name the configured issuer".to_owned()));
        }
        let code = callback.code.as_deref();
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code.ok_or_else(|| LoginError::Invalid("it has no code".to_owned()))?),
            ("redirect_uri", &attempt.redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        let tokens = self.request_tokens(&provider.metadata, &fields).await?;
        self.session(&provider, tokens, Some(&attempt.nonce), None).await
    }

    /// Extends `session`, with the groups that the user has now.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn refresh(&self, session: &Session) -> Result<Session, LoginError> {
        let token = session.refresh_token.as_deref().ok_or(LoginError::Stale)?;
        let provider = self.discovered().await?;
        let fields = [("grant_type", "refresh_token"), ("refresh_token", token)];
        let tokens = self.request_tokens(&provider.metadata, &fields).await?;
        self.session(&provider, tokens, None, Some(session)).await
    }

    /// Revokes the refresh token of `session` (RFC 7009), if the provider supports that.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn revoke(&self, session: &Session) -> Result<(), LoginError> {
        let Some(token) = session.refresh_token.as_deref() else { return Ok(()) };
        let provider = self.discovered().await?;
        let Some(url) = &provider.metadata.revocation else { return Ok(()) };
        let fields = [("token", token), ("token_type_hint", "refresh_token")];
        match self.post(&provider.metadata, url, &fields).await?.status() {
            status if status.is_success() => Ok(()),
            status => Err(LoginError::Rejected(format!("HTTP {status}"))),
        }
    }

    /// The session that `tokens` grant: a new one with a `nonce`, or the successor of `before`.
    async fn session(
        &self,
        provider: &Discovered,
        tokens: Tokens,
        nonce: Option<&str>,
        before: Option<&Session>,
    ) -> Result<Session, LoginError> {
        let invalid = |why: &str| LoginError::Invalid(why.to_owned());
        let now_s = unix_seconds(SystemTime::now());
        let mut sources = Vec::new();
        let (subject, id_expires_at) = match (&tokens.id_token, before) {
            (Some(token), _) => {
                let claims =
                    provider.verifier.claims(token).await.map_err(|error| match error {
                        Error::NoKeys(why) => LoginError::Unavailable(why),
                        Error::NotAToken => invalid("the ID token is not a signed JWT"),
                        error => invalid(&format!("the ID token cannot be verified: {error}")),
                    })?;
                let (subject, expires_at) =
                    identity::validate(&self.config, &claims, nonce, now_s)?;
                let identified = (subject.to_owned(), Some(expires_at));
                sources.push(claims);
                identified
            }
            (None, Some(before)) => (before.subject.clone(), None),
            (None, None) => return Err(invalid("it has no ID token")),
        };
        if before.is_some_and(|before| before.subject != subject) {
            return Err(invalid("the refreshed ID token is for another user"));
        }
        if let Some(claims) = self.userinfo(&provider.metadata, &tokens.access_token).await? {
            if text(&claims, "sub") != Some(&*subject) {
                return Err(invalid("the UserInfo response is for another user"));
            }
            sources.push(claims);
        }
        // Keycloak has roles only in the access token. One that cannot be verified is opaque.
        let access = provider.verifier.claims(&tokens.access_token).await.ok();
        sources.extend(access.filter(|claims| text(claims, "iss") == Some(&*self.config.issuer)));
        let granted = tokens.scope.as_deref().map(|scope| ("scope".to_owned(), scope.into()));
        sources.push(Claims::from_iter(granted));

        let access_expires_at = tokens.lifetime_s().map(|seconds| now_s.saturating_add(seconds));
        let expires_at = id_expires_at.into_iter().chain(access_expires_at).min();
        let name = before.map(|before| &*before.name);
        let name = name.or_else(|| identity::name(&self.config, &sources)).unwrap_or(&subject);
        Ok(Session {
            name: name.to_owned(),
            refresh_token: tokens.refresh_token.or_else(|| before?.refresh_token.clone()),
            scopes: identity::scopes(&self.config, &sources)?,
            expires_at: expires_at
                .ok_or_else(|| invalid("it has no expiry"))?
                .min(now_s + SESSION_S_MAX),
            subject,
        })
    }
}

/// Reads `json` as everything that a provider sends, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(config: &Config, json: &[u8]) {
    drop(Metadata::parse(json, &config.issuer));
    drop(Tokens::parse(hyper::StatusCode::OK, json).map(|tokens| tokens.lifetime_s()));
    drop(Tokens::parse(hyper::StatusCode::BAD_REQUEST, json));
    let Ok(claims) = serde_json::from_slice::<Claims>(json) else { return };
    drop(identity::validate(config, &claims, Some("nonce"), 1_000));
    let sources = [claims];
    let name = identity::name(config, &sources).unwrap_or_default().to_owned();
    if let Ok(scopes) = identity::scopes(config, &sources) {
        let subject = String::new();
        Session { name, refresh_token: None, subject, scopes, expires_at: 0 }.grant();
    }
}
