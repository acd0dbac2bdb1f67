//! Permissions that a remote server decides: an LDAP directory or an HTTP service. Only the
//! connection that asks waits for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::{Access, Denied, Entering};
use isthmus_model::{Action, CommandError, Resource};
use isthmus_pattern::NameSet;
use parking_lot::Mutex;

use crate::access::refused_action;
use crate::wildcards::wildcard_read;
use crate::{SharedDirectory, backend};

/// Cached answers per session, not counting those that the current command still needs.
const ANSWERS_MAX: usize = 1024;

/// The shortest interval at which open consumers are checked again, however short the cache is.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// How long after its expiry a cached permission counts as in use. An older one may have been
/// revoked long ago, and an outage must not restore it.
const IN_USE_FOR: Duration = Duration::from_secs(300);

/// A permission check in a virtual host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Question {
    /// For the virtual host itself.
    Vhost,
    /// For a queue or an exchange: its [kind](Resource::kind) and name.
    Resource(Action, &'static str, Box<str>),
    /// For an exchange and a routing key.
    Topic(Action, Box<str>, Box<str>),
}

/// Why a question has no answer.
pub(crate) struct Failure {
    pub(crate) why: String,
    pub(crate) kind: FailureKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The server is unavailable. Permissions that are in use stay valid.
    Outage,
    /// The server no longer accepts the user, or the password that it logged in with.
    StaleLogin,
    /// The configured query cannot be evaluated, which denies access.
    InvalidQuery,
}

impl FailureKind {
    /// What it means for a command. Temporary errors make the client reconnect.
    fn decision(self) -> Result<bool, CommandError> {
        match self {
            FailureKind::Outage => Err(backend::unavailable()),
            FailureKind::StaleLogin => Err(CommandError::Unavailable(
                "the user was removed or its password has changed: log in again".to_owned(),
            )),
            FailureKind::InvalidQuery => Ok(false),
        }
    }
}

/// Decides what one user may do.
pub(crate) trait Authority: Send + Sync + 'static {
    /// What the log calls a request to it.
    const NAME: &str;

    /// `client` is the client's identifier, or empty.
    fn ask(
        &self,
        vhost: &str,
        client: &str,
        question: &Question,
    ) -> impl Future<Output = Result<bool, Failure>> + Send;

    fn cache_lifetime(&self) -> Duration;

    /// The answer for every queue and exchange, if it needs no request.
    fn knows_resources(&self) -> Option<bool> {
        None
    }

    /// The answer for every routing key of `exchange`, if it needs no request.
    fn knows_topic(&self, vhost: &str, exchange: &str) -> Option<bool>;

    /// Whether every publish is allowed without a request.
    fn writes_everything(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy)]
struct Answer {
    allowed: Result<bool, FailureKind>,
    at: Instant,
    /// It is only kept for an outage.
    is_expired: bool,
}

impl Answer {
    /// After a failure, the next command asks again.
    fn is_fresh(&self, lifetime: Duration) -> bool {
        self.allowed.is_ok() && self.at.elapsed() < lifetime
    }

    /// Whether it stays valid if the server is unavailable.
    fn outlasts_outage(&self, lifetime: Duration) -> bool {
        self.allowed == Ok(true) && self.at.elapsed() < lifetime.saturating_add(IN_USE_FOR)
    }
}

/// A user in a virtual host; shared with the requests in progress, which add their answers.
struct Subject<A> {
    directory: SharedDirectory,
    authority: Arc<A>,
    user: Arc<str>,
    vhost: Arc<str>,
    answers: Mutex<HashMap<Question, Answer>>,
}

impl<A: Authority> Subject<A> {
    /// Asks the server and caches its answer.
    async fn ask(&self, client: &str, question: Question) -> Result<bool, FailureKind> {
        let result = self.authority.ask(&self.vhost, client, &question).await;
        let mut answers = self.answers.lock();
        let allowed = result.or_else(|Failure { why: error, kind }| {
            let (user, vhost) = (self.user.escape_debug(), self.vhost.escape_debug());
            let lifetime = self.authority.cache_lifetime();
            let is_in_use = answers.get(&question).is_some_and(|it| it.outlasts_outage(lifetime));
            if kind == FailureKind::Outage && is_in_use {
                tracing::debug!(%user, %vhost, %error, "{} failed; permission kept", A::NAME);
                return Ok(true);
            }
            tracing::warn!(%user, %vhost, %error, "{} failed; access refused", A::NAME);
            if kind == FailureKind::StaleLogin {
                answers.clear();
            }
            Err(kind)
        });
        answers.insert(question, Answer { allowed, at: Instant::now(), is_expired: false });
        allowed
    }
}

/// Asks whether `user` may enter `vhost`.
pub(crate) fn enter<A: Authority>(
    directory: SharedDirectory,
    authority: Arc<A>,
    user: Arc<str>,
    vhost: Arc<str>,
) -> Entering {
    let lifetime = authority.cache_lifetime();
    let subject =
        Arc::new(Subject { directory, authority, user, vhost, answers: Mutex::default() });
    Box::pin(async move {
        if !subject.ask("", Question::Vhost).await.or_else(FailureKind::decision)? {
            return Err(backend::vhost_refused(&subject.user, &subject.vhost));
        }
        let (client, checked_at) = (Arc::default(), Instant::now());
        let access = RemoteAccess {
            subject,
            client,
            lifetime,
            is_asking: false,
            is_login_stale: false,
            checked_at,
        };
        Ok(Box::new(access) as Box<dyn Access>)
    })
}

/// What a user may do in a virtual host. Answers of the server are cached.
struct RemoteAccess<A> {
    subject: Arc<Subject<A>>,
    /// The client's identifier; empty until the protocol session has told it.
    client: Arc<str>,
    lifetime: Duration,
    /// A command waits for answers. Until it is decided, none expires: a command that needs several
    /// would otherwise ask for ever.
    is_asking: bool,
    /// Whether the last answer was [`FailureKind::StaleLogin`].
    is_login_stale: bool,
    /// When open consumers were last checked.
    checked_at: Instant,
}

impl<A: Authority> RemoteAccess<A> {
    /// The cached answer, or the request that will add it to the cache.
    fn ask(&mut self, question: Question) -> Result<bool, Denied> {
        let known = self.subject.answers.lock().get(&question).copied();
        if let Some(answer) = known
            && (self.is_asking && !answer.is_expired || answer.is_fresh(self.lifetime))
        {
            self.is_login_stale = answer.allowed == Err(FailureKind::StaleLogin);
            return Ok(answer.allowed.or_else(FailureKind::decision)?);
        }
        if !std::mem::replace(&mut self.is_asking, true) {
            // Nothing expires from here on, so what has expired must not be found.
            self.subject.answers.lock().retain(|_, answer| {
                answer.is_expired = !answer.is_fresh(self.lifetime);
                !answer.is_expired || answer.outlasts_outage(self.lifetime)
            });
        }
        let (subject, client) = (Arc::clone(&self.subject), Arc::clone(&self.client));
        Err(Denied::Pending(Box::pin(async move {
            subject.ask(&client, question).await.ok();
        })))
    }

    fn refused(&self, action: Action, what: &str) -> Denied {
        refused_action(action, what, &self.subject.vhost, &self.subject.user).into()
    }
}

impl<A: Authority> Access for RemoteAccess<A> {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        // So that consumers end when their user loses the whole virtual host.
        if action == Action::Read && !self.ask(Question::Vhost)? {
            return Err(backend::vhost_refused(&self.subject.user, &self.subject.vhost).into());
        }
        if let Some(queue) = wildcard_read(action, resource) {
            let subject = Arc::clone(&self.subject);
            subject.directory.load().wildcards.check(&subject.vhost, queue, self)?;
        }
        let (kind, name) = (resource.kind(), resource.name());
        let known = self.subject.authority.knows_resources();
        if known.map_or_else(|| self.ask(Question::Resource(action, kind, name.into())), Ok)? {
            return Ok(());
        }
        Err(self.refused(action, &format!("{kind} '{name}'")))
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        let known = self.subject.authority.knows_topic(&self.subject.vhost, exchange);
        let exchange = Resource::Exchange(exchange).name();
        if known
            .map_or_else(|| self.ask(Question::Topic(action, exchange.into(), key.into())), Ok)?
        {
            return Ok(());
        }
        Err(self.refused(action, &format!("topic '{key}' in exchange '{exchange}'")))
    }

    fn check_forwarding(&mut self, exchange: &str, key: Option<&str>) -> Result<(), Denied> {
        // As for a binding, `#` asks the server about all keys.
        self.check_topic(Action::Write, exchange, key.unwrap_or("#"))
    }

    fn reads_all(&mut self, _: &NameSet) -> bool {
        self.subject.authority.knows_resources() == Some(true)
    }

    fn take_recheck_due(&mut self) -> bool {
        let is_due = self.checked_at.elapsed() >= self.lifetime.max(RECHECK_INTERVAL_MIN);
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due
    }

    fn is_login_stale(&self) -> bool {
        self.is_login_stale
    }

    fn writes_everything(&mut self) -> bool {
        self.subject.authority.writes_everything()
    }

    fn identify(&mut self, client: &str) {
        if *self.client != *client {
            self.client = client.into();
            self.subject.answers.lock().clear();
        }
    }

    fn decided(&mut self) {
        if !std::mem::take(&mut self.is_asking) {
            return;
        }
        let mut answers = self.subject.answers.lock();
        if answers.len() > ANSWERS_MAX {
            answers.retain(|_, answer| !answer.is_expired);
        }
        if answers.len() > ANSWERS_MAX {
            answers.clear();
        }
    }
}
