//! Verifies passwords for async code: cheap hashes at once, the others on a few threads, with their
//! results cached.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use blake2::Blake2sMac256;
use blake2::digest::{KeyInit, Mac};
use isthmus_broker::Generations;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

use crate::admission::{Admission, LoginClass};
use crate::hashers::Hashers;
use crate::{AuthError, Hashing, PasswordHash, SharedDirectory, User};

/// Wrong credentials in the cache, and how long they stay after their last use.
const WRONG_MAX: usize = 100_000;
const WRONG_LIFETIME: Duration = Duration::from_secs(600);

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
    threads: u32,
    /// One permit per thread. A stored hash that needs more memory than a new one takes several.
    memory: Arc<Semaphore>,
    rehashed: Option<mpsc::Sender<Rehashed>>,
}

impl Authenticator {
    /// Verifies against the users of `directory`, on one thread.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn new(directory: SharedDirectory, hashing: Hashing) -> Result<Authenticator, StartError> {
        Authenticator::with_threads(directory, hashing, 1)
    }

    /// The same on `threads` threads, each of which takes a CPU and the memory of one hash.
    ///
    /// # Errors
    /// [`StartError`]
    pub fn with_threads(
        directory: SharedDirectory,
        hashing: Hashing,
        threads: u32,
    ) -> Result<Authenticator, StartError> {
        Ok(Authenticator {
            directory,
            hashing,
            cache: Arc::new(Mutex::new(Cache::new()?)),
            hashers: Hashers::start(threads as usize)?,
            admission: Admission::new(threads as usize),
            threads,
            memory: Arc::new(Semaphore::new(threads as usize)),
            rehashed: None,
        })
    }

    /// Sends replacements for imported hashes to `rehashed`, whose receiver stores them. Without
    /// this, imported hashes are kept.
    #[must_use]
    pub fn with_rehashing(self, rehashed: mpsc::Sender<Rehashed>) -> Authenticator {
        Authenticator { rehashed: Some(rehashed), ..self }
    }

    /// The user called `name`, if the password is right and the user may log in from `peer`. Cached
    /// results and passwords that match a cheap hash are answered at once. Others wait in the queue
    /// of their `class`; dropping the future stops waiting.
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
        self.allowed(name, self.verify(name, password, peer, class).await?, peer)
    }

    async fn verify(
        &self,
        name: &str,
        password: &[u8],
        peer: IpAddr,
        mut class: LoginClass,
    ) -> Result<Arc<User>, AuthError> {
        let (user, key) = self.look_up(name, password);
        if let Some(result) = self.remembered(user.as_ref(), &key, class) {
            return result;
        }
        // The management API limits guesses by their refusals, which a client could skip waiting for.
        let is_management = class == LoginClass::Management;
        let kept = user.as_ref().filter(|user| !is_management && !self.rehashes(user));
        let mut known_wrong = None;
        match kept.and_then(|user| user.password_hash.matches_cheaply(password)) {
            Some(true) => return user.ok_or(AuthError::Refused),
            Some(false) => known_wrong = Some(key),
            None => {}
        }
        // Somebody else's guesses must not demote a password that has worked before.
        if class == LoginClass::Failing && self.cache.lock().entries.contains_key(&key) {
            class = LoginClass::Messaging;
        }
        let permit = self.admission.acquire(class, peer).await;
        // When a thousand clients of one user reconnect together, one verification answers them
        // all.
        let (user, key) = self.look_up(name, password);
        if let Some(result) = self.remembered(user.as_ref(), &key, class) {
            return result;
        }
        // It is verified like an unknown user: a quick refusal would show that this one exists.
        let user = user.filter(|_| known_wrong != Some(key));
        let shares = self.hashing.memory_shares(user.as_ref().map(|user| &user.password_hash));
        let of_memory = Arc::clone(&self.memory).acquire_many_owned(shares.min(self.threads)).await;
        let (hashing, password) = (self.hashing.clone(), password.to_owned());
        let cache = Arc::clone(&self.cache);
        let rehashes = user.as_ref().is_some_and(|user| self.rehashes(user));
        let rehashed = self.rehashed.as_ref().filter(|_| rehashes);
        let rehashed = rehashed.map(|sender| (sender.clone(), name.to_owned()));
        let verification = self.hashers.run(move |memory| {
            // The permits live as long as the work: dropping the future does not stop a thread.
            let _permits = (of_memory, permit);
            let verified =
                hashing.verify(&password, user.as_ref().map(|user| &user.password_hash), memory);
            if shares > 1 {
                memory.give_back();
            }
            // Results are cached even if the client has timed out, so its retry needs no hash.
            if verified == Err(AuthError::Refused) {
                cache.lock().wrong.insert(key, (), Instant::now());
            }
            verified?;
            let user = user.ok_or(AuthError::Refused)?;
            // If the channel is full, a later login tries again.
            if let Some((sender, name)) = rehashed
                && let Ok(slot) = sender.try_reserve()
            {
                // A new hash allocates its own memory.
                memory.give_back();
                if let Ok(new) = hashing.hash(&password) {
                    slot.send(Rehashed { user: name, old: user.password_hash.clone(), new });
                }
            }
            cache.lock().insert(key, Instant::now());
            Ok(user)
        });
        verification.await.unwrap_or(Err(AuthError::Unavailable))
    }

    /// The user called `name`, who was already authenticated by a client certificate.
    ///
    /// # Errors
    /// [`AuthError`], if there is no such user or the user may not log in from `peer`.
    pub fn trust(&self, name: &str, peer: IpAddr) -> Result<Arc<User>, AuthError> {
        let user = self.directory.load().user(name).cloned().ok_or(AuthError::Refused)?;
        self.allowed(name, user, peer)
    }

    /// The user as defined now, and the cache key of this login. The key covers the stored hash, so
    /// a new password invalidates earlier results.
    fn look_up(&self, name: &str, password: &[u8]) -> (Option<Arc<User>>, Key) {
        let user = self.directory.load().user(name).cloned();
        let hash = self.hashing.or_dummy(user.as_ref().map(|user| &user.password_hash));
        let (algorithm, text) = (hash.algorithm(), hash.text());
        let parts = [name.as_bytes(), password, algorithm.as_bytes(), text.as_bytes()];
        (user, self.cache.lock().key(&parts))
    }

    fn remembered(
        &self,
        user: Option<&Arc<User>>,
        key: &Key,
        class: LoginClass,
    ) -> Option<Result<Arc<User>, AuthError>> {
        let (mut cache, now) = (self.cache.lock(), Instant::now());
        if cache.is_right(key, now) {
            return user.cloned().map(Ok);
        }
        // The management API does not delay refusals, which hides whether they came from the cache.
        let is_wrong = class != LoginClass::Management && cache.is_wrong(key, now);
        is_wrong.then_some(Err(AuthError::Refused))
    }

    fn rehashes(&self, user: &User) -> bool {
        self.rehashed.is_some() && matches!(user.password_hash, PasswordHash::Imported(_))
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

/// The results of expensive verifications.
struct Cache {
    /// Keyed with random bytes of this process, so that a memory dump does not help to guess
    /// passwords.
    mac: Blake2sMac256,
    /// Successful logins, with their time. Expired ones stay until the cache is full.
    entries: HashMap<Key, Instant>,
    /// Kept apart, so that guesses do not evict successful logins.
    wrong: Generations<Key, ()>,
}

/// The keyed hash of a name, a password and a stored hash.
type Key = [u8; 16];

impl Cache {
    fn new() -> Result<Self, getrandom::Error> {
        let mut key = [0; 32];
        getrandom::fill(&mut key)?;
        let wrong = Generations::new(WRONG_MAX, WRONG_LIFETIME);
        Ok(Self { mac: KeyInit::new(&key.into()), entries: HashMap::new(), wrong })
    }

    fn key(&self, parts: &[&[u8]]) -> Key {
        let mut mac = self.mac.clone();
        for part in parts {
            // The length keeps ("ab", "c") apart from ("a", "bc").
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        let digest = mac.finalize().into_bytes();
        std::array::from_fn(|at| digest[at])
    }

    fn is_right(&self, key: &Key, now: Instant) -> bool {
        self.entries.get(key).is_some_and(|since| now.duration_since(*since) < CACHE_LIFETIME)
    }

    fn is_wrong(&mut self, key: &Key, now: Instant) -> bool {
        let is_wrong = self.wrong.get(key, now).is_some();
        if is_wrong {
            self.wrong.insert(*key, (), now);
        }
        is_wrong
    }

    fn insert(&mut self, key: Key, now: Instant) {
        if self.entries.len() >= CACHE_ENTRIES_MAX
            && let Some(oldest) =
                self.entries.iter().min_by_key(|(_, since)| **since).map(|(key, _)| *key)
        {
            self.entries.remove(&oldest);
        }
        self.entries.insert(key, now);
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
        directory_with(test_hashing().hash(password.as_bytes()).expect("hashed"), loopback_only)
    }

    fn directory_with(password_hash: PasswordHash, loopback_only: bool) -> Arc<Directory> {
        let user = User::new(password_hash, Vec::new(), loopback_only);
        let key = SettingKey::global(SettingKind::User, "alice");
        let table = Arc::new(user.table());
        Arc::new(Directory::new([(&key, &table)], |key, error| panic!("{key}: {error}")))
    }

    fn authenticator(password: &str, loopback_only: bool) -> Authenticator {
        let directory = Arc::new(ArcSwap::new(directory(password, loopback_only)));
        Authenticator::new(directory, test_hashing()).expect("random")
    }

    async fn take_all_permits(authenticator: &Authenticator) -> crate::admission::Permit {
        authenticator.admission.acquire(Messaging, LOCAL).await
    }

    /// The result of a login, unless it has to wait for a thread.
    async fn at_once(authenticator: &Authenticator, name: &str, password: &str) -> Option<bool> {
        let _permits = take_all_permits(authenticator).await;
        tokio::select! {
            biased;
            user = authenticator.log_in(name, password.as_bytes(), REMOTE, Messaging) => {
                Some(user.is_ok())
            }
            () = std::future::ready(()) => None,
        }
    }

    #[tokio::test]
    async fn a_wrong_password_is_hashed_once_until_the_password_changes() {
        let authenticator = authenticator("one", false);
        for name in ["alice", "nobody"] {
            assert_eq!(at_once(&authenticator, name, "two").await, None);
            assert!(authenticator.log_in(name, b"two", REMOTE, Messaging).await.is_err());
            assert_eq!(at_once(&authenticator, name, "two").await, Some(false));
        }
        authenticator.directory.store(directory("two", false));
        assert!(authenticator.log_in("alice", b"two", REMOTE, Messaging).await.is_ok());
    }

    #[tokio::test]
    async fn only_the_right_password_of_a_cheap_hash_skips_the_queue() {
        let generated = test_hashing().generate().expect("generated");
        let imported = crate::password::imported::tests::HASHES
            .map(|(_, text)| (PasswordHash::read(text, None).expect("readable"), "secret"));
        let authenticator = authenticator("one", false);
        for (hash, password) in [(generated.hash, &*generated.password)].into_iter().chain(imported)
        {
            authenticator.directory.store(directory_with(hash, false));
            assert_eq!(at_once(&authenticator, "alice", password).await, Some(true));
            assert_eq!(at_once(&authenticator, "alice", "wrong").await, None);
        }
        let rehashing = authenticator.with_rehashing(mpsc::channel(1).0);
        assert_eq!(at_once(&rehashing, "alice", "secret").await, None);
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
        assert_eq!(authenticator.cache.lock().entries.len(), 1);
    }

    #[test]
    fn cache_is_bounded_and_entries_expire() {
        let mut cache = Cache::new().expect("random");
        let start = Instant::now();
        for index in 0..=CACHE_ENTRIES_MAX {
            let key = cache.key(&[&index.to_le_bytes()]);
            cache.insert(key, start + Duration::from_millis(index as u64));
        }
        assert_eq!(cache.entries.len(), CACHE_ENTRIES_MAX);
        let [first, second] = [0_usize, 1].map(|index| cache.key(&[&index.to_le_bytes()]));
        assert!(!cache.is_right(&first, start));
        assert!(cache.is_right(&second, start));
        assert!(!cache.is_right(&second, start + CACHE_LIFETIME + Duration::from_secs(1)));
        assert_ne!(cache.key(&[b"ab", b"c"]), cache.key(&[b"a", b"bc"]));
    }
}
