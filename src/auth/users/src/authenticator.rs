//! Verifies passwords for async code: at most two at a time, with successful logins cached.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use blake2::Blake2sMac256;
use blake2::digest::{KeyInit, Mac};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::admission::{Admission, LoginClass};
use crate::hashers::Hashers;
use crate::{AuthError, Hashing, PasswordHash, SharedDirectory, User};

/// Concurrent verifications. Each takes a CPU and the hash's memory, and a flood of logins must
/// leave enough of both for messaging.
fn concurrency() -> usize {
    std::thread::available_parallelism().map_or(1, |cpus| (cpus.get() - 1).clamp(1, 2))
}

/// Successful logins in the cache; when it is full, the oldest is removed.
const CACHE_ENTRIES_MAX: usize = 4096;

/// How long a successful login stays in the cache.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);

/// Why an [`Authenticator`] cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The system gives no random numbers.
    #[error("cannot get random numbers from the system: {0}")]
    Random(#[from] getrandom::Error),
    /// The system starts no threads.
    #[error("cannot start the threads that verify passwords: {0}")]
    Threads(#[from] io::Error),
}

/// An argon2id hash of the password that has just matched an imported hash.
#[derive(Debug)]
pub struct Rehashed {
    /// The user's name.
    pub user: String,
    /// The imported hash.
    pub old: PasswordHash,
    /// Its replacement.
    pub new: PasswordHash,
}

/// Verifies logins against the users of a directory.
pub struct Authenticator {
    directory: SharedDirectory,
    hashing: Hashing,
    cache: Arc<Mutex<Cache>>,
    hashers: Hashers,
    admission: Admission,
    rehashed: Option<mpsc::Sender<Rehashed>>,
}

impl Authenticator {
    /// Verifies against the users of `directory`.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn new(directory: SharedDirectory, hashing: Hashing) -> Result<Authenticator, StartError> {
        Ok(Authenticator {
            directory,
            hashing,
            cache: Arc::new(Mutex::new(Cache::new()?)),
            hashers: Hashers::start(concurrency())?,
            admission: Admission::new(concurrency()),
            rehashed: None,
        })
    }

    /// Sends replacements for imported hashes to `rehashed`, whose receiver stores them.
    #[must_use]
    pub fn with_rehashing(self, rehashed: mpsc::Sender<Rehashed>) -> Authenticator {
        Authenticator { rehashed: Some(rehashed), ..self }
    }

    /// The user called `name`, if the password is right and the user may log in from `peer`. A
    /// login that succeeded within the last five minutes is answered from the cache unless the
    /// password has changed since. Others wait in the queue of their `class`; dropping the
    /// future stops waiting.
    ///
    /// # Errors
    /// [`AuthError`]
    pub async fn log_in(
        &self,
        name: &str,
        password: &[u8],
        peer: IpAddr,
        class: LoginClass,
    ) -> Result<Arc<User>, AuthError> {
        if !self.hashing.accepts(password) {
            return Err(AuthError::Refused);
        }
        let key = self.cache.lock().key(name, password);
        if let Some(user) = self.remembered(name, &key) {
            return self.allowed(name, user, peer);
        }
        let permit = self.admission.acquire(class).await;
        // When a thousand clients of one user reconnect together, one verification answers them
        // all.
        if let Some(user) = self.remembered(name, &key) {
            return self.allowed(name, user, peer);
        }
        let user = self.directory.load().user(name).cloned();
        let (hashing, password) = (self.hashing.clone(), password.to_owned());
        let cache = Arc::clone(&self.cache);
        let is_imported =
            |user: &Arc<User>| matches!(user.password_hash, PasswordHash::Imported(_));
        let rehashed = self.rehashed.as_ref().filter(|_| user.as_ref().is_some_and(is_imported));
        let rehashed = rehashed.map(|sender| (sender.clone(), name.to_owned()));
        let verification = self.hashers.run(move |memory| {
            // The permit lives as long as the work: dropping the future does not stop a thread.
            let _permit = permit;
            hashing.verify(&password, user.as_ref().map(|user| &user.password_hash), memory)?;
            let user = user.ok_or(AuthError::Refused)?;
            // If the channel is full, a later login tries again.
            if let Some((sender, name)) = rehashed
                && let Ok(slot) = sender.try_reserve()
                && let Ok(new) = hashing.hash(&password)
            {
                slot.send(Rehashed { user: name, old: user.password_hash.clone(), new });
            }
            // Cached even if the client has timed out, so that its retry succeeds at once. Failures
            // are not cached: guesses would evict successful logins.
            cache.lock().insert(key, Arc::clone(&user), Instant::now());
            Ok(user)
        });
        self.allowed(name, verification.await.unwrap_or(Err(AuthError::Unavailable))?, peer)
    }

    /// The user called `name`, who was already authenticated by a client certificate.
    ///
    /// # Errors
    /// [`AuthError`], if there is no such user or the user may not log in from `peer`.
    pub fn trust(&self, name: &str, peer: IpAddr) -> Result<Arc<User>, AuthError> {
        let user = self.directory.load().user(name).cloned().ok_or(AuthError::Refused)?;
        self.allowed(name, user, peer)
    }

    /// The user as defined now, if the login is in the cache and the password has not changed
    /// since.
    fn remembered(&self, name: &str, key: &Key) -> Option<Arc<User>> {
        let verified = self.cache.lock().get(key, Instant::now())?;
        let user = self.directory.load().user(name).cloned()?;
        (user.password_hash == verified.password_hash).then_some(user)
    }

    fn allowed(&self, name: &str, user: Arc<User>, peer: IpAddr) -> Result<Arc<User>, AuthError> {
        allowed_from(self.directory.load().is_loopback_only(name, &user), peer).map(|()| user)
    }
}

/// Refuses other machines if `loopback_only`.
pub(crate) fn allowed_from(loopback_only: bool, peer: IpAddr) -> Result<(), AuthError> {
    // Also when an IPv4 address is mapped into IPv6.
    let loopback = peer.to_canonical().is_loopback();
    if loopback_only && !loopback { Err(AuthError::LoopbackOnly) } else { Ok(()) }
}

/// The cache of successful logins.
struct Cache {
    /// Keyed with random bytes of this process, so that a memory dump does not help to guess
    /// passwords.
    mac: Blake2sMac256,
    entries: HashMap<Key, (Arc<User>, Instant)>,
}

/// The keyed hash of a name and a password.
type Key = [u8; 32];

impl Cache {
    fn new() -> Result<Self, getrandom::Error> {
        let mut key = [0; 32];
        getrandom::fill(&mut key)?;
        Ok(Self { mac: KeyInit::new(&key.into()), entries: HashMap::new() })
    }

    fn key(&self, name: &str, password: &[u8]) -> Key {
        let mut mac = self.mac.clone();
        // The length keeps ("ab", "c") apart from ("a", "bc").
        mac.update(&(name.len() as u64).to_le_bytes());
        mac.update(name.as_bytes());
        mac.update(password);
        mac.finalize().into_bytes().into()
    }

    fn get(&self, key: &Key, now: Instant) -> Option<Arc<User>> {
        let (user, since) = self.entries.get(key)?;
        (now.duration_since(*since) < CACHE_LIFETIME).then(|| Arc::clone(user))
    }

    fn insert(&mut self, key: Key, user: Arc<User>, now: Instant) {
        if self.entries.len() >= CACHE_ENTRIES_MAX {
            self.entries.retain(|_, (_, since)| now.duration_since(*since) < CACHE_LIFETIME);
        }
        if self.entries.len() >= CACHE_ENTRIES_MAX
            && let Some(oldest) =
                self.entries.iter().min_by_key(|(_, (_, since))| *since).map(|(key, _)| *key)
        {
            self.entries.remove(&oldest);
        }
        self.entries.insert(key, (user, now));
    }
}

#[cfg(test)]
mod tests {
    use arc_swap::ArcSwap;
    use isthmus_model::{SettingKey, SettingKind};

    use super::*;
    use crate::Directory;
    use crate::LoginClass::Messaging;
    use crate::password::test_hashing;

    const LOCAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const REMOTE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn directory(password: &str, loopback_only: bool) -> Arc<Directory> {
        let user = User {
            password_hash: test_hashing().hash(password.as_bytes()).expect("hashed"),
            tags: Vec::new(),
            loopback_only,
        };
        let key = SettingKey::global(SettingKind::User, "alice");
        let table = Arc::new(user.table());
        Arc::new(Directory::new([(&key, &table)], |key, error| panic!("{key}: {error}")))
    }

    fn authenticator(password: &str, loopback_only: bool) -> Authenticator {
        let directory = Arc::new(ArcSwap::new(directory(password, loopback_only)));
        Authenticator::new(directory, test_hashing()).expect("random")
    }

    async fn take_all_permits(authenticator: &Authenticator) -> Vec<crate::admission::Permit> {
        let mut permits = Vec::new();
        for _ in 0..concurrency() {
            permits.push(authenticator.admission.acquire(Messaging).await);
        }
        permits
    }

    #[tokio::test]
    async fn an_abandoned_verification_is_cached_for_the_retry() {
        let authenticator = authenticator("one", false);
        tokio::select! {
            biased;
            _ = authenticator.log_in("alice", b"one", REMOTE, Messaging) => {}
            () = std::future::ready(()) => {}
        }
        let _permits = take_all_permits(&authenticator).await;
        assert_eq!(authenticator.cache.lock().entries.len(), 1);
    }

    #[tokio::test]
    async fn successful_logins_are_cached_until_the_password_changes() {
        let authenticator = authenticator("one", false);
        assert!(authenticator.log_in("alice", b"one", REMOTE, Messaging).await.is_ok());
        assert_eq!(authenticator.cache.lock().entries.len(), 1);
        // While all permits are taken, only a cached login is answered.
        let permits = take_all_permits(&authenticator).await;
        assert!(authenticator.log_in("alice", b"one", REMOTE, Messaging).await.is_ok());
        drop(permits);
        authenticator.directory.store(directory("two", false));
        let refused = authenticator.log_in("alice", b"one", REMOTE, Messaging).await;
        assert_eq!(refused, Err(AuthError::Refused));
        authenticator.directory.store(Arc::default());
        let gone = authenticator.log_in("alice", b"two", REMOTE, Messaging).await;
        assert_eq!(gone, Err(AuthError::Refused));
    }

    #[tokio::test]
    async fn loopback_users_log_in_only_from_loopback_addresses() {
        let authenticator = authenticator("one", true);
        let remote = authenticator.log_in("alice", b"one", REMOTE, Messaging).await;
        assert_eq!(remote, Err(AuthError::LoopbackOnly));
        for (address, allowed) in [
            ("127.0.0.1", true),
            ("127.9.9.9", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("10.0.0.1", false),
            ("::ffff:10.0.0.1", false),
            ("fe80::1", false),
        ] {
            let peer = address.parse().expect("address");
            assert_eq!(
                authenticator.log_in("alice", b"one", peer, Messaging).await.is_ok(),
                allowed
            );
            assert_eq!(authenticator.trust("alice", peer).is_ok(), allowed, "{address}");
        }
        // A wrong password learns nothing about the user.
        let wrong = authenticator.log_in("alice", b"two", REMOTE, Messaging).await;
        assert_eq!(wrong, Err(AuthError::Refused));
    }

    #[tokio::test]
    async fn unknown_users_and_long_passwords_are_refused() {
        let authenticator = authenticator("one", false);
        for (name, password) in [("bob", "one"), ("", "one"), ("alice", ""), ("bob", "nobody")] {
            let refused = authenticator.log_in(name, password.as_bytes(), LOCAL, Messaging).await;
            assert_eq!(refused, Err(AuthError::Refused));
        }
        let long = authenticator.log_in("alice", &[b'x'; 257], LOCAL, Messaging).await;
        assert_eq!(long, Err(AuthError::Refused));
        assert_eq!(authenticator.trust("bob", LOCAL), Err(AuthError::Refused));
    }

    #[tokio::test]
    async fn concurrent_logins_of_one_user_are_verified_once() {
        let authenticator = Arc::new(authenticator("one", false));
        let logins: Vec<_> = (0..100)
            .map(|_| {
                let authenticator = Arc::clone(&authenticator);
                tokio::spawn(async move {
                    authenticator.log_in("alice", b"one", LOCAL, Messaging).await
                })
            })
            .collect();
        for login in logins {
            assert!(login.await.expect("no panic").is_ok());
        }
        assert_eq!(take_all_permits(&authenticator).await.len(), concurrency());
    }

    #[test]
    fn cache_is_bounded_and_entries_expire() {
        let mut cache = Cache::new().expect("random");
        let user = Arc::new(User {
            password_hash: crate::PasswordHash::None,
            tags: Vec::new(),
            loopback_only: false,
        });
        let start = Instant::now();
        for index in 0..=CACHE_ENTRIES_MAX {
            let key = cache.key("alice", &index.to_le_bytes());
            cache.insert(key, Arc::clone(&user), start + Duration::from_millis(index as u64));
        }
        assert_eq!(cache.entries.len(), CACHE_ENTRIES_MAX);
        let first = cache.key("alice", &0_usize.to_le_bytes());
        let second = cache.key("alice", &1_usize.to_le_bytes());
        assert!(cache.get(&first, start).is_none());
        assert!(cache.get(&second, start).is_some());
        assert!(cache.get(&second, start + CACHE_LIFETIME + Duration::from_secs(1)).is_none());
        assert_ne!(cache.key("ab", b"c"), cache.key("a", b"bc"));
    }
}
