//! Users of an OAuth 2.0 provider: the password is an access token, and its scopes are what they
//! may do.

use std::future::ready;
use std::sync::Arc;
use std::time::SystemTime;

use isthmus_broker::{Access, Denied, Entering, Limits, Login, Peer, User};
use isthmus_contract::Credentials;
use isthmus_model::{Action, CommandError, Resource};
use isthmus_oauth2::{Error, Grant, Permission, Verifier};
use isthmus_pattern::NameSet;

use crate::access::refused_action;
use crate::backend::{self, Attempt, Backend, Maintenance, Refusal, RefusalKind};
use crate::outage::{Availability, Impact, Outage};
use crate::wildcards::wildcard_read;
use crate::{LoginClass, SharedDirectory};

/// Permission checks cached per session. When the cache is full, it is cleared.
const REMEMBERED_MAX: usize = 64;

/// Stands for any text: only a `*` in a scope matches this noncharacter.
const ANY_TEXT: char = '\u{ffff}';

/// Authenticates clients by an OAuth 2.0 access token, sent as the password.
pub struct OAuth2 {
    verifier: Arc<Verifier>,
    directory: SharedDirectory,
    /// Logins that lacked a key. Others say nothing about the provider.
    logins: Arc<Availability>,
}

impl OAuth2 {
    /// Tokens that `verifier` accepts; limits are those of `directory`.
    pub fn new(verifier: Verifier, directory: SharedDirectory) -> OAuth2 {
        OAuth2 { verifier: Arc::new(verifier), directory, logins: Arc::default() }
    }
}

impl Backend for OAuth2 {
    fn name(&self) -> &'static str {
        "oauth2"
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn outage(&self) -> Option<Outage> {
        let error = self.verifier.refresh_error()?;
        self.logins.outage(Impact::Logins).or(Some(Outage { impact: Impact::KeyRefresh, error }))
    }

    fn log_in(&self, credentials: &Credentials, _: &Peer, _: LoginClass) -> Attempt {
        let Credentials::Password { password, .. } = credentials else {
            return Box::pin(ready(Err(Refusal::unknown(
                "client certificates are not supported by this backend",
            ))));
        };
        let (verifier, directory) = (Arc::clone(&self.verifier), Arc::clone(&self.directory));
        let (token, logins) = (password.clone(), Arc::clone(&self.logins));
        Box::pin(async move {
            let user = verify(verifier, directory, &token.0).await;
            if let Err(Error::NoKeys(reason)) = &user {
                logins.failed(reason);
            }
            user.map(|user| Arc::new(user) as Arc<dyn User>).map_err(|error| refusal(&error))
        })
    }

    fn token_verifier(&self) -> Option<&Verifier> {
        Some(&self.verifier)
    }

    fn maintenance(&self) -> Option<Maintenance> {
        let verifier = Arc::clone(&self.verifier);
        Some(Box::pin(async move { verifier.keep_keys_fresh().await }))
    }
}

fn refusal(error: &Error) -> Refusal {
    let kind = match error {
        Error::NoKeys(_) => RefusalKind::Unavailable,
        _ => RefusalKind::Unknown,
    };
    Refusal { why: error.to_string(), kind }
}

async fn verify(
    verifier: Arc<Verifier>,
    directory: SharedDirectory,
    token: &str,
) -> Result<TokenUser, Error> {
    let grant = Arc::new(verifier.verify(token).await?);
    Ok(TokenUser { name: grant.user.as_str().into(), grant, verifier, directory })
}

/// A user with a token.
struct TokenUser {
    name: Arc<str>,
    grant: Arc<Grant>,
    verifier: Arc<Verifier>,
    directory: SharedDirectory,
}

impl User for TokenUser {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn tags(&self) -> Vec<String> {
        self.grant.tags.clone()
    }

    fn refresh(&self, secret: &str) -> Option<Login> {
        let (verifier, directory) = (Arc::clone(&self.verifier), Arc::clone(&self.directory));
        let (token, name) = (secret.to_owned(), Arc::clone(&self.name));
        Some(Box::pin(async move {
            match verify(verifier, directory, &token).await {
                Ok(user) => Ok(Arc::new(user) as Arc<dyn User>),
                Err(error) => {
                    tracing::info!(user = %name.escape_debug(), %error, "new access token refused");
                    Err(refusal(&error).error())
                }
            }
        }))
    }

    fn expires_at(&self) -> Option<SystemTime> {
        Some(self.grant.expires_at)
    }

    fn enter(&self, vhost: &Arc<str>) -> Entering {
        enter(&self.directory, &self.name, &self.grant, vhost)
    }

    fn limits(&self, vhost: &str) -> Limits {
        backend::limits(&self.directory, &self.name, vhost)
    }
}

/// What `grant` allows `user` in `vhost`.
pub(crate) fn enter(
    directory: &SharedDirectory,
    user: &Arc<str>,
    grant: &Arc<Grant>,
    vhost: &Arc<str>,
) -> Entering {
    let result: Result<Box<dyn Access>, CommandError> = if grant.may_enter(vhost) {
        Ok(Box::new(TokenAccess {
            directory: Arc::clone(directory),
            user: Arc::clone(user),
            vhost: Arc::clone(vhost),
            writes_everything: grant.writes_everything(vhost),
            writable: String::new(),
            has_waited: false,
            grant: Arc::clone(grant),
            allowed: Vec::new(),
        }))
    } else {
        Err(backend::vhost_refused(user, vhost))
    };
    Box::pin(ready(result))
}

/// What a token allows in a virtual host. It stays the same for the token's lifetime.
struct TokenAccess {
    directory: SharedDirectory,
    user: Arc<str>,
    vhost: Arc<str>,
    grant: Arc<Grant>,
    writes_everything: bool,
    /// An exchange that takes any key of the current command, so that a batch needs one look-up.
    writable: String,
    /// Whether the current command has waited for a missing exchange.
    has_waited: bool,
    /// Names already found to be allowed. One list for exchanges and queues: scopes do not
    /// distinguish them.
    allowed: Vec<(Action, Box<str>)>,
}

fn permission(action: Action) -> Permission {
    match action {
        Action::Configure => Permission::Configure,
        Action::Write => Permission::Write,
        Action::Read => Permission::Read,
    }
}

impl TokenAccess {
    /// Whether a scope without a routing key grants all keys of `exchange`.
    fn grants_any_key(&mut self, action: Action, exchange: &str) -> Result<bool, Denied> {
        if exchange.is_empty() {
            return Ok(true);
        }
        let directory = self.directory.load();
        match directory.exchanges.is_topic(&self.vhost, exchange) {
            Some(is_topic) => Ok(!is_topic),
            // Routing reports it, and a dead-letter exchange may be declared after its queue.
            None if action == Action::Write => Ok(true),
            // It could become a topic exchange before the engine creates the binding.
            None if self.has_waited => {
                let text = format!("no exchange '{exchange}' in vhost '{}'", self.vhost);
                Err(CommandError::NotFound(text).into())
            }
            None => {
                self.has_waited = true;
                let (exchanges, vhost) = (directory.exchanges.clone(), Arc::clone(&self.vhost));
                Err(Denied::Pending(Box::pin(exchanges.wait_for(vhost, exchange.to_owned()))))
            }
        }
    }
}

impl Access for TokenAccess {
    fn check(&mut self, action: Action, resource: Resource<'_>) -> Result<(), Denied> {
        if let Some(queue) = wildcard_read(action, resource) {
            self.directory.load().wildcards.check(&Arc::clone(&self.vhost), queue, self)?;
        }
        let name = resource.name();
        if self.allowed.iter().any(|(a, n)| (*a, &**n) == (action, name)) {
            return Ok(());
        }
        if !self.grant.allows(permission(action), &self.vhost, name) {
            let what = format!("{} '{name}'", resource.kind());
            return Err(refused_action(action, &what, &self.vhost, &self.user).into());
        }
        if self.allowed.len() >= REMEMBERED_MAX {
            self.allowed.clear();
        }
        self.allowed.push((action, name.into()));
        Ok(())
    }

    fn check_topic(&mut self, action: Action, exchange: &str, key: &str) -> Result<(), Denied> {
        // The default exchange's routing keys are queues, which scopes name as such; its name in
        // scopes is as for `check`.
        let name = Resource::Exchange(exchange).name();
        if action == Action::Write && self.writable == name
            || self.grant.allows_topic(permission(action), &self.vhost, name, key)
        {
            return Ok(());
        }
        if self.grant.allows_without_key(permission(action), &self.vhost, name)
            && self.grants_any_key(action, exchange)?
        {
            if action == Action::Write {
                name.clone_into(&mut self.writable);
            }
            return Ok(());
        }
        let what = format!("topic '{key}' in exchange '{name}'");
        Err(refused_action(action, &what, &self.vhost, &self.user).into())
    }

    fn check_forwarding(&mut self, exchange: &str, key: Option<&str>) -> Result<(), Denied> {
        match key {
            Some(key) => self.check_topic(Action::Write, exchange, key),
            None => {
                self.check_topic(Action::Write, exchange, &ANY_TEXT.to_string()).map_err(|_| {
                    let what =
                        format!("all topics in exchange '{}'", Resource::Exchange(exchange).name());
                    refused_action(Action::Write, &what, &self.vhost, &self.user).into()
                })
            }
        }
    }

    fn reads_all(&mut self, queues: &NameSet) -> bool {
        self.grant.allows(Permission::Read, &self.vhost, &queues.example(ANY_TEXT))
    }

    fn writes_everything(&mut self) -> bool {
        self.writes_everything
    }

    fn decided(&mut self) {
        self.writable.clear();
        self.has_waited = false;
    }
}
