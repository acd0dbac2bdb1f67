//! Logging in to the web console, with a password or by single sign-on. The browser keeps the login
//! as a cookie.

mod attempts;
mod cookie;
mod failures;
mod logouts;
pub(crate) mod oidc;
#[cfg(test)]
mod tests;

use std::time::SystemTime;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Extension, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use isthmus_api::login::{LoggedInUser, Login};
use isthmus_auth::Stamp;
use isthmus_broker::{Peer, User};
use isthmus_contract::{Credentials, Secret};

pub(crate) use self::cookie::{Cookies, Kind, Sealed};
pub(crate) use self::failures::{Failures, OF_FORMS, OF_REQUESTS};
use self::logouts::SessionId;
use crate::api::body::WithSchema;
use crate::api::caller::Caller;
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError, ApiState, request};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/auth" open oidc::settings "The console's login methods";
    post   "/api/login" open post "Log in and set a session cookie";
    delete "/api/login" open delete "End the session, and clear its cookie";
    post   "/api/oidc-login" open oidc::start "Start single sign-on; returns the provider's URL";
    post   "/api/oidc-callback" open oidc::callback "Complete single sign-on with the provider's response";
    post   "/api/oidc-refresh" open oidc::refresh "Extend the single sign-on session in the cookie";
    get    "/api/auth/attempts/{node}" monitoring attempts::list "Logins that succeeded and failed, by protocol";
    delete "/api/auth/attempts/{node}" administrator attempts::reset "Reset login statistics";
    get    "/api/auth/attempts/{node}/source" monitoring attempts::list_sources "Failed logins, by address and name";
    delete "/api/auth/attempts/{node}/source" administrator attempts::reset "Reset login statistics";
};

fn read(body: &[u8]) -> Result<Login, ApiError> {
    let invalid = || {
        let why = "send username and password, as a form or as JSON";
        ApiError::Invalid(why.to_owned())
    };
    if body.trim_ascii_start().starts_with(b"{") {
        return serde_json::from_slice(body).map_err(|_| invalid());
    }
    // A form is written as the query of a URL is.
    let query = std::str::from_utf8(body).map_err(|_| invalid())?.trim();
    let uri: Uri = format!("/?{query}").parse().map_err(|_| invalid())?;
    Query::try_from_uri(&uri).map(|Query(form)| form).map_err(|_| invalid())
}

async fn post(
    State(api): ApiState,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    WithSchema(body, _): WithSchema<Bytes, Login>,
) -> Result<Json<LoggedInUser>, ApiError> {
    if !api.has_password_login() {
        let why = "password login is disabled (auth.oidc.password_login); use single sign-on";
        return Err(ApiError::Forbidden(why.to_owned()));
    }
    let Login { username: user, password: secret } = read(&body)?;
    let credentials =
        Credentials::Password { user: user.clone(), password: Secret(secret.clone()) };
    let caller = Caller::log_in(&api, credentials, &peer, OF_FORMS).await?;
    let (session, stamp) = (SessionId::begin(caller.user.name()), stamp_of(&api, &*caller.user));
    let is_secure = is_secure(&peer, &headers);
    let login = Sealed { kind: Kind::Password, user, secret, is_secure, session, stamp };
    set_cookies(&api.cookies, &login)?;
    Ok(Json(LoggedInUser { name: caller.user.name().to_string(), tags: caller.tags }))
}

/// Whether the browser uses TLS. Where a proxy terminates it, only the browser knows.
fn is_secure(peer: &Peer, headers: &HeaderMap) -> bool {
    let origin = headers.get(header::ORIGIN).map(|origin| origin.as_bytes());
    peer.tls.is_some() || origin.is_some_and(|origin| origin.starts_with(b"https://"))
}

/// The stamp that the cookies of `user` must have. Other backends are asked for each request instead.
pub(crate) fn stamp_of(api: &Api, user: &dyn User) -> Stamp {
    let directory = api.directory.load();
    directory
        .user(user.name())
        .filter(|_| user.is_internal())
        .map(|it| it.stamp)
        .unwrap_or_default()
}

/// If the logout cannot be stored, the browser keeps its cookie, so that the user can try again.
async fn delete(State(api): ApiState, headers: HeaderMap) -> Result<StatusCode, ApiError> {
    // The key ring is known only once the broker has started.
    api.broker()?;
    for login in api.cookies.open_all(&headers, SystemTime::now()) {
        if !api.has_logged_out(login.session)? {
            api.log_out(login.session).await?;
            oidc::revoke(&api, &login);
        }
    }
    api.cookies.clear().for_each(request::set_cookie);
    Ok(StatusCode::NO_CONTENT)
}

/// The login in the cookies of a request, unless it has logged out, and whether it is to be renewed.
fn open(api: &Api, headers: &HeaderMap) -> Result<(Sealed, bool), ApiError> {
    match api.cookies.open(headers, SystemTime::now()) {
        Some((login, is_old)) if !api.has_logged_out(login.session)? => Ok((login, is_old)),
        _ => Err(ApiError::Unauthorized),
    }
}

/// Lets the answer set the cookies of `login`.
fn set_cookies(cookies: &Cookies, login: &Sealed) -> Result<(), ApiError> {
    let sealed = cookies.seal(login, SystemTime::now()).map_err(|_| {
        let why = "the password or access token is too long for cookies; send it with each request";
        ApiError::Invalid(why.to_owned())
    })?;
    sealed.into_iter().for_each(request::set_cookie);
    Ok(())
}

/// The login in the cookies of a request to `path`, which may renew them.
pub(crate) fn from_cookies(api: &Api, headers: &HeaderMap, path: &str) -> Result<Sealed, ApiError> {
    let (login, is_old) = open(api, headers)?;
    if login.kind == Kind::SingleSignOn {
        // Only a refresh renews it: a late response must not bring back a rotated refresh token.
        return Ok(login);
    }
    if !api.has_password_login() {
        return Err(ApiError::Unauthorized);
    }
    // A cookie is for what is beside the path that sets it: only paths next to `api/login` may.
    let is_beside = path.strip_prefix("/api/").is_some_and(|rest| !rest.contains('/'));
    if is_old && is_beside {
        // The old one is still good.
        set_cookies(&api.cookies, &login).ok();
    }
    Ok(login)
}

impl Sealed {
    pub(crate) fn credentials(&self) -> Credentials {
        Credentials::Password { user: self.user.clone(), password: Secret(self.secret.clone()) }
    }
}

#[cfg(test)]
mod form_tests {
    use super::*;

    #[test]
    fn forms_and_json_are_read() {
        for body in [
            "username=anna&password=a%26b+c%2B%C3%A4",
            " {\"username\": \"anna\", \"password\": \"a&b c+ä\"}",
        ] {
            let form = read(body.as_bytes()).expect(body);
            assert_eq!((&*form.username, &*form.password), ("anna", "a&b c+ä"));
        }
        for body in ["", "{}", "username=anna", "[]", "\u{e4}", "{\"username\": 1}"] {
            assert!(read(body.as_bytes()).is_err(), "{body}");
        }
    }
}
