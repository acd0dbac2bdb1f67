//! Refuses an upgrade that would lock out the clients of an expired CA.

use std::sync::Arc;

use isthmus_broker::storage::encryption::{Mode, is_encrypted};
use isthmus_broker::storage::{FORMAT_VERSION, RealStorage, SharedStorage, state_format};
use isthmus_upgrade::Review;

use super::data;
use crate::config::Config;
use crate::data_dir::has_started;
use crate::encryption::{self, EncryptionError};
use crate::tls::Tls;

/// Why the data cannot be upgraded yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpgradeError {
    /// Clients would be locked out.
    #[error("cannot upgrade the data directory, and nothing was changed: {}", .0.join(" "))]
    ExpiredCas(Vec<String>),
    /// The data cannot be unlocked.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
}

pub(super) fn refusals(review: Review<'_>, tls: &Tls) -> Vec<String> {
    let expired = tls.expired_cas();
    expired.iter().filter_map(|(file, subject)| review.expired_ca(file, subject)).collect()
}

/// For a start, before it changes the data directory. Waits for the key service, and calls `on_wait`
/// meanwhile.
///
/// # Errors
/// [`UpgradeError`]
pub(crate) async fn check_at_start(
    config: &Arc<Config>,
    tls: &Tls,
    on_wait: impl Fn(),
) -> Result<(), UpgradeError> {
    let Some(mut storage) = data_at_risk(config, tls) else { return Ok(()) };
    if is_encrypted(&*storage).unwrap_or(false)
        && let Some(master) = encryption::master_keys(config, Some(&*storage))?
    {
        encryption::disable_core_dumps();
        storage = encryption::unlock_when_available(&storage, &master, Mode::ReadOnly, (), on_wait)
            .await?;
    }
    let (config, tls) = (Arc::clone(config), tls.clone());
    let checking = tokio::task::spawn_blocking(move || check_stored(&storage, &config, &tls));
    checking.await.unwrap_or(Ok(()))
}

/// For `isthmus check`, which reports an unusable master key itself. Blocks.
///
/// # Errors
/// [`UpgradeError::ExpiredCas`]
pub(crate) fn check(config: &Config, tls: &Tls) -> Result<(), UpgradeError> {
    let storage = data_at_risk(config, tls).and_then(|_| data::open(config, None).ok());
    storage.map_or(Ok(()), |storage| check_stored(&storage, config, tls))
}

/// The read-only data directory, if a CA has expired and the data may be from an earlier release.
/// Other starts do not read their log twice.
fn data_at_risk(config: &Config, tls: &Tls) -> Option<SharedStorage> {
    if tls.expired_cas().is_empty() || !has_started(config.data_dir()) {
        return None;
    }
    let storage = RealStorage::read_only(config.data_dir()).ok()?;
    // On read-only storage, this succeeds only if the directory states that format already.
    state_format(&storage, FORMAT_VERSION).is_err().then(|| Arc::new(storage) as SharedStorage)
}

/// Damaged data passes: recovery reports it, and a cluster member repairs it.
fn check_stored(storage: &SharedStorage, config: &Config, tls: &Tls) -> Result<(), UpgradeError> {
    let Ok(stored) = data::read(storage, config.data_dir()) else { return Ok(()) };
    let found = Review::of(&stored.ledger).map(|it| refusals(it, tls)).unwrap_or_default();
    if found.is_empty() { Ok(()) } else { Err(UpgradeError::ExpiredCas(found)) }
}
