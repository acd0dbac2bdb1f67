//! The key ring: the keys with which all nodes encrypt and sign what clients keep.
//!
//! It is a setting, and so replicated. There it is encrypted with a secret that is in no log, backup or
//! export: whoever has only a backup can decrypt nothing. It has two keys at the most. The newest one
//! encrypts; what the one before has encrypted can still be read.
//!
//! Where there is no ring yet, and where it cannot be decrypted, key 0 stands in for it. It is derived
//! from the secret, so nodes with the same secret have the same one.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use arc_swap::ArcSwap;
use aws_lc_rs::hmac;
use isthmus_broker::secrets::SecretKeys;
use isthmus_model::{SettingKey, SettingKind, Table, Value, unix_ms};
use thiserror::Error;

use crate::cipher::{decrypt, encrypt};

/// Keys in a ring: the newest, and the one before.
const KEYS_MAX: usize = 2;

/// Why there is no new key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RingError {
    /// The ring is encrypted with a secret that this node does not have.
    #[error(
        "the key ring is encrypted with a secret that this node does not have: give the node that \
         secret in auth.secret_file, or create a new ring with `isthmus keys rotate --discard`, \
         which revokes all access keys"
    )]
    Locked,
    /// The nodes have no secret in common.
    #[error(
        "the nodes have no secret in common: set cluster.token, or the same auth.secret_file on each"
    )]
    NoSecret,
    /// There is no ring yet.
    #[error("there is no key ring yet; try again in a moment")]
    Missing,
    /// The system gives no random numbers.
    #[error("cannot get random numbers from the system: {0}")]
    Random(#[from] getrandom::Error),
}

/// How the ring is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RingState {
    /// There is none yet.
    Missing,
    /// It is encrypted with a secret that this node does not have.
    Locked,
    /// The numbers of its keys, and when they were made, in milliseconds since 1970; newest first.
    Open(Vec<(u8, i64)>),
}

/// Keys that all nodes share: each purpose gets its own, derived from the newest secret of the ring.
/// Clones share it.
#[derive(Clone)]
pub struct KeyRing(Arc<Shared>);

struct Shared {
    /// The secrets that decrypt the ring. The first one encrypts it.
    secrets: Vec<hmac::Key>,
    /// Whether the other nodes have the first one, too.
    is_shared: bool,
    key_0: hmac::Key,
    ring: ArcSwap<Ring>,
}

/// The ring as it is stored, and what this node can read of it.
#[derive(Default)]
struct Ring {
    stored: Option<Arc<Table>>,
    /// Newest first. Empty without a ring, or if it is locked.
    keys: Vec<Key>,
    /// Whether an earlier secret encrypts it.
    is_old: bool,
}

struct Key {
    number: u8,
    created: i64,
    secret: [u8; 32],
    derives: hmac::Key,
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyRing").field(&self.state()).finish()
    }
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

fn derive(key: &hmac::Key, purpose: &str) -> [u8; 32] {
    let tag = hmac::sign(key, purpose.as_bytes());
    tag.as_ref().try_into().expect("HMAC-SHA256 makes 256 bits")
}

/// What encrypts the ring, made of a secret.
fn sealing_key(secret: &hmac::Key) -> [u8; 32] {
    derive(secret, "key ring")
}

impl Key {
    fn new(number: u8, created: i64, secret: [u8; 32]) -> Key {
        Key { number, created, derives: key(&secret), secret }
    }

    /// What the encrypted key belongs to: its number cannot be changed.
    fn context(number: u8) -> String {
        format!("key {number}")
    }

    fn read(sealing: &[u8; 32], value: &Value) -> Option<Key> {
        let Value::Map(table) = value else { return None };
        let Some(Value::Binary(sealed)) = table.get("sealed") else { return None };
        let number = number(table)?;
        let secret = decrypt(sealing, &Key::context(number), sealed)?;
        Some(Key::new(number, table.get("created")?.as_i64()?, secret.try_into().ok()?))
    }

    fn write(&self, sealing: &[u8; 32]) -> Result<Value, getrandom::Error> {
        let sealed = encrypt(sealing, &Key::context(self.number), &self.secret)?;
        Ok(Value::Map(Table(vec![
            ("number".to_owned(), Value::Int(self.number.into())),
            ("created".to_owned(), Value::Int(self.created)),
            ("sealed".to_owned(), Value::Binary(sealed)),
        ])))
    }
}

fn number(key: &Table) -> Option<u8> {
    u8::try_from(key.get("number")?.as_i64()?).ok()
}

/// The keys in a stored ring.
fn entries(stored: &Table) -> &[Value] {
    match stored.get("keys") {
        Some(Value::List(keys)) => keys,
        _ => &[],
    }
}

/// The keys of `stored`, if `secret` encrypts all of them.
fn open(secret: &hmac::Key, stored: &Table) -> Option<Vec<Key>> {
    let sealing = sealing_key(secret);
    let keys: Option<Vec<Key>> =
        entries(stored).iter().map(|key| Key::read(&sealing, key)).collect();
    keys.filter(|keys| !keys.is_empty())
}

pub(crate) fn now_ms() -> i64 {
    i64::try_from(unix_ms(SystemTime::now())).unwrap_or(i64::MAX)
}

impl KeyRing {
    /// A ring that `secret` encrypts; those in `earlier` only decrypt it. `is_shared` says whether all
    /// nodes have `secret`: without that there is only key 0, on each node another one.
    pub fn new(secret: &[u8], earlier: &[Vec<u8>], is_shared: bool) -> KeyRing {
        let first = key(secret);
        let key_0 = key(&derive(&first, "key 0"));
        let secrets = [first].into_iter().chain(earlier.iter().map(|secret| key(secret)));
        let secrets = secrets.collect();
        KeyRing(Arc::new(Shared { secrets, is_shared, key_0, ring: ArcSwap::default() }))
    }

    /// Under which setting it is stored.
    pub fn setting() -> SettingKey {
        SettingKey::global(SettingKind::KeyRing, "")
    }

    /// Takes over the ring that is stored now.
    pub fn follow(&self, stored: Option<&Arc<Table>>) {
        let is_same = match (&self.0.ring.load().stored, stored) {
            (Some(before), Some(now)) => Arc::ptr_eq(before, now),
            (None, None) => true,
            _ => false,
        };
        if is_same {
            return;
        }
        let ring = stored.map_or_else(Ring::default, |table| {
            let mut secrets = self.0.secrets.iter().enumerate();
            let opened = secrets.find_map(|(at, secret)| Some((at, open(secret, table)?)));
            let (at, keys) = opened.unwrap_or_default();
            Ring { stored: Some(Arc::clone(table)), keys, is_old: at > 0 }
        });
        self.0.ring.store(Arc::new(ring));
    }

    /// The key for new seals of `purpose` ("console cookies", "receipt handles" …), with the number that
    /// names it.
    pub fn newest(&self, purpose: &str) -> (u8, [u8; 32]) {
        match self.0.ring.load().keys.first() {
            Some(key) => (key.number, derive(&key.derives, purpose)),
            None => (0, self.of_secret(purpose)),
        }
    }

    /// The key with this number; `None` if it is not there any more.
    pub fn get(&self, purpose: &str, number: u8) -> Option<[u8; 32]> {
        let ring = self.0.ring.load();
        if number == 0 {
            // It is the key before the first one.
            return (ring.keys.len() < KEYS_MAX).then(|| self.of_secret(purpose));
        }
        let key = ring.keys.iter().find(|key| key.number == number)?;
        Some(derive(&key.derives, purpose))
    }

    /// A key for `purpose` that stays as it is when the ring gets another key: for names, which are no
    /// secrets.
    pub fn of_secret(&self, purpose: &str) -> [u8; 32] {
        derive(&self.0.key_0, purpose)
    }

    /// `plain`, encrypted with the newest key. It can be decrypted only with the same `context`.
    ///
    /// # Errors
    /// If the system gives no random numbers.
    pub fn seal(
        &self,
        purpose: &str,
        context: &str,
        plain: &[u8],
    ) -> Result<Vec<u8>, getrandom::Error> {
        let (number, key) = self.newest(purpose);
        let mut sealed = vec![number];
        sealed.extend(encrypt(&key, context, plain)?);
        Ok(sealed)
    }

    /// What [`KeyRing::seal`] has encrypted; `None` if it is something else, or its key is gone.
    pub fn open(&self, purpose: &str, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (number, sealed) = sealed.split_first()?;
        decrypt(&self.get(purpose, *number)?, context, sealed)
    }

    /// How it is.
    pub fn state(&self) -> RingState {
        let ring = self.0.ring.load();
        match (&ring.stored, &ring.keys[..]) {
            (None, _) => RingState::Missing,
            (Some(_), []) => RingState::Locked,
            (_, keys) => RingState::Open(keys.iter().map(|k| (k.number, k.created)).collect()),
        }
    }

    /// Checks that the next leader could decrypt what this node encrypts.
    ///
    /// # Errors
    /// Why it could not.
    pub fn must_be_shared(&self) -> Result<(), RingError> {
        match self.state() {
            // Even an open ring: the node may have created it while it was alone.
            _ if !self.0.is_shared => Err(RingError::NoSecret),
            RingState::Locked => Err(RingError::Locked),
            RingState::Open(_) | RingState::Missing => Ok(()),
        }
    }

    /// Refuses what must be readable for as long as there is a ring.
    ///
    /// # Errors
    /// Why there is no key for it.
    pub(crate) fn must_be_open(&self) -> Result<(), RingError> {
        self.must_be_shared()?;
        if self.state() == RingState::Missing { Err(RingError::Missing) } else { Ok(()) }
    }

    /// What is to be stored in place of the ring: the first one if there is none, and the same keys if an
    /// earlier secret encrypts them. `None` if it is as it should be.
    ///
    /// # Errors
    /// [`RingError`]
    pub fn repaired(&self) -> Result<Option<Table>, RingError> {
        let ring = self.0.ring.load();
        match (&ring.stored, &ring.keys[..]) {
            (None, _) => self.rotated(false).map(Some),
            (Some(_), []) => Err(RingError::Locked),
            (Some(_), keys) if ring.is_old && self.0.is_shared => {
                Ok(Some(self.encrypted(keys.iter())?))
            }
            _ => Ok(None),
        }
    }

    /// The ring with a new key, to be stored. A ring that this node cannot decrypt is replaced only if
    /// `discards` says so.
    ///
    /// # Errors
    /// [`RingError`]
    pub fn rotated(&self, discards: bool) -> Result<Table, RingError> {
        if !self.0.is_shared {
            return Err(RingError::NoSecret);
        }
        let ring = self.0.ring.load();
        if ring.stored.is_some() && ring.keys.is_empty() && !discards {
            return Err(RingError::Locked);
        }
        let stored = ring.stored.iter().flat_map(|stored| entries(stored));
        let mut numbers = stored.filter_map(|key| match key {
            Value::Map(key) => number(key),
            _ => None,
        });
        // The newest comes first. 0 is not in any ring.
        let number = numbers.next().unwrap_or(0).checked_add(1).unwrap_or(1);
        let mut secret = [0; 32];
        getrandom::fill(&mut secret)?;
        let new = Key::new(number, now_ms(), secret);
        self.encrypted([&new].into_iter().chain(&ring.keys).take(KEYS_MAX))
    }

    fn encrypted<'k>(&self, keys: impl Iterator<Item = &'k Key>) -> Result<Table, RingError> {
        let sealing = sealing_key(&self.0.secrets[0]);
        let keys = keys.map(|key| key.write(&sealing)).collect::<Result<_, _>>()?;
        Ok(Table(vec![("keys".to_owned(), Value::List(keys))]))
    }
}

/// The purpose of the keys that encrypt the secrets of bridges, upstreams and migrations.
const LINK_SECRETS: &str = "link secrets";

impl SecretKeys for KeyRing {
    fn is_shared(&self) -> bool {
        self.must_be_shared().is_ok()
    }

    fn encrypt(&self, context: &str, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(LINK_SECRETS, context, plain).ok()
    }

    fn decrypt(&self, context: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        self.open(LINK_SECRETS, context, sealed)
    }

    fn is_newest(&self, sealed: &[u8]) -> bool {
        sealed.first() == Some(&self.newest(LINK_SECRETS).0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores what is to be stored.
    fn store(ring: &KeyRing, table: Table) -> Arc<Table> {
        let table = Arc::new(table);
        ring.follow(Some(&table));
        table
    }

    fn numbers(ring: &KeyRing) -> Vec<u8> {
        match ring.state() {
            RingState::Open(keys) => keys.into_iter().map(|(number, _)| number).collect(),
            state => panic!("{state:?}"),
        }
    }

    #[test]
    fn what_the_key_before_has_sealed_can_be_read() {
        let ring = KeyRing::new(b"secret", &[], true);
        let seal = |text: &str| ring.seal("cookies", "anna", text.as_bytes()).expect("sealed");
        let read = |sealed: &[u8]| ring.open("cookies", "anna", sealed);
        let mut sealed = vec![seal("0")];
        for (text, expected) in [("1", vec![1]), ("2", vec![2, 1]), ("3", vec![3, 2])] {
            let table = match text {
                "1" => ring.repaired().expect("made").expect("the first ring"),
                _ => ring.rotated(false).expect("made"),
            };
            store(&ring, table);
            assert_eq!(ring.repaired(), Ok(None));
            assert_eq!(numbers(&ring), expected);
            sealed.push(seal(text));
            let (old, last) = sealed.split_at(sealed.len() - 2);
            assert!(last.iter().all(|sealed| read(sealed).is_some()), "{text}");
            assert!(old.iter().all(|sealed| read(sealed).is_none()), "{text}");
        }
        let last = &sealed[3];
        assert_eq!(read(last).as_deref(), Some(&b"3"[..]));
        assert_eq!(ring.open("cookies", "bert", last), None);
        assert_eq!(ring.open("handles", "anna", last), None);
        assert_eq!((read(&last[..9]), read(&[])), (None, None));
    }

    #[test]
    fn only_nodes_with_the_secret_read_the_ring() {
        let first = KeyRing::new(b"secret", &[], true);
        let stored = store(&first, first.rotated(false).expect("made"));
        let second = KeyRing::new(b"secret", &[], true);
        assert_eq!(first.of_secret("a"), second.of_secret("a"));
        assert_ne!(first.newest("a"), second.newest("a"));
        second.follow(Some(&stored));
        assert_eq!(first.newest("a"), second.newest("a"));

        let other = KeyRing::new(b"other", &[], true);
        other.follow(Some(&stored));
        assert_eq!(other.state(), RingState::Locked);
        assert_eq!(other.newest("a"), (0, other.of_secret("a")), "it works without the ring");
        assert_eq!(other.repaired(), Err(RingError::Locked));
        assert_eq!(other.rotated(false), Err(RingError::Locked));
        store(&other, other.rotated(true).expect("made"));
        assert_eq!(numbers(&other), [2], "what the lost keys have sealed is not taken for its own");
    }

    #[test]
    fn another_secret_takes_over() {
        let old = KeyRing::new(b"old", &[], true);
        let stored = store(&old, old.rotated(false).expect("made"));
        let new = KeyRing::new(b"new", &[b"old".to_vec()], true);
        new.follow(Some(&stored));
        assert_eq!(new.newest("a"), old.newest("a"));
        let table = new.repaired().expect("written").expect("encrypted with the new secret");
        let stored = store(&new, table);
        assert_eq!(new.repaired(), Ok(None));
        let next = KeyRing::new(b"new", &[], true);
        next.follow(Some(&stored));
        assert_eq!(next.newest("a"), old.newest("a"));
    }

    #[test]
    fn nodes_without_a_common_secret_have_no_ring() {
        let ring = KeyRing::new(b"of this node", &[], false);
        assert_eq!(ring.repaired(), Err(RingError::NoSecret));
        assert_eq!(ring.newest("a").0, 0);
    }

    #[test]
    fn secrets_are_stored_only_if_the_next_leader_can_read_them() {
        let alone = KeyRing::new(b"secret", &[], true);
        assert_eq!(alone.must_be_shared(), Ok(()));
        let stored = store(&alone, alone.rotated(false).expect("made"));
        for (ring, error) in [
            (KeyRing::new(b"secret", &[], false), RingError::NoSecret),
            (KeyRing::new(b"other", &[], true), RingError::Locked),
        ] {
            ring.follow(Some(&stored));
            assert_eq!((ring.must_be_shared(), ring.must_be_open()), (Err(error), Err(error)));
        }
    }

    #[test]
    fn numbers_begin_again_without_0() {
        let ring = KeyRing::new(b"secret", &[], true);
        for _ in 0..256 {
            store(&ring, ring.rotated(false).expect("made"));
        }
        assert_eq!(numbers(&ring), [1, 255]);
    }
}
