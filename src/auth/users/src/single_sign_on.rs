//! Single sign-on to the console by OpenID Connect.
//!
//! No node stores a login. The OAuth `state` is the started login, encrypted with the key ring and
//! bound to a cookie of the browser, and the session is a cookie, too. So any node can continue what
//! another has begun.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use isthmus_broker::{Entering, Limits, User};
use isthmus_oauth2::Grant;
pub use isthmus_oauth2::oidc::{
    ATTEMPT_LIFETIME, Callback, LoginError, Session, random_text, web_url,
};
use isthmus_oauth2::oidc::{Attempt, Provider};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::OnceCell;

use crate::{KeyRing, SharedDirectory, backend, oauth2};

/// Connections, jobs and limits belong to names, so the provider's users get names of their own.
const NAME_PREFIX: &str = "oidc:";

/// What the key ring encrypts here.
const PURPOSE: &str = "single sign-on state";

/// Tabs that refresh a session within this time share one request: providers that rotate refresh
/// tokens treat a second use as theft.
const REFRESH_SHARED: Duration = Duration::from_secs(10);

type Refresh = Arc<OnceCell<Result<Session, LoginError>>>;

/// What the login page shows.
#[derive(Clone, Debug)]
pub struct LoginPage {
    /// The provider's name on the button.
    pub provider_name: String,
    /// Whether the console also accepts passwords.
    pub has_password_login: bool,
    /// Where the browser goes after logging out, to end the provider's session.
    pub logout_url: Option<String>,
}

/// The console's sessions from an OpenID Connect provider.
pub struct SingleSignOn {
    provider: Provider,
    page: LoginPage,
    ring: KeyRing,
    directory: SharedDirectory,
    /// Recent refreshes, by the session that they replace.
    refreshes: Mutex<HashMap<String, (Instant, Refresh)>>,
}

impl SingleSignOn {
    /// Logs users in at `provider`.
    pub fn new(
        provider: Provider,
        page: LoginPage,
        ring: KeyRing,
        directory: SharedDirectory,
    ) -> SingleSignOn {
        SingleSignOn { provider, page, ring, directory, refreshes: Mutex::default() }
    }

    /// What the login page shows.
    pub fn page(&self) -> &LoginPage {
        &self.page
    }

    /// Starts a login for the browser that has the secret `browser`, and returns where it goes.
    ///
    /// # Errors
    /// If the provider is unavailable.
    pub async fn start(
        &self,
        browser: &str,
        redirect_uri: String,
        reauthenticate: bool,
    ) -> Result<String, LoginError> {
        let failed = |error: getrandom::Error| LoginError::Unavailable(error.to_string());
        let attempt = Attempt::new(redirect_uri).map_err(failed)?;
        let state = self.ring.seal(PURPOSE, browser, json!(attempt).to_string().as_bytes());
        let state = URL_SAFE_NO_PAD.encode(state.map_err(failed)?);
        self.provider.authorization_url(&attempt, &state, reauthenticate).await
    }

    /// Completes a login that the same browser has started.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn finish(&self, browser: &str, callback: &Callback) -> Result<Session, LoginError> {
        let sealed = URL_SAFE_NO_PAD.decode(&callback.state).ok();
        let opened = sealed.and_then(|sealed| self.ring.open(PURPOSE, browser, &sealed));
        let attempt = opened.and_then(|json| serde_json::from_slice::<Attempt>(&json).ok());
        self.provider.finish(&attempt.ok_or(LoginError::Stale)?, callback).await
    }

    /// Extends a session at the provider.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn refresh(&self, session: &Session) -> Result<Session, LoginError> {
        let refresh = {
            let mut refreshes = self.refreshes.lock();
            refreshes.retain(|_, (at, each)| {
                at.elapsed() < REFRESH_SHARED || Arc::strong_count(each) > 1
            });
            let entry = refreshes.entry(self.write(session));
            Arc::clone(&entry.or_insert_with(|| (Instant::now(), Refresh::default())).1)
        };
        refresh.get_or_init(|| self.provider.refresh(session)).await.clone()
    }

    /// Revokes the refresh token, so that a copy of the cookie cannot extend the session.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn revoke(&self, session: &Session) -> Result<(), LoginError> {
        self.provider.revoke(session).await
    }

    /// A session as text for an encrypted cookie.
    pub fn write(&self, session: &Session) -> String {
        json!([self.provider.registration(), session]).to_string()
    }

    /// The session in `text`, unless another provider or client has granted it. It may have expired.
    pub fn read(&self, text: &str) -> Option<Session> {
        let (registration, session): (String, Session) = serde_json::from_str(text).ok()?;
        (registration == self.provider.registration()).then_some(session)
    }

    /// The name that the user of `session` has in the broker.
    pub fn name(session: &Session) -> String {
        format!("{NAME_PREFIX}{}", session.name)
    }

    /// The user of `session`.
    ///
    /// # Errors
    /// Why there is none, for the login page.
    pub fn user(&self, session: &Session) -> Result<Arc<dyn User>, String> {
        let (name, grant) = (Self::name(session), session.grant());
        if grant.is_expired(SystemTime::now()) {
            return Err("the session has expired".to_owned());
        }
        if self.directory.load().user(&name).is_some() {
            return Err(format!("the name '{name}' belongs to a local user"));
        }
        let directory = Arc::clone(&self.directory);
        Ok(Arc::new(SessionUser { name: name.into(), grant: Arc::new(grant), directory }))
    }
}

struct SessionUser {
    name: Arc<str>,
    grant: Arc<Grant>,
    directory: SharedDirectory,
}

impl User for SessionUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        self.grant.tags.clone()
    }

    fn expires_at(&self) -> Option<SystemTime> {
        Some(self.grant.expires_at)
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        oauth2::enter(&self.directory, &self.name, &self.grant, vhost)
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.directory, &self.name, vhost)
    }
}
