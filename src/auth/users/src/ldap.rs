//! Users of an LDAP directory, which verifies their passwords and decides what they may do.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};

use isthmus_broker::{Access, Denied, Entering, Limits, Login, Peer, User};
use isthmus_contract::Credentials;
use isthmus_ldap::{Directory, Error, Identity, Permission, Resource as Kind};
use isthmus_model::{Action, Resource};
use parking_lot::Mutex;

use crate::SharedDirectory;
use crate::access::refused_action;
use crate::admission::{Admission, LoginClass};
use crate::backend::{self, Attempt, Backend, Refusal, RefusalKind};

/// Concurrent logins. Each opens a connection to the LDAP server, which a flood of logins must not
/// overload.
const LOGINS_MAX: usize = 16;

/// Cached answers per session, not counting those that the current command still needs.
const ANSWERS_MAX: usize = 1024;

/// The shortest interval at which open consumers are checked again, however short the cache is.
const RECHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Authenticates clients by asking an LDAP directory.
pub struct Ldap {
    shared: Arc<Shared>,
}

struct Shared {
    ldap: Directory,
    directory: SharedDirectory,
    admission: Admission,
}

impl Ldap {
    /// Users of `ldap`; limits are those of `directory`.
    pub fn new(ldap: Directory, directory: SharedDirectory) -> Ldap {
        let admission = Admission::new(LOGINS_MAX);
        Ldap { shared: Arc::new(Shared { ldap, directory, admission }) }
    }
}

impl Backend for Ldap {
    fn name(&self) -> &'static str {
        "ldap"
    }

    fn log_in(&self, credentials: &Credentials, _: &Peer, class: LoginClass) -> Attempt {
        let Credentials::Password { user, password } = credentials else {
            let why = "client certificates are not supported by this backend";
            return Box::pin(ready(Err(Refusal::unknown(why))));
        };
        let (shared, user, password) = (Arc::clone(&self.shared), user.clone(), password.clone());
        Box::pin(async move {
            let user = log_in(shared, &user, &password.0, class).await;
            user.map(|user| Arc::new(user) as Arc<dyn User>).map_err(|error| refusal(&error))
        })
    }
}

fn refusal(error: &Error) -> Refusal {
    let kind = if error.is_refusal() { RefusalKind::Unknown } else { RefusalKind::Unavailable };
    Refusal { why: error.to_string(), kind }
}

async fn log_in(
    shared: Arc<Shared>,
    user: &str,
    password: &str,
    class: LoginClass,
) -> Result<LdapUser, Error> {
    let _permit = shared.admission.acquire(class).await;
    let identity = Arc::new(shared.ldap.login(user, password).await?);
    Ok(LdapUser { name: identity.user.as_str().into(), identity, shared: Arc::clone(&shared) })
}

/// A user of the directory who has logged in.
struct LdapUser {
    name: Arc<str>,
    identity: Arc<Identity>,
    shared: Arc<Shared>,
}

impl User for LdapUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        self.identity.tags.clone()
    }

    fn refresh(&self, secret: &str) -> Option<Login> {
        let (shared, name) = (Arc::clone(&self.shared), Arc::clone(&self.name));
        let password = secret.to_owned();
        Some(Box::pin(async move {
            match log_in(shared, &name, &password, LoginClass::Messaging).await {
                Ok(user) => Ok(Arc::new(user) as Arc<dyn User>),
                Err(error) => {
                    tracing::info!(user = %name.escape_debug(), %error, "new password refused");
                    Err(refusal(&error).error())
                }
            }
        }))
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        let (identity, name) = (Arc::clone(&self.identity), Arc::clone(&self.name));
        let vhost = Arc::clone(vhost);
        Box::pin(async move {
            let may_enter = match identity.may_enter(&vhost).await {
                Ok(answer) => answer,
                Err(error) => {
                    tracing::warn!(user = %name.escape_debug(), %vhost, %error, "LDAP query failed; access refused");
                    if error.is_outage() {
                        return Err(backend::unavailable());
                    }
                    false
                }
            };
            if !may_enter {
                return Err(backend::vhost_refused(&name, &vhost));
            }
            Ok(Box::new(LdapAccess::new(identity, name, vhost)) as Box<dyn Access>)
        })
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.shared.directory, &self.name, vhost)
    }
}

/// A permission check in a virtual host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Question {
    /// For the virtual host itself.
    Vhost,
    /// For a queue (`true`) or an exchange (`false`).
    Resource(Action, bool, Box<str>),
    /// For an exchange, a routing key and the client's identifier.
    Topic(Action, Box<str>, Box<str>, Box<str>),
}

#[derive(Clone, Copy)]
struct Answer {
    /// `None` if the directory is unavailable.
    allowed: Option<bool>,
    /// `None` if the query failed: the next command asks again.
    at: Option<Instant>,
}

/// What a user may do in a virtual host. Answers of the directory are cached.
struct LdapAccess {
    identity: Arc<Identity>,
    user: Arc<str>,
    vhost: Arc<str>,
    /// The client's identifier; empty until the protocol session has told it.
    client: Box<str>,
    /// Shared with the queries in progress, which add their answers.
    answers: Arc<Mutex<HashMap<Question, Answer>>>,
    lifetime: Duration,
    /// A command waits for answers. Until it is decided, none expires: a command that needs several
    /// would otherwise ask for ever.
    is_asking: bool,
    /// When open consumers were last checked.
    checked_at: Instant,
}

impl LdapAccess {
    fn new(identity: Arc<Identity>, user: Arc<str>, vhost: Arc<str>) -> LdapAccess {
        let lifetime = identity.cache_lifetime();
        LdapAccess {
            identity,
            user,
            vhost,
            client: "".into(),
            answers: Arc::default(),
            lifetime,
            is_asking: false,
            checked_at: Instant::now(),
        }
    }

    /// The cached answer, or the query that will add it to the cache.
    fn ask(&mut self, question: Question) -> Result<bool, Denied> {
        let known = self.answers.lock().get(&question).copied();
        if let Some(answer) = known
            && (self.is_asking || answer.at.is_some_and(|at| at.elapsed() < self.lifetime))
        {
            return answer.allowed.ok_or_else(|| backend::unavailable().into());
        }
        self.is_asking = true;
        let (identity, answers) = (Arc::clone(&self.identity), Arc::clone(&self.answers));
        let (user, vhost) = (Arc::clone(&self.user), Arc::clone(&self.vhost));
        Err(Denied::Asking(Box::pin(async move {
            let answer = match put(&identity, &vhost, &question).await {
                Ok(allowed) => Answer { allowed: Some(allowed), at: Some(Instant::now()) },
                Err(error) => {
                    tracing::warn!(user = %user.escape_debug(), %vhost, %error, "LDAP query failed; access refused");
                    Answer { allowed: (!error.is_outage()).then_some(false), at: None }
                }
            };
            answers.lock().insert(question, answer);
        })))
    }

    fn refused(&self, action: Action, what: &str) -> Denied {
        refused_action(action, what, &self.vhost, &self.user).into()
    }
}

fn permission(action: Action) -> Permission {
    match action {
        Action::Configure => Permission::Configure,
        Action::Write => Permission::Write,
        Action::Read => Permission::Read,
    }
}

/// Asks the directory.
async fn put(identity: &Identity, vhost: &str, question: &Question) -> Result<bool, Error> {
    match question {
        Question::Vhost => identity.may_enter(vhost).await,
        Question::Resource(action, is_queue, name) => {
            let kind = if *is_queue { Kind::Queue } else { Kind::Exchange };
            identity.allows(permission(*action), kind, vhost, name).await
        }
        Question::Topic(action, exchange, key, client) => {
            identity.allows_topic(permission(*action), vhost, exchange, key, client).await
        }
    }
}

impl Access for LdapAccess {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        // So that consumers end when their user loses the whole virtual host.
        if action == Action::Read && !self.ask(Question::Vhost)? {
            return Err(backend::vhost_refused(&self.user, &self.vhost).into());
        }
        let name = resource.name();
        let answer = self.identity.allows_always().map_or_else(
            || {
                let is_queue = matches!(resource, Resource::Queue(_));
                self.ask(Question::Resource(action, is_queue, name.into()))
            },
            Ok,
        );
        match answer {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.refused(action, &format!("{} '{name}'", resource.kind()))),
            Err(denied) => Err(denied),
        }
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        let exchange = Resource::Exchange(exchange).name();
        let answer = self.identity.allows_topic_always().map_or_else(
            || {
                let client = self.client.clone();
                self.ask(Question::Topic(action, exchange.into(), key.into(), client))
            },
            Ok,
        );
        match answer {
            Ok(true) => Ok(()),
            Ok(false) => {
                Err(self.refused(action, &format!("topic '{key}' in exchange '{exchange}'")))
            }
            Err(denied) => Err(denied),
        }
    }

    fn take_recheck_due(&mut self) -> bool {
        let is_due = self.checked_at.elapsed() >= self.lifetime.max(RECHECK_INTERVAL_MIN);
        if is_due {
            self.checked_at = Instant::now();
        }
        is_due
    }

    fn writes_everything(&mut self) -> bool {
        self.identity.allows_always() == Some(true)
            && self.identity.allows_topic_always() == Some(true)
    }

    fn identify(&mut self, client: &str) {
        if *self.client != *client {
            self.client = client.into();
        }
    }

    fn decided(&mut self) {
        if !std::mem::take(&mut self.is_asking) {
            return;
        }
        let mut answers = self.answers.lock();
        if answers.len() > ANSWERS_MAX {
            answers.clear();
        }
        answers.retain(|_, answer| answer.at.is_some_and(|at| at.elapsed() < self.lifetime));
    }
}
