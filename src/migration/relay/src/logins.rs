//! Whether the users of relayed clients could log in here.
//!
//! The latest login of each user is kept in memory. Passwords are verified only when somebody asks,
//! and then against the current users.

mod handshake;
mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use isthmus_api::migrations::cutover::RelayProtocol;
use isthmus_broker::{Authenticate, Broker, Closing, Peer, User};
use isthmus_contract::{Credentials, Session};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

pub use self::handshake::{Handshake, Outcome};
use self::replay::{Claim, claimed_name, replay};
use crate::upstream::is_loopback;

/// The logins that are kept, and the client IDs of each.
const LOGINS_MAX: usize = 10_000;
const CLIENT_IDS_MAX: usize = 1024;
const CLIENT_ID_BYTES_MAX: usize = 256;

/// JMS clients generate such an ID for each connection, unless they are given one.
const GENERATED_ID_PREFIX: &str = "ID:";

const CHECKS_AT_ONCE: usize = 8;
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

const UNREADABLE: &str = "its login could not be read, so it was not checked";

/// A login that the old broker has accepted.
#[derive(Clone)]
pub struct RelayedLogin {
    /// The client's protocol.
    pub protocol: RelayProtocol,
    /// The name that it gave; empty if it gave none, or the name is not known.
    pub user: String,
    /// The virtual host that it would enter here; empty if that is not known.
    pub vhost: String,
    /// Its JMS and STOMP client IDs, or AMQP 1.0 container IDs.
    pub client_ids: Vec<String>,
    /// The user as this broker would admit it to the virtual host, or why it would not, or why that
    /// could not be checked.
    pub here: Result<Arc<dyn User>, String>,
}

/// Makes the session that a client would get here, at the time 0.
pub type OpenSession = Box<dyn Fn(RelayProtocol, &Peer) -> Option<Box<dyn Session>> + Send + Sync>;

/// How this broker logs clients in.
pub struct LoginPath {
    /// Its sessions.
    pub open_session: OpenSession,
    /// Its backends. They must not count failures.
    pub authenticate: Arc<dyn Authenticate>,
}

/// What decides whether a client may log in, beside its password.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    protocol: RelayProtocol,
    user: String,
    vhost: Arc<str>,
    is_local: bool,
    anonymous_user: Option<Arc<str>>,
    stomp_dialect: u8,
    certificate: Option<String>,
}

struct Entry {
    sample: Arc<Sample>,
    client_ids: BTreeSet<String>,
}

/// One client's login.
struct Sample {
    peer: Peer,
    /// Its credentials and its bytes, or why no session gets that far.
    login: Result<(Credentials, Box<[u8]>), String>,
    verified: Mutex<Verified>,
}

/// What earlier checks have found.
#[derive(Clone, Default)]
enum Verified {
    #[default]
    Unknown,
    /// An internal user, which knows when its password changes. So that is hashed only once.
    Internal(Arc<dyn User>),
    External,
    /// Another backend has accepted the password, and then refused it. Repeating it could lock the
    /// account.
    Outdated(String),
}

#[derive(Default)]
struct Seen {
    entries: BTreeMap<Key, Entry>,
    /// The protocols of the logins for which there was no room.
    omitted: BTreeSet<RelayProtocol>,
}

pub(crate) struct Logins {
    broker: Broker,
    path: LoginPath,
    seen: Mutex<Seen>,
}

impl Logins {
    pub(crate) fn new(broker: Broker, path: LoginPath) -> Logins {
        Logins { broker, path, seen: Mutex::default() }
    }

    pub(crate) fn forget(&self) {
        *self.seen.lock() = Seen::default();
    }

    fn claim(&self, protocol: RelayProtocol, peer: &Peer, bytes: &[u8]) -> Result<Claim, String> {
        let session = (self.path.open_session)(protocol, peer).ok_or(UNREADABLE)?;
        replay(session, bytes, &self.broker.vhost_names())
    }

    /// Keeps a login, unless `stop` shows that relaying has ended meanwhile.
    pub(crate) fn add(
        &self,
        protocol: RelayProtocol,
        peer: Peer,
        outcome: Outcome,
        stop: &Closing,
    ) {
        let claim = match outcome {
            Outcome::Accepted(bytes) => self.claim(protocol, &peer, &bytes).map(|it| (it, bytes)),
            Outcome::Unreadable => Err(UNREADABLE.to_owned()),
            Outcome::Refused => return,
        };
        let known = claim.as_ref().ok().map(|(claim, _)| claim);
        let key = Key {
            protocol,
            user: known.map_or("", |it| claimed_name(&it.credentials)).to_owned(),
            vhost: known.map(|it| Arc::clone(&it.requested_vhost)).unwrap_or_default(),
            is_local: is_loopback(peer.address),
            anonymous_user: peer.anonymous_user.clone(),
            stomp_dialect: peer.stomp_dialect as u8,
            certificate: peer.certificate().map(|it| it.subject.clone()),
        };
        let client_id = known.and_then(|it| client_id(protocol, it));
        let login = claim.map(|(claim, bytes)| (claim.credentials, bytes[..claim.len].into()));
        let peer = Peer { tunnel: None, ..peer };
        let sample = Arc::new(Sample { peer, login, verified: Mutex::default() });

        let mut seen = self.seen.lock();
        if stop.is_requested() {
            return;
        }
        if seen.entries.len() >= LOGINS_MAX && !seen.entries.contains_key(&key) {
            seen.omitted.insert(protocol);
            return;
        }
        let new = || Entry { sample: Arc::clone(&sample), client_ids: BTreeSet::new() };
        let entry = seen.entries.entry(key).or_insert_with(new);
        let is_outdated = matches!(*entry.sample.verified.lock(), Verified::Outdated(_));
        if is_outdated || entry.sample.credentials() != sample.credentials() {
            entry.sample = sample;
        }
        if entry.client_ids.len() < CLIENT_IDS_MAX {
            entry.client_ids.extend(client_id);
        }
    }

    pub(crate) async fn check_all(&self) -> Vec<RelayedLogin> {
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let (checks, omitted) = {
            let seen = self.seen.lock();
            let checks = seen.entries.iter().map(|(key, entry)| {
                let client_ids = entry.client_ids.iter().cloned().collect();
                self.check(key.clone(), Arc::clone(&entry.sample), client_ids, deadline)
            });
            (Vec::from_iter(checks), seen.omitted.clone())
        };
        let checks = futures_util::stream::iter(checks).buffer_unordered(CHECKS_AT_ONCE);
        let mut logins = merged(checks.collect().await);
        logins.extend(omitted.into_iter().map(|protocol| RelayedLogin {
            protocol,
            user: String::new(),
            vhost: String::new(),
            client_ids: Vec::new(),
            here: Err(format!("only the first {LOGINS_MAX} users were checked")),
        }));
        logins
    }

    async fn check(
        &self,
        key: Key,
        sample: Arc<Sample>,
        client_ids: Vec<String>,
        deadline: Instant,
    ) -> RelayedLogin {
        // A check that is answered from memory never waits.
        tokio::task::coop::consume_budget().await;
        let Key { protocol, mut user, mut vhost, .. } = key;
        // Again, because the meaning of a name depends on which virtual hosts exist.
        let login = sample.login.as_ref().map_err(String::clone);
        let here = match login.and_then(|(_, bytes)| self.claim(protocol, &sample.peer, bytes)) {
            Ok(claim) => {
                claimed_name(&claim.credentials).clone_into(&mut user);
                vhost = Arc::clone(&claim.vhost);
                self.admit(&sample, claim, deadline).await
            }
            Err(why) => Err(why),
        };
        RelayedLogin { protocol, user, vhost: vhost.to_string(), client_ids, here }
    }

    async fn admit(
        &self,
        sample: &Sample,
        claim: Claim,
        deadline: Instant,
    ) -> Result<Arc<dyn User>, String> {
        const LATE: &str = "it was not checked in time; repeat the check";
        let (verified, vhost) = (sample.verified.lock().clone(), Arc::clone(&claim.vhost));
        match verified {
            Verified::Internal(user) if !user.is_withdrawn(&sample.peer) => {
                // If the user was deleted, another backend may know the name.
                if self.enter(&*user, &sample.peer, &vhost).await.is_ok() {
                    return Ok(user);
                }
            }
            Verified::Outdated(why) => return Err(why),
            _ => {}
        }
        if Instant::now() >= deadline {
            return Err(LATE.to_owned());
        }
        let admitting = async {
            let user = self.log_in(sample, claim).await?;
            self.enter(&*user, &sample.peer, &vhost).await.map(|()| user)
        };
        timeout_at(deadline, admitting).await.unwrap_or_else(|_| Err(LATE.to_owned()))
    }

    async fn log_in(&self, sample: &Sample, claim: Claim) -> Result<Arc<dyn User>, String> {
        // With a place for the cause, the backends log nothing.
        let cause = Arc::new(OnceLock::new());
        let peer = Peer {
            login_target: claim.target.map(Box::new),
            login_failure: Some(Arc::clone(&cause)),
            ..sample.peer.clone()
        };
        let name = claimed_name(&claim.credentials).to_owned();
        let result = self.path.authenticate.login(claim.credentials, &peer).await;
        let mut verified = sample.verified.lock();
        match result {
            Ok(user) => {
                *verified = match user.is_internal() {
                    true if **user.name() == *name => Verified::Internal(Arc::clone(&user)),
                    // The anonymous user, until somebody creates the right one.
                    true => Verified::Unknown,
                    false => Verified::External,
                };
                Ok(user)
            }
            Err(error) => {
                let why = cause.get().cloned().unwrap_or_else(|| error.to_string());
                if error.is_temporary() {
                    return Err(format!("its login could not be checked: {why}"));
                }
                if let Verified::External = *verified {
                    let why = format!("{why}; it is checked again when the client reconnects");
                    *verified = Verified::Outdated(why);
                }
                Err(why)
            }
        }
    }

    async fn enter(&self, user: &dyn User, peer: &Peer, vhost: &Arc<str>) -> Result<(), String> {
        if let Some(target) = self.broker.block_of(peer, user.name()) {
            return Err(format!("the {target} is blocked; see `isthmus devices list`"));
        }
        if !self.broker.vhost_names().contains(vhost) {
            return Err(format!("vhost '{vhost}' does not exist"));
        }
        user.enter(vhost).await.map(drop).map_err(|error| error.to_string())
    }
}

impl Sample {
    fn credentials(&self) -> Option<&Credentials> {
        self.login.as_ref().ok().map(|(credentials, _)| credentials)
    }
}

/// The ID by which a client finds its durable subscriptions, if it has chosen one.
fn client_id(protocol: RelayProtocol, claim: &Claim) -> Option<String> {
    use RelayProtocol::{Amqp10, OpenWire, Stomp};
    let id =
        claim.client_name.as_ref().filter(|_| matches!(protocol, Amqp10 | OpenWire | Stomp))?;
    (id.len() <= CLIENT_ID_BYTES_MAX && !id.starts_with(GENERATED_ID_PREFIX)).then(|| id.clone())
}

/// One for each protocol, user and virtual host. It fails if any of its clients would.
fn merged(mut logins: Vec<RelayedLogin>) -> Vec<RelayedLogin> {
    fn key(login: &RelayedLogin) -> (RelayProtocol, &str, &str) {
        (login.protocol, &login.user, &login.vhost)
    }
    logins.sort_by(|a, b| (key(a), a.here.is_ok()).cmp(&(key(b), b.here.is_ok())));
    logins.dedup_by(|later, first| {
        let is_same = key(later) == key(first);
        if is_same {
            first.client_ids.append(&mut later.client_ids);
            first.client_ids.sort();
            first.client_ids.dedup();
        }
        is_same
    });
    logins
}
