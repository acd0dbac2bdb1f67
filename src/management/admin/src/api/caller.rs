//! The authenticated user of a request.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use axum::extract::{FromRequestParts, Path};
use axum::http::header;
use axum::http::request::Parts;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_auth::{Internal, LOCAL_ADMIN, Team};
use isthmus_broker::{Authenticate, Client, Peer, Refusal, RefusalKind, User};
use isthmus_contract::{Credentials, Secret};
use isthmus_model::CommandError;
use tokio::sync::Semaphore;

use super::{Api, ApiError, request};
use crate::resources::login::{self, Kind, OF_REQUESTS};

/// Logins that may wait for verification. Each occupies a connection, and about a hundred passwords
/// are verified a second: a flood of logins must leave connections for health checks.
const WAITING_MAX: usize = 256;

/// The tag that a request needs, as in RabbitMQ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tag {
    /// Sees the virtual hosts that the user has access to, and the user's own connections.
    Management,
    /// Manages policies and application users there.
    Policymaker,
    /// Sees everything.
    Monitoring,
    /// May do everything.
    Administrator,
}

impl Tag {
    /// As operators write it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Tag::Management => "management",
            Tag::Policymaker => "policymaker",
            Tag::Monitoring => "monitoring",
            Tag::Administrator => "administrator",
        }
    }
}

/// The extension of a request whose local credential a node has verified.
#[derive(Clone, Copy, Debug)]
pub struct LocalRequest;

/// The user of a request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) user: Arc<dyn User>,
    pub(crate) tags: Vec<String>,
}

impl Caller {
    /// Logs in at the API; a failure counts as much as `cost` ([`Failures`](login::Failures)).
    pub(crate) async fn log_in(
        api: &Api,
        credentials: Credentials,
        peer: &Peer,
        cost: Duration,
    ) -> Result<Caller, ApiError> {
        Caller::new(Caller::authenticate(api, credentials, peer, cost).await?, peer)
    }

    /// As [`Caller::log_in`], whatever the user's tags.
    pub(crate) async fn authenticate(
        api: &Api,
        credentials: Credentials,
        peer: &Peer,
        cost: Duration,
    ) -> Result<Arc<dyn User>, ApiError> {
        // Access tokens come without a name. Each counts for itself: nobody can guess one, and one that
        // has expired must not keep out the others of its address.
        let (name, tried) = match &credentials {
            Credentials::Password { user, password } if user.is_empty() => {
                (String::new(), password.0.clone())
            }
            Credentials::Password { user, .. } => (user.clone(), user.clone()),
            Credentials::Certificate | Credentials::Anonymous => (String::new(), String::new()),
        };
        // Until it has started, nobody is known, and the right password would be refused, too.
        let broker = api.broker()?;
        let address = peer.address.ip();
        if let Some(wait) = api.failures.wait(address, &tried, Instant::now()) {
            return Err(ApiError::TooManyFailures(wait));
        }
        let result = log_in_or_report(api, credentials, peer).await;
        match &result {
            // With an access token for a password, anybody can log in beside somebody else's name.
            // A token without a name counts for itself.
            Ok(user) if name.is_empty() || **user.name() == *name => {
                api.failures.forgive(address, &tried, Instant::now());
            }
            // While one backend is down, guessing the passwords of another must stay rate-limited.
            Err(ApiError::Unauthorized | ApiError::Broker(_)) => {
                api.failures.add(address, &tried, cost, Instant::now());
            }
            _ => {}
        }
        if matches!(result, Ok(_) | Err(ApiError::Unauthorized)) {
            broker.logins().count("HTTP", address, &name, result.is_ok());
        } else if matches!(result, Err(ApiError::Broker(_))) {
            broker.logins().count_unverified("HTTP");
        }
        result
    }

    /// A user who has logged in from `peer`, if the tags allow using the API.
    pub(crate) fn new(user: Arc<dyn User>, peer: &Peer) -> Result<Caller, ApiError> {
        request::set_user(user.name(), peer);
        let tags = user.tags();
        let caller = Caller { user, tags };
        caller.must_be(Tag::Management)?;
        Ok(caller)
    }

    fn has(&self, tag: &str) -> bool {
        self.tags.iter().any(|t| t == tag)
    }

    /// Whether the user may do what needs `tag`.
    pub(crate) fn is(&self, tag: Tag) -> bool {
        let administrator = self.has("administrator");
        administrator
            || match tag {
                Tag::Management => {
                    self.has("management") || self.has("policymaker") || self.has("monitoring")
                }
                Tag::Policymaker => self.has("policymaker"),
                Tag::Monitoring => self.has("monitoring"),
                Tag::Administrator => false,
            }
    }

    /// Refuses users who may not do what needs `tag`.
    pub(crate) fn must_be(&self, tag: Tag) -> Result<(), ApiError> {
        if self.is(tag) {
            return Ok(());
        }
        let word = match tag {
            Tag::Management => "a management user",
            Tag::Policymaker => "a policymaker",
            Tag::Monitoring => "a monitor user",
            Tag::Administrator => "an administrator",
        };
        Err(ApiError::Forbidden(format!("Not {word}")))
    }

    /// What a policymaker may do to users at this moment; `None` for an administrator, who may do
    /// everything. Other users are refused.
    pub(crate) fn team(&self, api: &Api) -> Result<Option<Team>, ApiError> {
        self.must_be(Tag::Policymaker)?;
        let team = || Team::new(api.directory.load_full(), &*self.user);
        Ok((!self.is(Tag::Administrator)).then(team))
    }

    /// Decides whether the user may see a client, by the client's user and virtual host: all with
    /// the tag `monitoring`, otherwise its own and those of its team's application users.
    pub(crate) fn sees_clients(
        &self,
        api: &Api,
    ) -> impl Fn(Option<&Arc<str>>, Option<&Arc<str>>) -> bool + Send + use<> {
        let (all, own) = (self.is(Tag::Monitoring), Arc::clone(self.user.name()));
        let team = self.team(api).ok().flatten();
        move |user, vhost| {
            let home = || team.as_ref()?.vhost_of(user?);
            all || user == Some(&own) || vhost.is_some() && home() == vhost
        }
    }

    /// A broker session of this user in `vhost`.
    pub(crate) async fn client(&self, api: &Api, vhost: &str) -> Result<Client, ApiError> {
        let vhost = api.existing_vhost(vhost).await?;
        let access = self.user.enter(&vhost).await?;
        api.client_with(vhost, access).await
    }

    /// Whether the user may see what is in `vhost`.
    pub(crate) async fn sees(&self, vhost: &str) -> bool {
        self.is(Tag::Monitoring) || self.user.enter(&vhost.into()).await.is_ok()
    }

    /// Refuses if `vhost` does not exist or the user may not see what is in it.
    pub(crate) async fn must_see(&self, api: &Api, vhost: &str) -> Result<(), ApiError> {
        api.existing_vhost(vhost).await?;
        if self.sees(vhost).await {
            return Ok(());
        }
        Err(CommandError::Refused(format!("User not authorised to access virtual host {vhost}"))
            .into())
    }

    /// The virtual host that a path names, or else all that the user may see.
    pub(crate) async fn vhosts(
        &self,
        api: &Api,
        named: Option<Path<String>>,
    ) -> Result<Vec<Arc<str>>, ApiError> {
        let Some(Path(vhost)) = named else {
            return crate::resources::vhosts::seen_by(self, api).await;
        };
        self.must_see(api, &vhost).await?;
        Ok(vec![vhost.into()])
    }

    /// Refuses if `vhost` does not exist or the user may not change its policies and parameters:
    /// whoever may see everything must still be allowed to enter it.
    pub(crate) async fn must_manage(&self, api: &Api, vhost: &str) -> Result<(), ApiError> {
        self.must_see(api, vhost).await?;
        if !self.is(Tag::Administrator) {
            self.user.enter(&vhost.into()).await?;
        }
        Ok(())
    }
}

/// Logs in, and adds a failure to the refused clients and the rate-limited log.
async fn log_in_or_report(
    api: &Api,
    credentials: Credentials,
    peer: &Peer,
) -> Result<Arc<dyn User>, ApiError> {
    let (Some(refusals), Credentials::Password { user, .. }) =
        (api.http_refusals.get(), &credentials)
    else {
        return api.logins.log_in(credentials, peer).await;
    };
    let (name, failure) = (user.clone(), Arc::new(OnceLock::<String>::new()));
    let peer = Peer { login_failure: Some(Arc::clone(&failure)), ..peer.clone() };
    let result = api.logins.log_in(credentials, &peer).await;
    let Some(error) = failure.get() else { return result };
    let refusal = Refusal {
        protocol: Some("HTTP"),
        user: Some(name.as_str()),
        ..Refusal::new(RefusalKind::Login, peer.address, error)
    };
    if refusals.record(&refusal) {
        // Operators' log filters depend on these fields.
        let (user, peer) = (name.escape_debug(), peer.address.ip());
        if matches!(result, Err(ApiError::Unauthorized)) {
            tracing::info!(%user, %peer, %error, "login refused");
        } else {
            tracing::warn!(%user, %peer, %error, "login could not be verified");
        }
    }
    result
}

/// Logins over HTTP, of which at most [`WAITING_MAX`] wait.
pub(crate) struct Logins {
    backends: Arc<dyn Authenticate>,
    waiting: Semaphore,
}

impl Logins {
    pub(crate) fn new(backends: Arc<dyn Authenticate>) -> Logins {
        Logins { backends, waiting: Semaphore::new(WAITING_MAX) }
    }

    async fn log_in(
        &self,
        credentials: Credentials,
        peer: &Peer,
    ) -> Result<Arc<dyn User>, ApiError> {
        let mut login = self.backends.login(credentials, peer);
        // Recent logins are answered from a cache at once and do not count as waiting.
        let known = match poll_fn(|cx| Poll::Ready(login.as_mut().poll(cx))).await {
            Poll::Ready(known) => known,
            Poll::Pending => {
                let _permit = self.waiting.try_acquire().map_err(|_| ApiError::Crowded)?;
                login.await
            }
        };
        known.map_err(
            |error| if error.is_temporary() { error.into() } else { ApiError::Unauthorized },
        )
    }
}

impl FromRequestParts<Arc<Api>> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Caller, ApiError> {
        // Boxed, so that the login is not compiled into every handler.
        let finding: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(Caller::of(parts, api));
        finding.await
    }
}

impl Caller {
    async fn of(parts: &Parts, api: &Arc<Api>) -> Result<Caller, ApiError> {
        // The table of routes has checked the login already.
        if let Some(caller) = parts.extensions.get::<Caller>() {
            return Ok(caller.clone());
        }
        // The listeners add the peer to each request.
        let peer = parts.extensions.get::<Peer>().cloned().ok_or(ApiError::Unauthorized)?;
        if parts.extensions.get::<LocalRequest>().is_some() {
            // Until the broker has started, there is nothing to manage.
            api.broker()?;
            return Caller::new(Internal::without_login(&api.directory, LOCAL_ADMIN), &peer);
        }
        if let Some(given) = parts.headers.get(header::AUTHORIZATION) {
            let credentials = given.to_str().ok().and_then(credentials);
            let credentials = credentials.ok_or(ApiError::Unauthorized)?;
            return Caller::log_in(api, credentials, &peer, OF_REQUESTS).await;
        }
        // Nobody can guess passwords with cookies that only the nodes can make.
        let login = login::from_cookies(api, &parts.headers, parts.uri.path())?;
        match login.kind {
            Kind::SingleSignOn => login::oidc::caller(api, &login.secret, &peer),
            Kind::Password => {
                let user = log_in_or_report(api, login.credentials(), &peer).await?;
                // The password is right again if its user was deleted and has come back.
                if login::stamp_of(api, &*user) != login.stamp {
                    return Err(ApiError::Unauthorized);
                }
                Caller::new(user, &peer)
            }
        }
    }
}

/// The credentials in an `Authorization` header: a name and a password (RFC 7617), or an access token
/// (RFC 6750), which backends take as a password.
pub(crate) fn credentials(header: &str) -> Option<Credentials> {
    let (scheme, encoded) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        let (user, password) = (String::new(), Secret(encoded.trim().to_owned()));
        return Some(Credentials::Password { user, password });
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Credentials::Password { user: user.to_owned(), password: Secret(password.to_owned()) })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use isthmus_broker::Login;

    use super::*;

    /// Refuses the user `wrong` at once and never answers for others.
    struct Busy;

    impl Authenticate for Busy {
        fn login(&self, credentials: Credentials, _: &Peer) -> Login {
            match credentials {
                Credentials::Password { user, .. } if user == "wrong" => {
                    Box::pin(ready(Err(CommandError::Refused(String::new()))))
                }
                _ => Box::pin(pending()),
            }
        }
    }

    #[tokio::test]
    async fn waiting_logins_are_limited() {
        let logins = Arc::new(Logins::new(Arc::new(Busy)));
        let log_in = |user: &str| {
            let (logins, user) = (Arc::clone(&logins), user.to_owned());
            let credentials = Credentials::Password { user, password: Secret(String::new()) };
            let peer = Peer::plain(([127, 0, 0, 1], 1).into());
            async move { logins.log_in(credentials, &peer).await.err() }
        };
        let waiting: Vec<_> = (0..WAITING_MAX).map(|_| tokio::spawn(log_in("anna"))).collect();
        while logins.waiting.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        assert!(matches!(log_in("anna").await, Some(ApiError::Crowded)));
        assert!(matches!(log_in("wrong").await, Some(ApiError::Unauthorized)));
        waiting.into_iter().for_each(|login| login.abort());
        while logins.waiting.available_permits() < WAITING_MAX {
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn passwords_and_access_tokens_are_accepted() {
        let read = |header: &str| match credentials(header) {
            Some(Credentials::Password { user, password }) => Some((user, password.0)),
            _ => None,
        };
        let expected = Some(("anna".to_owned(), "a:b".to_owned()));
        assert_eq!(read(&format!("Basic {}", STANDARD.encode("anna:a:b"))), expected);
        assert_eq!(read(&format!("basic  {} ", STANDARD.encode("anna:a:b"))), expected);
        let token = |token: &str| Some((String::new(), token.to_owned()));
        assert_eq!(read("Bearer eyJh.eyJz.c2ln"), token("eyJh.eyJz.c2ln"));
        assert_eq!(read("bearer  a "), token("a"));
        for bad in ["", "Basic", "Basic !", "Token a", &format!("Basic {}", STANDARD.encode("a"))] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
