//! Access keys: an id and a secret of a user, with which a program signs its requests as AWS' SDKs do.
//!
//! To verify a signature the broker needs the secret itself, so it cannot keep a hash. The setting has
//! the secret encrypted by the [`KeyRing`].

use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use isthmus_broker::{Peer, User as LoggedIn};
use isthmus_model::{Table, Value};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::authenticator::allowed_from;
use crate::internal::DirectoryUser;
use crate::key_ring::now_ms;
use crate::password::HashMemory;
use crate::user::{FormError, entry, text};
use crate::{
    AuthError, Directory, GUEST, Hashing, KeyRing, PasswordHash, RingError, SharedDirectory,
};

/// What secrets are encrypted for.
const PURPOSE: &str = "access keys";

/// The id and the secret of a key that everybody knows: programs for tests have it. It belongs to the
/// user guest as long as it has its initial password, and works from this machine only.
pub const DEFAULT_ACCESS_KEY: &str = "test";

/// An access key as it is stored.
pub struct StoredAccessKey {
    user: Arc<str>,
    /// The encrypted secret. A key without one was revoked, and stays to say so.
    sealed: Option<Vec<u8>>,
    created: i64,
    is_active: bool,
    /// When it was last used on this node, in milliseconds since 1970; 0 if it was not.
    last_used: AtomicI64,
    /// The secret, once it was decrypted.
    opened: OnceLock<Opened>,
}

#[derive(Clone)]
struct Opened {
    secret: Arc<str>,
    revision: u64,
}

impl Opened {
    fn new(id: &str, user: &str, secret: Arc<str>) -> Opened {
        let mut digest = Sha256::new();
        for part in [id, user, &*secret] {
            digest.update((part.len() as u64).to_le_bytes());
            digest.update(part);
        }
        let digest = digest.finalize();
        let (first, _) = digest.split_first_chunk().expect("SHA-256 makes 32 bytes");
        Opened { secret, revision: u64::from_le_bytes(*first) }
    }
}

impl fmt::Debug for StoredAccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StoredAccessKey { user, is_active, .. } = self;
        f.debug_struct("StoredAccessKey")
            .field("user", user)
            .field("is_active", is_active)
            .finish_non_exhaustive()
    }
}

impl StoredAccessKey {
    /// Reads a setting of kind [`AccessKey`](isthmus_model::SettingKind::AccessKey).
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(table: &Table) -> Result<StoredAccessKey, FormError> {
        let sealed = match table.get("secret") {
            None => None,
            Some(Value::Binary(sealed)) => Some(sealed.clone()),
            Some(_) => return Err(FormError::new("secret", "must be bytes")),
        };
        Ok(StoredAccessKey {
            user: text(table, "user")?.into(),
            sealed,
            created: table.get("created").and_then(Value::as_i64).unwrap_or_default(),
            is_active: matches!(table.get("active"), Some(Value::Bool(true))),
            last_used: AtomicI64::new(0),
            opened: OnceLock::new(),
        })
    }

    /// Whose it is.
    pub fn user(&self) -> &Arc<str> {
        &self.user
    }

    /// Whether it was revoked, and is stored only to say so.
    pub fn is_revoked(&self) -> bool {
        self.sealed.is_none()
    }

    /// Whether requests that are signed with it are accepted.
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// When it was made, in milliseconds since 1970.
    pub fn created_ms(&self) -> i64 {
        self.created
    }

    /// When it was last used on this node, in milliseconds since 1970.
    pub fn last_used_ms(&self) -> Option<i64> {
        Some(self.last_used.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// Takes over what is known of the same key before it was changed.
    pub(crate) fn continue_from(&self, before: &StoredAccessKey) {
        self.last_used.store(before.last_used.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    fn open(&self, id: &str, ring: &KeyRing) -> Option<&Opened> {
        if let Some(opened) = self.opened.get() {
            return Some(opened);
        }
        // What cannot be decrypted now may be later, when the node has the secret of the ring.
        let secret = ring.open(PURPOSE, id, self.sealed.as_ref()?)?;
        let secret = String::from_utf8(secret).ok()?;
        Some(self.opened.get_or_init(|| Opened::new(id, &self.user, secret.into())))
    }
}

/// The access keys of the broker's users, for requests that are signed as AWS' are. Clones share them.
#[derive(Clone)]
pub struct AccessKeys {
    directory: SharedDirectory,
    ring: KeyRing,
    hashing: Hashing,
    /// A hash of guest's, and whether it is of the initial password.
    first_password: Arc<Mutex<Option<(PasswordHash, bool)>>>,
    /// As [`StoredAccessKey::last_used`], for the default key.
    default_last_used: Arc<AtomicI64>,
}

/// An access key that may be used.
#[derive(Clone)]
pub struct AccessKey {
    /// Its id.
    pub id: Arc<str>,
    /// Whose it is.
    pub user: Arc<str>,
    opened: Opened,
    /// `None` for the default key.
    stored: Option<Arc<StoredAccessKey>>,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AccessKey { id, user, .. } = self;
        f.debug_struct("AccessKey").field("id", id).field("user", user).finish_non_exhaustive()
    }
}

impl AccessKey {
    /// The secret, for signatures only: it is never logged or shown.
    pub fn secret(&self) -> &str {
        &self.opened.secret
    }

    /// Changes whenever the key does: signing keys may be kept for as long as it stays.
    pub fn revision(&self) -> u64 {
        self.opened.revision
    }
}

impl AccessKeys {
    /// The keys in `directory`, whose secrets `ring` encrypts.
    pub fn new(directory: SharedDirectory, ring: KeyRing, hashing: Hashing) -> AccessKeys {
        let (first_password, default_last_used) = (Arc::default(), Arc::default());
        AccessKeys { directory, ring, hashing, first_password, default_last_used }
    }

    /// What encrypts the secrets.
    pub fn ring(&self) -> &KeyRing {
        &self.ring
    }

    /// The id and the secret for a new key.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn random() -> Result<(String, String), RingError> {
        // As long as those of AWS, which some tools check.
        let (mut id, mut secret) = ([0; 8], [0; 20]);
        getrandom::fill(&mut id)?;
        getrandom::fill(&mut secret)?;
        let id: String = id.iter().map(|byte| format!("{byte:02X}")).collect();
        let secret = secret.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok((format!("ISTH{id}"), secret))
    }

    /// Whether the broker itself has a user called `name`, and lets its own users log in.
    pub fn has_user(&self, name: &str) -> bool {
        self.directory.load().user(name).is_some()
    }

    /// Whether the default key can be used. Takes as long as [`AccessKeys::find`].
    pub fn has_default(&self) -> bool {
        self.find(DEFAULT_ACCESS_KEY).is_some_and(|key| key.stored.is_none())
    }

    /// When the default key was last used on this node, in milliseconds since 1970.
    pub fn default_last_used_ms(&self) -> Option<i64> {
        Some(self.default_last_used.load(Ordering::Relaxed)).filter(|at| *at > 0)
    }

    /// The key called `id`; `None` if there is none, or if it was revoked, or its user is not there any
    /// more. Takes 20 ms when the default key is used first after guest's password was set.
    pub fn find(&self, id: &str) -> Option<AccessKey> {
        let directory = self.directory.load();
        let Some((id, stored)) = directory.access_key(id) else {
            return self.find_default(id, &directory);
        };
        let is_usable = stored.is_active && directory.user(&stored.user).is_some();
        let opened = if is_usable { stored.open(id, &self.ring) } else { None };
        Some(AccessKey {
            opened: opened?.clone(),
            id: Arc::clone(id),
            user: Arc::clone(&stored.user),
            stored: Some(Arc::clone(stored)),
        })
    }

    fn find_default(&self, id: &str, directory: &Directory) -> Option<AccessKey> {
        if id != DEFAULT_ACCESS_KEY || !self.has_first_password(directory) {
            return None;
        }
        static DEFAULT: LazyLock<AccessKey> = LazyLock::new(|| {
            let opened = Opened::new(DEFAULT_ACCESS_KEY, GUEST, DEFAULT_ACCESS_KEY.into());
            AccessKey { id: DEFAULT_ACCESS_KEY.into(), user: GUEST.into(), opened, stored: None }
        });
        Some(DEFAULT.clone())
    }

    /// Whether guest is there and has the password that it was created with.
    fn has_first_password(&self, directory: &Directory) -> bool {
        let Some(guest) = directory.user(GUEST) else { return false };
        let mut known = self.first_password.lock();
        if let Some((hash, is_first)) = &*known
            && *hash == guest.password_hash
        {
            return *is_first;
        }
        let (hash, mut memory) = (guest.password_hash.clone(), HashMemory::default());
        let verified = self.hashing.verify(GUEST.as_bytes(), Some(&hash), &mut memory);
        memory.give_back();
        let is_first = verified.is_ok();
        // It is asked again if there was no memory for the hash.
        if verified != Err(AuthError::Unavailable) {
            *known = Some((hash, is_first));
        }
        is_first
    }

    /// Who signs with this key, as if logged in from `peer`.
    ///
    /// # Errors
    /// [`AuthError::LoopbackOnly`] if the user may not log in from there, [`AuthError::Refused`] if the user is
    /// not there any more.
    pub fn user(&self, key: &AccessKey, peer: &Peer) -> Result<Arc<dyn LoggedIn>, AuthError> {
        let user = self.owner(key, peer)?;
        let last_used = key.stored.as_ref().map_or(&*self.default_last_used, |key| &key.last_used);
        last_used.store(now_ms(), Ordering::Relaxed);
        Ok(user)
    }

    fn owner(&self, key: &AccessKey, peer: &Peer) -> Result<Arc<dyn LoggedIn>, AuthError> {
        let user = self.user_named(&key.user, peer)?;
        // Everybody knows the default key.
        allowed_from(key.stored.is_none(), peer.address.ip())?;
        Ok(user)
    }

    /// The user called `name`, as if logged in from `peer`.
    ///
    /// # Errors
    /// As [`AccessKeys::user`].
    pub fn user_named(&self, name: &str, peer: &Peer) -> Result<Arc<dyn LoggedIn>, AuthError> {
        let directory = self.directory.load();
        let user = directory.owner(name).ok_or(AuthError::Refused)?;
        allowed_from(directory.is_loopback_only(name, user), peer.address.ip())?;
        Ok(Arc::new(DirectoryUser::new(&name.into(), &self.directory)))
    }

    /// The user of the default key, if that key works from `peer`.
    pub fn default_user(&self, peer: &Peer) -> Option<Arc<dyn LoggedIn>> {
        let key = self.find(DEFAULT_ACCESS_KEY).filter(|key| key.stored.is_none())?;
        self.owner(&key, peer).ok()
    }

    /// The users who can have keys, with their policies and roles.
    pub fn directory(&self) -> &SharedDirectory {
        &self.directory
    }

    /// The setting of a new key.
    ///
    /// # Errors
    /// [`RingError`]
    pub fn made(&self, id: &str, user: &str, secret: &str) -> Result<Table, RingError> {
        // With key 0 the secret could not be read any more once the ring has two keys.
        self.ring.must_be_open()?;
        let sealed = self.ring.seal(PURPOSE, id, secret.as_bytes())?;
        Ok(table(user, Some(sealed), now_ms(), true))
    }

    /// The setting that says that the default key is revoked.
    pub fn default_revoked() -> Table {
        table(GUEST, None, now_ms(), false)
    }

    /// The setting of the key `id`, encrypted with the newest key of the ring; `None` if it is already, or
    /// if it cannot be decrypted.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn renewed(&self, id: &str, stored: &Table) -> Result<Option<Table>, RingError> {
        let Some(Value::Binary(sealed)) = stored.get("secret") else { return Ok(None) };
        let (newest, _) = self.ring.newest(PURPOSE);
        if sealed.first() == Some(&newest) {
            return Ok(None);
        }
        let Some(secret) = self.ring.open(PURPOSE, id, sealed) else { return Ok(None) };
        let sealed = self.ring.seal(PURPOSE, id, &secret)?;
        let mut renewed = stored.clone();
        for (name, value) in &mut renewed.0 {
            if name == "secret" {
                *value = Value::Binary(sealed.clone());
            }
        }
        Ok(Some(renewed))
    }

    /// Whether the secret of a stored key can be decrypted.
    pub fn is_readable(&self, id: &str, key: &StoredAccessKey) -> bool {
        key.open(id, &self.ring).is_some()
    }
}

fn table(user: &str, sealed: Option<Vec<u8>>, created: i64, is_active: bool) -> Table {
    let mut table = vec![
        entry("user", user),
        ("created".to_owned(), Value::Int(created)),
        ("active".to_owned(), Value::Bool(is_active)),
    ];
    table.extend(sealed.map(|sealed| ("secret".to_owned(), Value::Binary(sealed))));
    Table(table)
}

#[cfg(test)]
mod tests {
    use arc_swap::ArcSwap;
    use isthmus_model::{SettingKey, SettingKind};

    use super::*;
    use crate::User;
    use crate::password::test_hashing;

    struct World {
        directory: SharedDirectory,
        ring: KeyRing,
        keys: AccessKeys,
    }

    impl World {
        fn new() -> World {
            let directory = SharedDirectory::new(ArcSwap::default());
            let ring = KeyRing::new(b"secret", &[], true);
            let keys = AccessKeys::new(Arc::clone(&directory), ring.clone(), test_hashing());
            World { directory, ring, keys }
        }

        fn rotate(&self) {
            let table = Arc::new(self.ring.rotated(false).expect("made"));
            self.ring.follow(Some(&table));
        }

        fn set(&self, kind: SettingKind, name: &str, table: Option<Table>) {
            let (key, table) = (SettingKey::global(kind, name), table.map(Arc::new));
            let changes = [(&key, table.as_ref())];
            let changed = self.directory.load().changed(changes, |key, e| panic!("{key}: {e}"));
            self.directory.store(Arc::new(changed));
        }

        fn set_user(&self, name: &str, password: &str, loopback_only: bool) {
            let password_hash = test_hashing().hash(password.as_bytes()).expect("hashed");
            let user = User::new(password_hash, Vec::new(), loopback_only);
            self.set(SettingKind::User, name, Some(user.table()));
        }

        fn log_in(&self, id: &str, address: &str) -> Result<String, AuthError> {
            let key = self.keys.find(id).expect("a key");
            let peer = Peer::plain((address.parse::<std::net::IpAddr>().expect("an ip"), 1).into());
            self.keys.user(&key, &peer).map(|user| user.name().to_string())
        }
    }

    const LOCAL: &str = "127.0.0.1";
    const REMOTE: &str = "192.0.2.1";

    #[test]
    fn keys_work_for_as_long_as_they_and_their_user_are_there() {
        let world = World::new();
        assert_eq!(world.keys.made("k", "anna", "hush"), Err(RingError::Missing));
        world.rotate();
        let made = world.keys.made("k", "anna", "hush").expect("made");
        let Some(Value::Binary(sealed)) = made.get("secret") else { panic!("{made:?}") };
        assert!(!sealed.windows(4).any(|part| part == b"hush"));
        world.set(SettingKind::AccessKey, "k", Some(made.clone()));
        assert!(world.keys.find("k").is_none(), "there is no user");
        world.set_user("anna", "pw", false);
        let key = world.keys.find("k").expect("a key");
        assert_eq!((&*key.id, &*key.user, key.secret()), ("k", "anna", "hush"));
        assert!(!format!("{key:?} {:?}", world.directory.load()).contains("hush"));
        assert_eq!(world.log_in("k", REMOTE), Ok("anna".to_owned()));
        let used = |world: &World| {
            let directory = world.directory.load();
            directory.access_key("k").and_then(|(_, key)| key.last_used_ms())
        };
        assert!(used(&world).is_some());

        // A key under which it is stored may change, and nobody notices.
        for _ in 0..3 {
            world.rotate();
            let directory = world.directory.load_full();
            let stored = directory.access_key("k").map(|(_, stored)| stored.sealed.clone());
            let stored = table("anna", stored.expect("stored"), 1, true);
            let renewed = world.keys.renewed("k", &stored).expect("sealed").expect("renewed");
            assert_eq!(world.keys.renewed("k", &renewed), Ok(None));
            world.set(SettingKind::AccessKey, "k", Some(renewed));
            let now = world.keys.find("k").expect("a key");
            assert_eq!((now.secret(), now.revision()), ("hush", key.revision()));
            assert!(used(&world).is_some());
        }
        let other = world.keys.made("k", "anna", "psst").expect("made");
        world.set(SettingKind::AccessKey, "k", Some(other));
        assert_ne!(world.keys.find("k").expect("a key").revision(), key.revision());

        world.set_user("anna", "pw", true);
        assert_eq!(world.log_in("k", REMOTE), Err(AuthError::LoopbackOnly));
        assert!(world.log_in("k", LOCAL).is_ok());
        let StoredAccessKey { sealed, .. } = StoredAccessKey::read(&made).expect("read");
        world.set(SettingKind::AccessKey, "k", Some(table("anna", sealed, 1, false)));
        assert!(world.keys.find("k").is_none(), "it is not active");
        world.set(SettingKind::AccessKey, "k", None);
        assert!(world.keys.find("k").is_none());
    }

    #[test]
    fn keys_wait_for_the_ring_that_reads_them() {
        let world = World::new();
        world.rotate();
        world.set_user("anna", "pw", false);
        let made = world.keys.made("k", "anna", "hush").expect("made");
        world.set(SettingKind::AccessKey, "k", Some(made));
        let stored = KeyRing::new(b"other", &[], true).rotated(false).expect("made");
        // Before anybody has used the key, another ring takes the place of the first.
        let first = world.ring.rotated(false).expect("made");
        world.ring.follow(Some(&Arc::new(stored)));
        assert!(world.keys.find("k").is_none());
        assert_eq!(world.keys.made("l", "anna", "hush"), Err(RingError::Locked));
        world.ring.follow(Some(&Arc::new(first)));
        assert_eq!(world.keys.find("k").expect("a key").secret(), "hush");
    }

    #[test]
    fn everybody_knows_the_default_key() {
        let world = World::new();
        assert!(world.keys.find("test").is_none(), "there is no guest");
        world.set_user(GUEST, GUEST, false);
        let key = world.keys.find("test").expect("guest's");
        assert_eq!((key.secret(), &*key.user), ("test", GUEST));
        assert_eq!(world.log_in("test", LOCAL), Ok(GUEST.to_owned()));
        assert_eq!(world.log_in("test", REMOTE), Err(AuthError::LoopbackOnly));
        assert!(world.keys.find("Test").is_none() && world.keys.find("").is_none());
        assert!(world.keys.has_default());
        world.set_user(GUEST, "other", false);
        assert!(world.keys.find("test").is_none(), "he has another password");
        world.set_user(GUEST, GUEST, false);
        assert!(world.keys.find("test").is_some());
        world.set(SettingKind::AccessKey, "test", Some(AccessKeys::default_revoked()));
        assert!(world.keys.find("test").is_none(), "it was revoked");
    }
}
