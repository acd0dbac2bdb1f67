//! Users of an LDAP directory, which verifies their passwords and decides what they may do.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::{Entering, Limits, Login, Peer, User};
use isthmus_contract::Credentials;
use isthmus_ldap::{Directory, Error, Identity, Permission, Resource as Kind};
use isthmus_model::Action;

use crate::SharedDirectory;
use crate::admission::{Admission, LoginClass};
use crate::backend::{self, Attempt, Backend, Refusal, RefusalKind};
use crate::outage::{Availability, Impact, Outage};
use crate::remote::{self, Authority, Failure, FailureKind, Question};

/// Concurrent logins. Each opens a connection to the LDAP server, which a flood of logins must not
/// overload.
const LOGINS_MAX: usize = 16;

/// Authenticates clients by asking an LDAP directory.
pub struct Ldap {
    shared: Arc<Shared>,
}

struct Shared {
    ldap: Directory,
    directory: SharedDirectory,
    admission: Admission,
    logins: Availability,
    permissions: Availability,
}

impl Ldap {
    /// Users of `ldap`; limits are those of `directory`.
    pub fn new(ldap: Directory, directory: SharedDirectory) -> Ldap {
        let admission = Admission::new(LOGINS_MAX);
        let (logins, permissions) = (Availability::default(), Availability::default());
        Ldap { shared: Arc::new(Shared { ldap, directory, admission, logins, permissions }) }
    }
}

impl Backend for Ldap {
    fn name(&self) -> &'static str {
        "ldap"
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn outage(&self) -> Option<Outage> {
        let Shared { logins, permissions, .. } = &*self.shared;
        logins.outage(Impact::Logins).or_else(|| permissions.outage(Impact::Permissions))
    }

    fn log_in(&self, credentials: &Credentials, peer: &Peer, class: LoginClass) -> Attempt {
        let Credentials::Password { user, password } = credentials else {
            let why = "client certificates are not supported by this backend";
            return Box::pin(ready(Err(Refusal::unknown(why))));
        };
        let (shared, user, password) = (Arc::clone(&self.shared), user.clone(), password.clone());
        let address = peer.address.ip();
        Box::pin(async move {
            let user = log_in(shared, &user, &password.0, class, address).await;
            user.map(|user| Arc::new(user) as Arc<dyn User>).map_err(|error| refusal(&error))
        })
    }
}

fn refusal(error: &Error) -> Refusal {
    let kind = if error.is_refusal() { RefusalKind::Unknown } else { RefusalKind::Unavailable };
    Refusal { why: error.to_string(), kind }
}

fn failure(error: &Error) -> Failure {
    let kind = match error {
        error if error.is_outage() => FailureKind::Outage,
        error if error.is_refusal() => FailureKind::StaleLogin,
        _ => FailureKind::InvalidQuery,
    };
    Failure { why: error.to_string(), kind }
}

async fn log_in(
    shared: Arc<Shared>,
    user: &str,
    password: &str,
    class: LoginClass,
    address: IpAddr,
) -> Result<LdapUser, Error> {
    let _permit = shared.admission.acquire(class, address).await;
    let result = shared.logins.watch(Box::pin(shared.ldap.login(user, password))).await;
    match &result {
        // These are refused without a request.
        Err(Error::EmptyUser | Error::EmptyPassword) => {}
        Err(error) if !error.is_refusal() => shared.logins.failed(&error.to_string()),
        _ => shared.logins.answered(),
    }
    let identity = Arc::new(result?);
    Ok(LdapUser {
        name: identity.user.as_str().into(),
        identity,
        address,
        shared: Arc::clone(&shared),
    })
}

/// A user of the directory who has logged in.
#[derive(Clone)]
struct LdapUser {
    address: IpAddr,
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
        let (password, address) = (secret.to_owned(), self.address);
        Some(Box::pin(async move {
            match log_in(shared, &name, &password, LoginClass::Messaging, address).await {
                Ok(user) => Ok(Arc::new(user) as Arc<dyn User>),
                Err(error) => {
                    tracing::info!(user = %name.escape_debug(), %error, "new password refused");
                    Err(refusal(&error).error())
                }
            }
        }))
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        remote::enter(
            Arc::clone(&self.shared.directory),
            Arc::new(self.clone()),
            Arc::clone(&self.name),
            Arc::clone(vhost),
        )
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.shared.directory, &self.name, vhost)
    }
}

fn permission(action: Action) -> Permission {
    match action {
        Action::Configure => Permission::Configure,
        Action::Write => Permission::Write,
        Action::Read => Permission::Read,
    }
}

async fn query(
    identity: &Identity,
    vhost: &str,
    client: &str,
    question: &Question,
) -> Result<bool, Error> {
    match question {
        Question::Vhost => identity.may_enter(vhost).await,
        Question::Resource(action, kind, name) => {
            let kind = if *kind == "queue" { Kind::Queue } else { Kind::Exchange };
            identity.allows(permission(*action), kind, vhost, name).await
        }
        Question::Topic(action, exchange, key) => {
            identity.allows_topic(permission(*action), vhost, exchange, key, client).await
        }
    }
}

impl Authority for LdapUser {
    const NAME: &str = "LDAP query";

    async fn ask(&self, vhost: &str, client: &str, question: &Question) -> Result<bool, Failure> {
        let (permissions, before) = (&self.shared.permissions, self.identity.server_answers());
        let answer = Box::pin(query(&self.identity, vhost, client, question));
        let answer = permissions.watch(answer).await;
        match &answer {
            Err(error) if error.is_outage() => permissions.failed(&error.to_string()),
            _ if self.identity.server_answers() > before => permissions.answered(),
            _ => {}
        }
        answer.map_err(|error| failure(&error))
    }

    fn cache_lifetime(&self) -> Duration {
        self.identity.cache_lifetime()
    }

    fn knows_resources(&self) -> Option<bool> {
        self.identity.allows_always()
    }

    fn knows_topic(&self, _: &str, _: &str) -> Option<bool> {
        self.identity.allows_topic_always()
    }

    fn writes_everything(&self) -> bool {
        self.identity.allows_always() == Some(true)
            && self.identity.allows_topic_always() == Some(true)
    }
}
