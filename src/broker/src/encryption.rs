//! Encryption at rest in a running broker: its status, key rotation, and the job that replaces
//! outdated files. Everything here concerns one node; `isthmus_storage::encryption` has the keys.
//!
//! The log moves to a new segment by itself. The job then:
//! 1. asks for a checkpoint and a purge, which remove the outdated segments and checkpoint;
//! 2. rewrites each outdated page file under its own name, so the ledger does not change;
//! 3. drops the keys that are no longer used.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_model::unix_ms;
use isthmus_storage::encryption::{
    Coverage, KeyError, KeyId, Keyring, StoredKey, Usage, active_key, recovery_key_name, usage,
};
use isthmus_storage::fs::Pace;
use isthmus_storage::pages::{self, PageFile};
use isthmus_storage::threads::{Sender, Threads};
use isthmus_storage::{Error, SharedStorage};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::broker::OnFailure;
use crate::checkpointer::is_final;
use crate::driver::Driver;
use crate::engine::Input;
use crate::pager::Pager;
use crate::pressure::Pressure;
use crate::rounds::Rounds;

/// The pause between passes while files are outdated.
const PASS_EVERY: Duration = Duration::from_millis(500);

/// The pause after a failed pass, as on a full disk.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// After this long a purge is requested again. Consensus postpones it while a follower catches up.
const PURGE_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Which keys cover the files of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncryptionStatus {
    /// The data key of new files; `None` if they are plain.
    pub active: Option<KeyId>,
    /// The data keys and their files, oldest first. A plain node has none.
    pub keys: Vec<(StoredKey, Coverage)>,
    /// The name of the recovery key that opens the data.
    pub recovery_key: Option<String>,
    /// The files that are not encrypted.
    pub plain: Coverage,
    /// The files that are still to be replaced.
    pub outdated: Coverage,
    /// Whether files are being replaced, or keys are still to be dropped.
    pub is_converting: bool,
    /// Why replacing files fails, if it does. It is retried.
    pub error: Option<String>,
}

/// The encryption of one node.
pub(crate) struct Encryption {
    storage: SharedStorage,
    pager: Arc<Pager>,
    threads: Threads,
    driver: Weak<dyn Driver>,
    on_failure: Arc<OnFailure>,
    /// Held during a change of keys. The keyring's own lock would block a simulation.
    changing: Arc<tokio::sync::Mutex<()>>,
    rotated: Notify,
    /// The entry up to which the log is to be purged, after a new checkpoint.
    purge: Mutex<Option<u64>>,
    error: Mutex<Option<String>>,
}

impl Encryption {
    pub(crate) fn new(
        storage: SharedStorage,
        pager: Arc<Pager>,
        threads: Threads,
        driver: Weak<dyn Driver>,
        on_failure: Arc<OnFailure>,
    ) -> Encryption {
        Encryption {
            storage,
            pager,
            threads,
            driver,
            on_failure,
            changing: Arc::default(),
            rotated: Notify::new(),
            purge: Mutex::default(),
            error: Mutex::default(),
        }
    }

    pub(crate) fn active(&self) -> Option<KeyId> {
        active_key(&*self.storage)
    }

    /// The broker stops.
    pub(crate) fn close(&self) {
        self.storage.keyring().into_iter().for_each(Keyring::close);
    }

    /// Takes the request for a checkpoint, and a purge up to the returned entry.
    pub(crate) fn take_purge(&self) -> Option<u64> {
        self.purge.lock().take()
    }

    pub(crate) async fn status(&self) -> Result<EncryptionStatus, Error> {
        // First, so that finished work is never shown with the files from before.
        let stored = self.storage.keyring().map(Keyring::stored);
        let usage = self.usage().await?;
        let recovery_key = match stored {
            Some(_) => self.on_storage(|storage| Ok(recovery_key_name(&**storage))).await?,
            None => None,
        };
        let is_converting = stored.as_ref().is_some_and(|stored| !stored.is_settled());
        let stored = stored.unwrap_or_default();
        let active = stored.active().map(|key| key.id);
        let covered = |key: StoredKey| {
            let files = usage.keys.get(&key.id).copied().unwrap_or_default();
            (key, files)
        };
        Ok(EncryptionStatus {
            active,
            keys: stored.keys.into_iter().map(covered).collect(),
            recovery_key,
            plain: usage.plain,
            outdated: usage.outside(active),
            is_converting,
            error: self.error.lock().clone(),
        })
    }

    pub(crate) async fn test_master_key(&self) -> Result<(), Error> {
        self.on_storage(|storage| Ok(storage.keyring().map_or(Ok(()), Keyring::test_master_key)?))
            .await
    }

    pub(crate) async fn rotate_data_key(self: &Arc<Self>) -> Result<KeyId, Error> {
        let now_ms = unix_ms(self.threads.wall_clock());
        let this = Arc::clone(self);
        // All in one piece, because the caller may stop waiting.
        let rotate = move |keyring: &Keyring| {
            let key = keyring.rotate_data_key(now_ms)?;
            tracing::info!(%key, "rotated the data key");
            this.rotated.notify_one();
            Ok(key)
        };
        self.change(rotate).await
    }

    pub(crate) async fn rotate_master_key(&self) -> Result<String, Error> {
        let rotate = |keyring: &Keyring| {
            let master_key = keyring.rotate_master_key()?;
            tracing::info!(%master_key, "encrypted the data keys with the current master key");
            Ok(master_key)
        };
        self.change(rotate).await
    }

    async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Keyring) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let guard = Arc::clone(&self.changing).lock_owned().await;
        self.on_storage(move |storage| {
            let _guard = guard;
            let plain = "this node is not encrypted: configure a master key in [encryption]";
            change(storage.keyring().ok_or_else(|| KeyError::Refused(plain.to_owned()))?)
        })
        .await
    }

    async fn usage(&self) -> Result<Usage, Error> {
        let pager = Arc::clone(&self.pager);
        self.on_storage(move |storage| usage(&**storage, &|n| pager.files([n]).pop())).await
    }

    /// Does `work` where it may block. If the disk fails, nothing is confirmed any more.
    async fn on_storage<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SharedStorage) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let storage = SharedStorage::clone(&self.storage);
        let (driver, on_failure) = (Weak::clone(&self.driver), Arc::clone(&self.on_failure));
        let work = move || {
            let result = work(&storage);
            if let Some(error) = result.as_ref().err().filter(|error| is_final(error)).cloned()
                && let Some(driver) = driver.upgrade()
            {
                driver.submit(Input::Inspect(Box::new(move |engine| {
                    on_failure.handle(engine, error)
                })));
            }
            result
        };
        blocking(&self.threads, "encryption", work).await.unwrap_or(Err(Error::Stopped))
    }

    fn is_settled(&self) -> bool {
        self.storage.keyring().is_none_or(|keyring| keyring.stored().is_settled())
    }
}

/// The job that replaces outdated files.
pub(crate) struct Conversion {
    pub(crate) encryption: Arc<Encryption>,
    pub(crate) pressure: Arc<Pressure>,
    pub(crate) rounds: Rounds,
    /// True once the broker stops; gone if it was dropped.
    pub(crate) stop: watch::Receiver<bool>,
    /// Held while anything is written, so that a stop waits for it.
    pub(crate) running: Sender<()>,
}

impl Conversion {
    /// Works until the broker stops or the disk fails.
    pub(crate) async fn run(self) {
        let mut stop = self.stop.clone();
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.work() => {}
        }
    }

    async fn work(&self) {
        let encryption = &*self.encryption;
        loop {
            while encryption.is_settled() {
                encryption.rotated.notified().await;
            }
            let action = if encryption.active().is_some() { "encrypting" } else { "decrypting" };
            tracing::info!("{action} existing files in the background");
            let mut requested = None;
            while !encryption.is_settled() {
                // The damaged copy needs its files and keys until it is replaced.
                if encryption.on_failure.is_repairing() {
                    tokio::time::sleep(PASS_EVERY).await;
                    continue;
                }
                let error = match self.pass(&mut requested).await {
                    Err(error) if encryption.on_failure.is_repairable(&error) => error.damage(),
                    Err(error) if is_final(&error) => return,
                    result => result.err().map(|error| error.to_string()),
                };
                let earlier = std::mem::replace(&mut *encryption.error.lock(), error.clone());
                if let (Some(error), None) = (&error, earlier) {
                    tracing::error!(%error, "{action} existing files failed; retrying");
                }
                if !encryption.is_settled() {
                    tokio::time::sleep(if error.is_some() { RETRY_AFTER } else { PASS_EVERY })
                        .await;
                }
            }
            match encryption.active() {
                Some(key) => {
                    tracing::info!(%key, "all files are encrypted with the active data key")
                }
                None => {
                    tracing::info!("all files are decrypted; the master key is no longer needed")
                }
            }
        }
    }

    /// `requested` is the last purge that was asked for: for which key, up to where, and when.
    async fn pass(
        &self,
        requested: &mut Option<((Option<KeyId>, u64), Instant)>,
    ) -> Result<(), Error> {
        let encryption = &*self.encryption;
        let active = encryption.active();
        let usage = encryption.usage().await?;
        if let Some(upto) = usage.purge_needed(active)
            && requested
                .is_none_or(|(what, at)| what != (active, upto) || at.elapsed() > PURGE_AGAIN_AFTER)
        {
            *requested = Some(((active, upto), Instant::now()));
            *encryption.purge.lock() = Some(upto);
        }
        for number in usage.outdated_page_files(active) {
            match encryption.pager.files([number]).pop() {
                Some(file) => self.rewrite(file).await?,
                None => self.remove_unused(number).await?,
            }
        }
        if usage.outside(active).files == 0 {
            let running = self.running.clone();
            encryption.change(move |keyring| (keyring.retire(), running).0).await?;
        }
        Ok(())
    }

    async fn rewrite(&self, file: Arc<PageFile>) -> Result<(), Error> {
        let (encryption, number, salt) = (&*self.encryption, file.number(), file.salt());
        if self.pressure.has_disk_alarm() {
            // The copy would take space that the log needs.
            let source = io::Error::other("the disk alarm is active; free some space").into();
            let file = file.name().to_owned();
            return Err(Error::Io { action: "rewrite", file, offset: None, source });
        }
        let (pager, stop) = (Arc::clone(&encryption.pager), self.stop.clone());
        let running = self.running.clone();
        let written = encryption.on_storage(move |storage| {
            // Its messages may be consumed meanwhile.
            let is_unneeded = || pager.files([number]).is_empty();
            let is_stopped = || *stop.borrow() || stop.has_changed().is_err() || is_unneeded();
            match file.rewrite(storage, Pace::default(), &is_stopped) {
                Err(Error::Stopped | Error::Corrupt { .. }) if is_stopped() => Ok(None),
                written => Ok(Some((written?, running))),
            }
        });
        let Some((replacement, running)) = written.await? else { return Ok(()) };
        // Only now: paging must not wait while a large file is written.
        let permit = self.rounds.permit().await;
        let pager = Arc::clone(&encryption.pager);
        let install = move |_: &SharedStorage| {
            let _held = (permit, running);
            let replacement = replacement;
            if pager.files([number]).pop().is_some_and(|current| current.salt() == salt) {
                pager.add(replacement.install()?);
            }
            Ok(())
        };
        encryption.on_storage(install).await
    }

    /// Removes a file that an interrupted snapshot transfer has left. It is sent again if needed.
    async fn remove_unused(&self, number: u64) -> Result<(), Error> {
        let held = (self.rounds.permit().await, self.running.clone());
        let pager = Arc::clone(&self.encryption.pager);
        let remove = move |storage: &SharedStorage| {
            let _held = held;
            // A round or a transfer may have been about to add it.
            pages::remove(&**storage, pager.files([number]).is_empty().then_some(number))
        };
        self.encryption.on_storage(remove).await
    }
}
