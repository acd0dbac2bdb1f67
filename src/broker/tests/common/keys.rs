//! Brokers with encryption at rest.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::storage::encryption::{
    EncryptionOptions, LocalMasterKey, Mode, Randomness, Secret, stored_keys, unlock, usage,
};
use isthmus_broker::storage::{Error, SharedStorage, SimStorage, Storage};
use isthmus_broker::{EncryptionStatus, RecoveryError};

use super::{Node, Setup, with_timeout};

/// The fixtures need this key.
const MASTER_KEY: &[u8; 32] = b"a master key only for the tests.";

/// The master key of the tests. It panics if one key and nonce cover two texts.
pub(crate) struct Keys(Randomness);

impl Keys {
    pub(crate) fn new(seed: u64) -> Keys {
        Keys(Randomness::simulated(seed))
    }

    pub(crate) fn encrypted_texts(&self) -> usize {
        self.0.encrypted_texts()
    }

    pub(crate) fn unlock(
        &self,
        storage: SharedStorage,
        mode: Mode,
    ) -> Result<SharedStorage, Error> {
        let secret = Secret::from_bytes(MASTER_KEY).unwrap();
        let master = Arc::new(LocalMasterKey::new(secret, Vec::new(), self.0.clone()));
        unlock(storage, EncryptionOptions { master, mode, randomness: self.0.clone(), now_ms: 0 })
    }

    /// Starts a broker with the usual setup.
    pub(crate) fn start(&self, storage: SharedStorage, mode: Mode) -> Result<Node, RecoveryError> {
        Setup::default().start(self.unlock(storage, mode)?)
    }
}

/// Waits for a status of which `is_wanted` is true.
pub(crate) async fn status_when(
    node: &Node,
    is_wanted: impl Fn(&EncryptionStatus) -> bool,
) -> EncryptionStatus {
    let poll = async {
        loop {
            match node.broker.encryption_status().await {
                Ok(status) if is_wanted(&status) => return status,
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    };
    with_timeout(poll).await
}

/// Waits until no file is outdated and no earlier key is left.
pub(crate) async fn converted(node: &Node) -> EncryptionStatus {
    let status = status_when(node, |status| !status.is_converting).await;
    assert_eq!(status.outdated.files, 0, "{status:?}");
    status
}

fn any_file(sim: &SimStorage, is_in: impl Fn(&[u8]) -> bool) -> Option<String> {
    sim.list().unwrap().into_iter().find(|name| is_in(&sim.contents(name).unwrap()))
}

/// Whether any file contains `marker`.
pub(crate) fn has_plaintext(sim: &SimStorage, marker: &[u8]) -> bool {
    any_file(sim, |bytes| bytes.windows(marker.len()).any(|at| at == marker)).is_some()
}

/// Checks that one key covers everything, and that no file has a body, also after a power cut. The
/// bodies of the tests are padded with equal bytes.
pub(crate) fn assert_encrypted(sim: &SimStorage) {
    let is_padding = |run: &[u8]| run[0] != 0 && run.len() >= 32;
    for copy in [sim.fork(), sim.crash(sim.operations())] {
        assert_eq!(any_file(&copy, |bytes| bytes.chunk_by(u8::eq).any(is_padding)), None);
        let stored = stored_keys(&copy).unwrap().unwrap();
        let usage = usage(&copy, &|_| None).unwrap();
        assert_eq!(usage.outside(stored.active().map(|key| key.id)).files, 0, "{usage:?}");
    }
}
