//! Master keys, data keys and the file that has them.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use super::{encrypted, files, fill, master, open, read_all, secret, unlock_with, used};
use crate::common::{shared, tiny};
use isthmus_storage::{
    Error, Log, SimStorage, Storage,
    encryption::{
        KeyError, KeyId, LocalMasterKey, MasterKey, Mode, Randomness, Secret, Wrapping, active_key,
        is_encrypted,
    },
    fs::Fault,
    pages::{PageOptions, PageWriter},
    small,
};

/// A key service that may be down, or may lack permission to decrypt.
#[derive(Default)]
struct Service {
    is_down: AtomicBool,
    cannot_decrypt: bool,
}

impl Service {
    fn key(&self) -> Result<Arc<dyn MasterKey>, KeyError> {
        match self.is_down.load(Ordering::Relaxed) {
            true => Err(KeyError::Unavailable("down".into())),
            false => Ok(master(&[1], &Randomness::system())),
        }
    }
}

impl MasterKey for Service {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        self.key()?.wrap(id, secret)
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        if self.cannot_decrypt {
            return Err(KeyError::Refused("denied".into()));
        }
        self.key()?.unwrap(id, wrapping)
    }

    fn is_current(&self, _: &Wrapping) -> bool {
        true
    }
}

#[test]
fn a_wrong_or_missing_key_changes_nothing() {
    let sim = SimStorage::new(1);
    let pages = fill(&encrypted(&sim));
    let [ours, theirs] = ["checkpoint-1.ckp.tmp", "notes.tmp"];
    sim.create(ours).unwrap();
    sim.create(theirs).unwrap();
    let before = files(&sim);
    for mode in [Mode::Encrypt, Mode::Decrypt, Mode::ReadOnly] {
        let Err(Error::Key(KeyError::Refused(why))) = open(&sim, &[2, 3], mode) else { panic!() };
        for key in 1..=3 {
            assert!(why.contains(&LocalMasterKey::name_of(&secret(key))), "{why}");
        }
    }
    let missing = Log::open(shared(&sim), tiny()).unwrap_err();
    assert!(matches!(missing, Error::Encrypted { .. }), "{missing}");
    open(&sim, &[2, 1], Mode::ReadOnly).unwrap();
    assert!(files(&sim) == before);
    read_all(&encrypted(&sim), &pages).unwrap();
    assert!(sim.open(ours).is_err() && sim.open(theirs).is_ok());
}

#[test]
fn one_copy_of_the_keys_is_enough_and_lost_keys_are_not_replaced() {
    let sim = SimStorage::new(1);
    let pages = fill(&encrypted(&sim));
    for name in ["KEYS", "KEYS.copy"] {
        assert!(sim.flip_bit(name, 30, 0));
        read_all(&encrypted(&sim), &pages).unwrap();
        sim.remove(name).unwrap();
        read_all(&encrypted(&sim), &pages).unwrap();
        assert_eq!(sim.contents("KEYS"), sim.contents("KEYS.copy"));
    }
    sim.remove("KEYS").unwrap();
    let full = sim.fork();
    full.inject(2, Fault::Enospc);
    read_all(&encrypted(&full), &pages).unwrap();
    assert_eq!(full.contents("KEYS"), None, "the disk was full");
    sim.remove("KEYS.copy").unwrap();
    let before = files(&sim);
    for mode in [Mode::Encrypt, Mode::Decrypt] {
        let refused = open(&sim, &[1], mode).map(drop).unwrap_err();
        assert!(refused.to_string().starts_with("KEYS is damaged"), "{refused}");
    }
    assert!(matches!(Log::open(shared(&sim), tiny()), Err(Error::Encrypted { .. })));
    assert!(files(&sim) == before);
}

#[test]
fn keys_of_another_directory_never_replace_the_right_ones() {
    let (sim, other) = (SimStorage::new(1), SimStorage::new(2));
    let pages = fill(&encrypted(&sim));
    encrypted(&other).keyring().unwrap().rotate_data_key(9).unwrap();
    let foreign = small::read(&other, "KEYS").unwrap().unwrap();
    for name in ["KEYS", "KEYS.copy"] {
        small::write(&sim, name, &foreign).unwrap();
        read_all(&encrypted(&sim), &pages).unwrap();
        assert_eq!(sim.contents("KEYS"), sim.contents("KEYS.copy"));
    }
    // A damaged copy may still be of use to an expert.
    small::write(&sim, "KEYS", &foreign).unwrap();
    assert!(sim.flip_bit("KEYS.copy", 0, 0));
    let before = files(&sim);
    assert!(matches!(open(&sim, &[2, 1], Mode::Encrypt), Err(Error::UnknownKey { .. })));
    assert!(files(&sim) == before);
}

#[test]
fn rotating_the_master_key_rewrites_only_the_keys() {
    let sim = SimStorage::new(1);
    let pages = fill(&encrypted(&sim));
    let before = files(&sim);
    open(&sim, &[2, 1], Mode::Encrypt).unwrap();
    let changed = files(&sim).into_iter().filter(|(name, bytes)| before[name] != *bytes);
    assert_eq!(changed.map(|(name, _)| name).collect::<Vec<_>>(), ["KEYS", "KEYS.copy"]);
    assert!(open(&sim, &[1], Mode::Encrypt).is_err());
    read_all(&open(&sim, &[2], Mode::Encrypt).unwrap(), &pages).unwrap();
}

#[test]
fn only_starts_and_rotations_need_the_key_service() {
    let (sim, service) = (SimStorage::new(1), Arc::new(Service::default()));
    let storage = unlock_with(&sim, service.clone(), Mode::Encrypt, &Randomness::system()).unwrap();
    let keyring = storage.keyring().unwrap();
    let key = keyring.rotate_data_key(9).unwrap();
    service.is_down.store(true, Ordering::Relaxed);
    assert!(matches!(keyring.rotate_data_key(9), Err(Error::Key(KeyError::Unavailable(_)))));
    assert!(matches!(keyring.rotate_master_key(), Err(Error::Key(KeyError::Unavailable(_)))));
    assert_eq!(active_key(&storage), Some(key));
    read_all(&storage, &fill(&storage)).unwrap();
    assert!(keyring.retire().unwrap());
    let backup = SimStorage::new(2);
    let pages = fill(&keyring.share_with(shared(&backup)).unwrap());
    read_all(&encrypted(&backup), &pages).unwrap();
}

#[test]
fn a_key_that_cannot_be_unwrapped_is_not_stored() {
    let sim = SimStorage::new(1);
    let service = Arc::new(Service { cannot_decrypt: true, ..Service::default() });
    assert!(unlock_with(&sim, service, Mode::Encrypt, &Randomness::system()).is_err());
    assert_eq!(sim.list().unwrap(), [""; 0]);
}

#[test]
fn a_key_stays_while_a_file_is_being_written_with_it() {
    let storage = encrypted(&SimStorage::new(1));
    let keyring = storage.keyring().unwrap();
    let writer = PageWriter::create(&storage, 1, PageOptions::default()).unwrap();
    keyring.rotate_data_key(9).unwrap();
    assert!(!keyring.retire().unwrap());
    drop(writer.finish().unwrap());
    assert!(!keyring.retire().unwrap());
    isthmus_storage::pages::remove(&storage, [1]).unwrap();
    assert!(keyring.retire().unwrap());
    assert_eq!(keyring.stored().keys.len(), 1);
}

#[test]
fn the_number_of_keys_is_limited() {
    let storage = encrypted(&SimStorage::new(1));
    let rotate = || storage.keyring().unwrap().rotate_data_key(9);
    (1..8).for_each(|_| assert!(rotate().is_ok()));
    assert!(rotate().unwrap_err().to_string().contains("limit"));
}

#[test]
fn disabling_ends_with_a_plain_directory() {
    let sim = SimStorage::new(1);
    Log::open(encrypted(&sim), tiny()).unwrap().0.close().unwrap();
    let storage = open(&sim, &[1], Mode::Decrypt).unwrap();
    let keyring = storage.keyring().unwrap();
    assert!(keyring.rotate_data_key(9).is_err());
    assert!(!keyring.retire().unwrap());
    let pages = fill(&storage);
    assert!(keyring.retire().unwrap());
    assert!(!is_encrypted(&sim).unwrap() && used(&sim).keys.is_empty());
    read_all(&shared(&sim), &pages).unwrap();
    assert!(open(&sim, &[2], Mode::Decrypt).unwrap().keyring().is_none());
}
