//! Logging in, as the broker asks for it: one backend after the other.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Authenticate, Login, Peer, User};
use isthmus_contract::Credentials;
use isthmus_model::CommandError;
use isthmus_oauth2::Verifier;
use tokio::time::Instant;

use crate::backend::{Backend, Refusal, RefusalKind, refused, unavailable};
use crate::failures::Failures;
use crate::{Devices, LOCAL_ADMIN, LoginClass, Outage, SharedDirectory};

/// Authenticates clients: asks each backend in order until one accepts. That backend also decides
/// what the user may do.
pub struct Logins {
    backends: Arc<[Box<dyn Backend>]>,
    devices: Option<Arc<Devices>>,
    /// The time limit of a login, over all backends.
    timeout: Duration,
    /// `None` for the management API, which limits failed logins itself.
    failures: Option<Arc<Failures>>,
    has_anonymous_fallback: bool,
}

impl Logins {
    /// Asks `backends` in this order; after `timeout` the client is told to retry.
    pub fn new(backends: Vec<Box<dyn Backend>>, timeout: Duration) -> Logins {
        Logins {
            backends: backends.into(),
            devices: None,
            timeout,
            failures: Some(Arc::new(Failures::new())),
            has_anonymous_fallback: false,
        }
    }

    /// Whether a client whose password is refused becomes the anonymous user of its listener.
    #[must_use]
    pub fn with_anonymous_fallback(self, has_anonymous_fallback: bool) -> Logins {
        Logins { has_anonymous_fallback, ..self }
    }

    /// Applies permission templates and blocks to clients with certificates.
    #[must_use]
    pub fn with_devices(self, devices: Devices) -> Logins {
        Logins { devices: Some(Arc::new(devices)), ..self }
    }

    /// The backends that keep failing on this node, by name.
    pub fn outages(&self) -> Vec<(&'static str, Outage)> {
        self.backends.iter().filter_map(|it| Some((it.name(), it.outage()?))).collect()
    }

    /// What holds this node's signing keys, if a backend accepts access tokens.
    pub fn token_verifier(&self) -> Option<&Verifier> {
        self.backends.iter().find_map(|it| it.token_verifier())
    }

    /// Runs the backends' background work for as long as it is polled.
    pub async fn maintain(self: Arc<Self>) {
        let mut tasks = tokio::task::JoinSet::new();
        for backend in self.backends.iter() {
            if let Some(work) = backend.maintenance() {
                tasks.spawn(work);
            }
        }
        tasks.join_all().await;
    }

    /// The same backends, with the login queue of the management API.
    #[must_use]
    pub fn for_management(&self) -> Logins {
        let (backends, devices) = (Arc::clone(&self.backends), self.devices.clone());
        Logins { backends, devices, failures: None, has_anonymous_fallback: false, ..*self }
    }
}

impl Authenticate for Logins {
    fn is_blocked(&self, peer: &Peer) -> bool {
        self.devices.as_ref().is_some_and(|devices| devices.is_blocked(peer))
    }

    fn login(&self, credentials: Credentials, peer: &Peer) -> Login {
        let (backends, timeout, peer) = (Arc::clone(&self.backends), self.timeout, peer.clone());
        let (failures, devices) = (self.failures.clone(), self.devices.clone());
        let has_fallback = self.has_anonymous_fallback;
        Box::pin(async move {
            match devices.as_ref().and_then(|it| it.log_in(&credentials, &peer).transpose()) {
                Some(Ok(device)) => return Ok(device),
                Some(Err(why)) => return refuse(&credentials, &peer, why, false),
                None => {}
            }
            let backends = (&*backends, devices.as_ref().map(|devices| &devices.directory));
            let ask = |class| {
                within(
                    timeout,
                    ask_all(backends, &credentials, &peer, class, has_fallback, timeout),
                )
            };
            let Some(failures) = failures else { return ask(LoginClass::Management).await };
            // Only MQTT sends a client ID with the login.
            let is_device = peer.login_target.is_some();
            let class = if is_device { LoginClass::Device } else { LoginClass::Messaging };
            let Credentials::Password { user, password } = &credentials else {
                return ask(class).await;
            };
            let (keys, start) =
                (failures.keys(user, &password.0, peer.address.ip()), Instant::now());
            let is_failing = failures.is_failing(keys, start);
            let result = ask(if is_failing { LoginClass::Failing } else { class }).await;
            match &result {
                Ok(_) if is_failing => failures.forgive(keys, Instant::now()),
                Err(error) if !error.is_temporary() => {
                    tokio::time::sleep_until(start + failures.add(keys, Instant::now())).await;
                }
                _ => {}
            }
            result
        })
    }
}

async fn within<T>(
    timeout: Duration,
    login: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    tokio::time::timeout(timeout, login).await.unwrap_or_else(|_| {
        let text = format!("the login could not be verified within {timeout:?}: try again");
        Err(CommandError::Unavailable(text))
    })
}

/// Asks one backend. A remote one has until `deadline`.
async fn ask_one(
    backend: &dyn Backend,
    credentials: &Credentials,
    peer: &Peer,
    class: LoginClass,
    deadline: Instant,
) -> Result<Arc<dyn User>, Refusal> {
    let attempt = backend.log_in(credentials, peer, class);
    if !backend.is_remote() {
        return attempt.await;
    }
    tokio::time::timeout_at(deadline, attempt).await.unwrap_or_else(|_| {
        Err(Refusal { why: "no response in time".to_owned(), kind: RefusalKind::Unavailable })
    })
}

/// Whether a login may not get the name of `user`.
fn is_reserved(
    user: &dyn User,
    credentials: &Credentials,
    directory: Option<&SharedDirectory>,
) -> bool {
    let name = &**user.name();
    let is_teams = || directory.is_some_and(|directory| directory.load().is_team_name(name));
    match (user.is_internal(), credentials) {
        (true, Credentials::Password { .. }) => false,
        // A team must not share sessions with somebody else, or limit them.
        (true, _) => is_teams(),
        // The audit log must not attribute their changes to the local credential.
        (false, _) => name == LOCAL_ADMIN || is_teams(),
    }
}

async fn ask_all(
    (backends, directory): (&[Box<dyn Backend>], Option<&SharedDirectory>),
    credentials: &Credentials,
    peer: &Peer,
    class: LoginClass,
    has_fallback: bool,
    timeout: Duration,
) -> Result<Arc<dyn User>, CommandError> {
    let mut reasons = String::new();
    let mut is_unavailable = false;
    // As in Mosquitto, a certificate that names no user still admits an anonymous client.
    let mut may_be_anonymous = !matches!(credentials, Credentials::Password { .. });
    let end = Instant::now() + timeout;
    for backend in backends.iter().filter(|_| *credentials != Credentials::Anonymous) {
        // A backend that hangs must leave time for the next ones.
        let deadline = end - end.saturating_duration_since(Instant::now()) / 5;
        let attempt = ask_one(&**backend, credentials, peer, class, deadline);
        let Refusal { why, kind } = match attempt.await {
            Ok(user) if is_reserved(&*user, credentials, directory) => {
                Refusal::unknown("the name is reserved")
            }
            Ok(user) => return Ok(user),
            Err(refusal) => refusal,
        };
        if !reasons.is_empty() {
            reasons.push_str("; ");
        }
        reasons.extend([backend.name(), ": ", &why]);
        is_unavailable |= kind == RefusalKind::Unavailable;
        may_be_anonymous &= kind == RefusalKind::Unknown;
        if kind == RefusalKind::Forbidden {
            break;
        }
    }
    // A valid user must not silently get other permissions because its backend is down.
    may_be_anonymous |= has_fallback && !is_unavailable;
    if may_be_anonymous && peer.anonymous_user.is_some() {
        match backends.iter().find_map(|backend| backend.log_in_anonymously(peer)) {
            Some(Ok(user)) => return Ok(user),
            Some(Err(Refusal { why, .. })) => {
                reasons.extend([if reasons.is_empty() { "" } else { "; " }, &why]);
            }
            None => {}
        }
    }
    if matches!(credentials, Credentials::Password { .. })
        && peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some())
    {
        reasons
            .push_str("; a password overrides the certificate (MQTT: see mqtt.prefer_certificate)");
    }
    refuse(credentials, peer, reasons, is_unavailable)
}

/// Reports `reasons` to operators, and not to the client.
fn refuse(
    credentials: &Credentials,
    peer: &Peer,
    reasons: String,
    is_unavailable: bool,
) -> Result<Arc<dyn User>, CommandError> {
    if let Some(failure) = &peer.login_failure {
        // The caller's log is rate-limited.
        failure.set(reasons).ok();
        return Err(if is_unavailable { unavailable() } else { refused() });
    }
    let (user, peer): (_, IpAddr) = (shown(credentials), peer.address.ip());
    if is_unavailable {
        // The backend that did not answer might have accepted the credentials.
        tracing::warn!(%user, %peer, error = %reasons, "login could not be verified");
        return Err(unavailable());
    }
    tracing::info!(%user, %peer, error = %reasons, "login refused");
    Err(refused())
}

/// The user name for the log. It comes from the client, so it is escaped.
fn shown(credentials: &Credentials) -> String {
    match credentials {
        Credentials::Password { user, .. } => user.escape_debug().to_string(),
        Credentials::Certificate => "(certificate)".to_owned(),
        Credentials::Anonymous => "(anonymous)".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use isthmus_broker::{Entering, Limits};
    use isthmus_contract::Secret;
    use parking_lot::Mutex;

    use super::*;
    use crate::backend::Attempt;

    struct Fake {
        name: &'static str,
        answer: Option<RefusalKind>,
        asked: Arc<Mutex<Vec<&'static str>>>,
    }

    struct Known(Arc<str>);

    impl User for Known {
        fn name(&self) -> &Arc<str> {
            &self.0
        }

        fn tags(&self) -> Vec<String> {
            Vec::new()
        }

        fn enter(&self, _: &Arc<str>) -> Entering {
            Box::pin(std::future::ready(Err(refused())))
        }

        fn limits(&self, _: &str) -> Limits {
            Limits::default()
        }
    }

    impl Backend for Fake {
        fn name(&self) -> &'static str {
            self.name
        }

        fn log_in(&self, _: &Credentials, _: &Peer, _: LoginClass) -> Attempt {
            self.asked.lock().push(self.name);
            let result: Result<Arc<dyn User>, Refusal> = match self.answer {
                None => Ok(Arc::new(Known(self.name.into()))),
                Some(kind) => Err(Refusal { why: "no".to_owned(), kind }),
            };
            Box::pin(std::future::ready(result))
        }
    }

    /// Which backends were asked, in order, and which accepted.
    async fn ask(answers: [Option<RefusalKind>; 3]) -> (Vec<&'static str>, Option<String>) {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let names = ["first", "second", "third"].into_iter().zip(answers);
        let backends = names.map(|(name, answer)| {
            Box::new(Fake { name, answer, asked: Arc::clone(&asked) }) as Box<dyn Backend>
        });
        let logins = Logins::new(backends.collect(), Duration::from_secs(5));
        let secret = Secret("hush".to_owned());
        let credentials = Credentials::Password { user: "anna".to_owned(), password: secret };
        let peer = Peer::plain(([127, 0, 0, 1], 1).into());
        let user = logins.login(credentials, &peer).await;
        if let Err(error) = &user {
            let is_down = answers.contains(&Some(RefusalKind::Unavailable));
            assert_eq!(*error, if is_down { unavailable() } else { refused() });
        }
        let order = asked.lock().clone();
        (order, user.ok().map(|user| user.name().to_string()))
    }

    #[tokio::test]
    async fn backends_are_asked_in_order_until_one_accepts() {
        use RefusalKind::{Forbidden, Unavailable, Unknown};
        let accepted = |name: &str| Some(name.to_owned());
        assert_eq!(ask([None, None, None]).await, (vec!["first"], accepted("first")));
        let (order, user) = ask([Some(Unknown), Some(Unavailable), None]).await;
        assert_eq!((order.len(), user), (3, accepted("third")));
        let (order, user) = ask([Some(Unknown), Some(Unknown), Some(Unavailable)]).await;
        assert_eq!((order.len(), user), (3, None));
        let (order, user) = ask([Some(Unknown), Some(Forbidden), None]).await;
        assert_eq!((order, user), (vec!["first", "second"], None));
    }
}
