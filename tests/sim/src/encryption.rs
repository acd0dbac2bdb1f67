//! Encryption at rest: the keys of each node, and the operator who changes them.

mod backlog;
mod checks;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_storage::encryption::{
    EncryptionOptions, KeyError, KeyId, LocalMasterKey, MasterKey, Mode, Randomness, Secret,
    Wrapping, is_encrypted,
};
use isthmus_storage::fs::{Fault, Rng};
use isthmus_storage::{Error as StorageError, SimStorage};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::backlog::Backlog;
pub(crate) use self::checks::{check_disks, convert_while_idle};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::oracle::Violation;
use crate::run::Faults;

/// How long a healthy cluster may take until all members have all entries.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How much was done with encryption.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EncryptionTally {
    /// Records, pages and blocks that were encrypted, each with its own key and nonce.
    pub texts: u64,
    /// Restarts that enabled encryption.
    pub enabled: u64,
    /// Restarts that disabled it.
    pub disabled: u64,
    /// Rotations of a data key.
    pub data_keys: u64,
    /// Rotations of a master key.
    pub master_keys: u64,
    /// Rotations that failed because the key service was down.
    pub unavailable: u64,
    /// Nodes that stopped during a conversion.
    pub interrupted: u64,
    /// Encrypted disks without plaintext.
    pub encrypted_disks: u64,
    /// Plain disks on which the same search found plaintext.
    pub plain_disks: u64,
}

impl EncryptionTally {
    pub(crate) fn and(self, other: EncryptionTally) -> EncryptionTally {
        EncryptionTally {
            texts: self.texts + other.texts,
            enabled: self.enabled + other.enabled,
            disabled: self.disabled + other.disabled,
            data_keys: self.data_keys + other.data_keys,
            master_keys: self.master_keys + other.master_keys,
            unavailable: self.unavailable + other.unavailable,
            interrupted: self.interrupted + other.interrupted,
            encrypted_disks: self.encrypted_disks + other.encrypted_disks,
            plain_disks: self.plain_disks + other.plain_disks,
        }
    }
}

/// The master keys of one node.
struct KeyService {
    /// Oldest first; the last one is current.
    masters: Mutex<Vec<Secret>>,
    is_down: AtomicBool,
    randomness: Randomness,
}

impl KeyService {
    fn keys(&self) -> LocalMasterKey {
        let mut previous = self.masters.lock().clone();
        let current = previous.pop().expect("the current master key is never removed");
        LocalMasterKey::new(current, previous, self.randomness.clone())
    }

    fn reach(&self) -> Result<LocalMasterKey, KeyError> {
        match self.is_down.load(Ordering::Relaxed) {
            true => Err(KeyError::Unavailable("the key service is down".to_owned())),
            false => Ok(self.keys()),
        }
    }

    fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    /// Destroys the master keys before `key`.
    fn destroy_before(&self, key: &Secret) {
        let mut masters = self.masters.lock();
        let at = masters.iter().position(|master| master.expose() == key.expose());
        masters.drain(..at.unwrap_or(0));
    }
}

impl MasterKey for KeyService {
    fn wrap(&self, id: KeyId, secret: &Secret) -> Result<Wrapping, KeyError> {
        self.reach()?.wrap(id, secret)
    }

    fn unwrap(&self, id: KeyId, wrapping: &Wrapping) -> Result<Secret, KeyError> {
        self.reach()?.unwrap(id, wrapping)
    }

    fn is_current(&self, wrapping: &Wrapping) -> bool {
        self.keys().is_current(wrapping)
    }
}

/// The configuration of one node.
struct NodeKeys {
    is_enabled: bool,
    /// Whether `is_enabled` has changed since the last start.
    is_switched: bool,
    service: Arc<KeyService>,
    /// The data key under which its disk was last searched for plaintext.
    inspected: Option<KeyId>,
}

/// The encryption of all nodes of a run.
pub(crate) struct Encryption {
    rng: Rng,
    /// One for the whole run, because it checks that no key and nonce are used twice.
    randomness: Randomness,
    nodes: BTreeMap<usize, NodeKeys>,
    tally: Arc<Mutex<EncryptionTally>>,
}

impl Encryption {
    pub(crate) fn new(rng: &mut Rng) -> Encryption {
        Encryption {
            rng: Rng::new(rng.next_u64()),
            randomness: Randomness::simulated(rng.next_u64()),
            nodes: BTreeMap::new(),
            tally: Arc::default(),
        }
    }

    pub(crate) fn tally(&self) -> EncryptionTally {
        EncryptionTally { texts: self.randomness.encrypted_texts() as u64, ..*self.tally.lock() }
    }

    fn of(&mut self, node: usize) -> &mut NodeKeys {
        self.nodes.entry(node).or_insert_with(|| NodeKeys {
            is_enabled: self.rng.chance(50),
            is_switched: false,
            service: Arc::new(KeyService {
                masters: Mutex::new(vec![Secret::generate(&self.randomness)]),
                is_down: AtomicBool::new(false),
                randomness: self.randomness.clone(),
            }),
            inspected: None,
        })
    }

    /// How `node` opens `disk` at its next start; `None` without a master key. If `power_fails`, the
    /// power may be cut while encryption is being enabled or disabled.
    pub(crate) fn starting(
        &mut self,
        node: usize,
        disk: &SimStorage,
        power_fails: bool,
    ) -> Option<EncryptionOptions> {
        if std::mem::take(&mut self.of(node).is_switched) && power_fails {
            aim_power_cut(disk, &mut self.rng);
        }
        let randomness = self.randomness.clone();
        let keys = self.of(node);
        keys.service.set_down(false);
        let mode = match keys.is_enabled {
            true => Mode::Encrypt,
            false if is_encrypted(&disk.fork()).unwrap_or(true) => Mode::Decrypt,
            false => return None,
        };
        let master = Arc::clone(&keys.service) as _;
        Some(EncryptionOptions { master, mode, randomness, now_ms: 0 })
    }

    /// A start has wrapped all data keys with the current master key, so the others can go.
    pub(crate) fn started(&mut self, node: usize) {
        let mut masters = self.of(node).service.masters.lock();
        let previous = masters.len() - 1;
        masters.drain(..previous);
    }

    pub(crate) fn stopped(&self, node: &Node) {
        self.tally.lock().interrupted += u64::from(node.is_converting());
    }

    /// How to read the disk of `node` without disturbing it.
    pub(crate) fn for_reading(&self, node: usize) -> Option<LocalMasterKey> {
        self.nodes.get(&node).map(|keys| keys.service.keys())
    }

    /// Enables or disables encryption from the next start on.
    fn switch(&mut self, node: usize) {
        let keys = self.of(node);
        (keys.is_enabled, keys.is_switched) = (!keys.is_enabled, true);
        let is_enabled = keys.is_enabled;
        tracing::info!(node, is_enabled, "switching encryption");
        let tally = &mut *self.tally.lock();
        *if is_enabled { &mut tally.enabled } else { &mut tally.disabled } += 1;
    }
}

/// Sometimes cuts the power within the change of `KEYS`, the checkpoint or the rewrites that follow.
fn aim_power_cut(disk: &SimStorage, rng: &mut Rng) {
    if let Some(operations) = [15, 80, 300].get(rng.below(6) as usize) {
        disk.inject(disk.operations() + rng.below(*operations), Fault::PowerCut);
    }
}

/// Changes keys and settings of random nodes. The next fault hits the conversions that this starts.
pub(crate) async fn operate(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
    faults: Faults,
) -> Result<(), Violation> {
    for _ in 0..2 {
        // A node that restarts forgets what a node with a lost tail had acknowledged.
        if faults == Faults::LostTails && cluster.wait_until_replicated(TIMEOUT).await?.is_none() {
            return Ok(());
        }
        let node = rng.below(cluster.nodes() as u64) as usize;
        let Some(encryption) = &mut cluster.encryption else { return Ok(()) };
        let is_enabled = encryption.of(node).is_enabled;
        if rng.chance(if is_enabled { 15 } else { 70 }) {
            encryption.switch(node);
            cluster.end(node, false, Duration::from_millis(rng.below(200)));
        } else if is_enabled {
            rotate(cluster, node, rng);
        }
        cluster.run_until(Instant::now() + Duration::from_millis(rng.below(500))).await?;
    }
    Ok(())
}

/// Starts the rotation of a data key or a master key, which may fail.
fn rotate(cluster: &mut Cluster<'_>, number: usize, rng: &mut Rng) {
    let (running, disk) = (cluster.running.clone(), cluster.disk(number));
    let Some((node, encryption)) = running.get(number).zip(cluster.encryption.as_mut()) else {
        return;
    };
    let (service, tally) =
        (Arc::clone(&encryption.of(number).service), Arc::clone(&encryption.tally));
    let master = rng.chance(30).then(|| Secret::generate(&encryption.randomness));
    tracing::info!(node = number, is_master = master.is_some(), "rotating a key");
    service.masters.lock().extend(master.clone());
    service.set_down(rng.chance(15));
    if cluster.setup.power_fails {
        aim_power_cut(&disk, rng);
    }
    tokio::spawn(async move {
        let rotated = match &master {
            Some(_) => node.broker.rotate_master_key().await.map(drop),
            None => node.broker.rotate_data_key().await.map(drop),
        };
        // A killed node has written to a disk that is no longer used.
        if !running.get(number).is_some_and(|now| Arc::ptr_eq(&now, &node)) {
            return;
        }
        let mut tally = tally.lock();
        match (rotated, master) {
            (Ok(()), Some(master)) => {
                service.destroy_before(&master);
                tally.master_keys += 1;
            }
            (Ok(()), None) => tally.data_keys += 1,
            (Err(StorageError::Key(KeyError::Unavailable(_))), _) => tally.unavailable += 1,
            (Err(error), _) => tracing::info!(node = number, %error, "the rotation failed"),
        }
    });
}
