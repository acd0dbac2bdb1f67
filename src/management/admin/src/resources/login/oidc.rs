//! Single sign-on by OpenID Connect.
//!
//! The provider redirects to the console's own page, which posts the response here. So the cookies
//! can be `SameSite=Strict`, and the broker itself redirects nowhere. All routes are beside
//! `api/login`, which gives their cookies the same path behind any proxy.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use axum::Json;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, header};
use isthmus_api::login::{
    LoginMethods, OidcCallback, OidcLogin, OidcRedirect, OidcSession, OidcSettings,
};
use isthmus_auth::Stamp;
use isthmus_auth::single_sign_on::{
    ATTEMPT_LIFETIME, Callback, LoginError, Session, SingleSignOn, random_text, web_url,
};
use isthmus_broker::Peer;

use super::{Kind, OF_REQUESTS, Sealed, SessionId, is_secure, open, set_cookies};
use crate::api::body::{Body, WithSchema};
use crate::api::caller::Caller;
use crate::api::{Api, ApiError, ApiState, request};

/// The protocol under which these logins are counted.
const PROTOCOL: &str = "OIDC";

/// It travels in the `state`, which must fit into a URL.
const REDIRECT_URI_BYTES_MAX: usize = 512;

impl Api {
    /// Enables single sign-on. Only the first call has an effect.
    pub fn set_single_sign_on(&self, single_sign_on: Arc<SingleSignOn>) {
        self.single_sign_on.set(single_sign_on).ok();
    }

    fn single_sign_on(&self) -> Result<&Arc<SingleSignOn>, ApiError> {
        let why = "single sign-on is not configured; set auth.oidc.issuer";
        self.single_sign_on.get().ok_or_else(|| ApiError::Precondition(why.to_owned()))
    }

    /// Whether the console accepts passwords.
    pub(super) fn has_password_login(&self) -> bool {
        self.single_sign_on.get().is_none_or(|sso| sso.page().has_password_login)
    }
}

/// How the console logs in.
pub(super) async fn settings(State(api): ApiState) -> Json<LoginMethods> {
    let oidc = api.single_sign_on.get().map(|sso| sso.page()).map(|page| OidcSettings {
        provider_name: page.provider_name.clone(),
        password_login: page.has_password_login,
        logout_url: page.logout_url.clone(),
    });
    Json(LoginMethods { oauth_enabled: oidc.is_some(), oidc })
}

fn refusal(error: &LoginError) -> ApiError {
    if let LoginError::Unavailable(_) = error {
        // The details name internal hosts, and the caller is not logged in.
        tracing::warn!(%error, "single sign-on failed");
        let why = "the identity provider is unavailable; the broker's log has the details";
        return ApiError::Upstream(why.to_owned());
    }
    ApiError::Forbidden(error.to_string())
}

pub(super) async fn start(
    State(api): ApiState,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body<OidcLogin>,
) -> Result<Json<OidcRedirect>, ApiError> {
    let (sso, OidcLogin { redirect_uri, reauthenticate }) = (api.single_sign_on()?, body.0?);
    // The key ring is known only once the broker has started.
    api.broker()?;
    let origin = web_url(&redirect_uri).map(|url| url.origin().ascii_serialization());
    let is_own = origin.is_some_and(|own| headers.get(header::ORIGIN).is_none_or(|o| *o == own));
    if !is_own || redirect_uri.len() > REDIRECT_URI_BYTES_MAX {
        return Err(ApiError::Invalid("redirect_uri must be the console's own URL".to_owned()));
    }
    let is_secure = is_secure(&peer, &headers);
    // Logins in several tabs share the secret.
    let browser = match api.cookies.browser(&headers, is_secure) {
        Some(known) => known.to_owned(),
        None => random_text().map_err(|error| ApiError::Failed(error.to_string()))?,
    };
    let url = sso.start(&browser, redirect_uri, reauthenticate).await.map_err(|e| refusal(&e))?;
    let cookie = api.cookies.of_browser(&browser, is_secure, ATTEMPT_LIFETIME);
    cookie.into_iter().for_each(request::set_cookie);
    Ok(Json(OidcRedirect { url }))
}

pub(super) async fn callback(
    State(api): ApiState,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    WithSchema(body, _): WithSchema<Body<Callback>, OidcCallback>,
) -> Result<Json<OidcSession>, ApiError> {
    let (sso, callback, broker) = (api.single_sign_on()?, body.0?, api.broker()?);
    let (address, is_secure) = (peer.address.ip(), is_secure(&peer, &headers));
    let browser = api.cookies.browser(&headers, is_secure).unwrap_or_default();
    if let Some(wait) = api.failures.wait(address, browser, Instant::now()) {
        return Err(ApiError::TooManyFailures(wait));
    }
    let session = sso.finish(browser, &callback).await;
    let user = session.as_ref().map(SingleSignOn::name).unwrap_or_default();
    let session = session.map_err(|error| refusal(&error));
    let id = SessionId::begin(&user);
    let result = session.and_then(|session| admit(&api, session, id, &peer, is_secure));
    match &result {
        Ok(_) => tracing::info!(%user, peer = %address, "logged in by single sign-on"),
        Err(error) => {
            api.failures.add(address, browser, OF_REQUESTS, Instant::now());
            tracing::info!(%user, peer = %address, %error, "single sign-on refused");
        }
    }
    if !matches!(result, Err(ApiError::Upstream(_))) {
        broker.logins().count(PROTOCOL, address, &user, result.is_ok());
    }
    result
}

pub(super) async fn refresh(
    State(api): ApiState,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Result<Json<OidcSession>, ApiError> {
    api.single_sign_on()?;
    api.broker()?;
    let (login, _) = open(&api, &headers)?;
    let (sso, session) = session_in(&api, &login).ok_or(ApiError::Unauthorized)?;
    let user = SingleSignOn::name(&session);
    // It must complete if the browser disconnects: the provider may have rotated the token.
    let refreshed = request::spawn(async move { sso.refresh(&session).await }).await;
    let session = refreshed.map_err(|_| ApiError::Unavailable)?.map_err(|error| refusal(&error));
    let is_secure = is_secure(&peer, &headers);
    let result = session.and_then(|next| admit(&api, next, login.session, &peer, is_secure));
    if let Err(ApiError::Forbidden(error)) = &result {
        tracing::info!(%user, %error, "single sign-on session ended");
        api.cookies.clear().for_each(request::set_cookie);
    }
    result
}

/// Revokes the refresh token of a login, if it has one.
pub(super) fn revoke(api: &Api, login: &Sealed) {
    let Some((sso, session)) = session_in(api, login) else { return };
    let user = SingleSignOn::name(&session);
    tracing::info!(%user, "logged out of single sign-on");
    // Logging out does not wait for a provider that may be down.
    isthmus_tasks::reported("api-request", async move {
        if let Err(error) = sso.revoke(&session).await {
            tracing::warn!(%user, %error, "cannot revoke the refresh token");
        }
    })
    .spawn();
}

fn session_in(api: &Api, login: &Sealed) -> Option<(Arc<SingleSignOn>, Session)> {
    let sso = api.single_sign_on.get()?;
    let session = sso.read(&login.secret).filter(|_| login.kind == Kind::SingleSignOn)?;
    Some((Arc::clone(sso), session))
}

/// The caller whose cookie holds the session `text`.
pub(crate) fn caller(api: &Api, text: &str, peer: &Peer) -> Result<Caller, ApiError> {
    let user = api.single_sign_on.get().and_then(|sso| sso.user(&sso.read(text)?).ok());
    Caller::new(user.ok_or(ApiError::Unauthorized)?, peer)
}

/// Sets the cookies of `session`, if its user may use the console.
fn admit(
    api: &Api,
    mut session: Session,
    id: SessionId,
    peer: &Peer,
    is_secure: bool,
) -> Result<Json<OidcSession>, ApiError> {
    let sso = api.single_sign_on()?;
    let user = sso.user(&session).map_err(ApiError::Forbidden)?;
    let caller = Caller::new(user, peer).map_err(|_| {
        ApiError::Forbidden(format!(
            "'{}' has no access to the console: no group, role or scope grants a management tag",
            session.name
        ))
    })?;
    let seal = |session: &Session| {
        let (kind, user, secret) = (Kind::SingleSignOn, String::new(), sso.write(session));
        let stamp = Stamp::default();
        set_cookies(&api.cookies, &Sealed { kind, user, secret, is_secure, session: id, stamp })
    };
    if seal(&session).is_err() {
        // Without the refresh token it may fit; the user then logs in again when it expires.
        session.refresh_token = None;
        let why = "the user has too many permissions for a cookie; use patterns with *";
        seal(&session).map_err(|_| ApiError::Forbidden(why.to_owned()))?;
    }
    let left = caller.user.expires_at().and_then(|at| at.duration_since(SystemTime::now()).ok());
    Ok(Json(OidcSession {
        name: caller.user.name().to_string(),
        tags: caller.tags,
        expires_in: left.unwrap_or_default().as_secs(),
        can_refresh: session.refresh_token.is_some(),
    }))
}
