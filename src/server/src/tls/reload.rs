//! Reloading certificates, keys and revocation lists when their files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use isthmus_broker::Broker;

use super::{Tls, TlsError};
use crate::config::Config;

/// How often the files are checked for changes.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A file's time of modification and its length, since a copy may keep the time; `None` if the file
/// is missing.
type Stamp = Option<(SystemTime, u64)>;

/// Files, with their stamps from before they were first read.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    paths: Arc<[PathBuf]>,
    stamps: Vec<Stamp>,
}

impl Files {
    /// Notes the stamps of files that the caller is about to read. Blocks.
    pub(crate) fn watch<'p>(paths: impl Iterator<Item = &'p Path>) -> Files {
        let paths: Arc<[PathBuf]> = paths.map(Path::to_owned).collect();
        Files { stamps: stamps(&paths), paths }
    }
}

/// Reloads the files of the listeners whenever one of them has changed.
pub(crate) async fn reload_at_change(config: Arc<Config>, tls: Tls, broker: Broker) -> ! {
    tokio::select! {
        never = at_each_change(&tls.files, || reload(&config, &tls, &broker)) => never,
        never = close_late(&config, &tls, &broker) => never,
    }
}

/// Closes the connections of clients that were between their TLS handshake and their first words
/// when a reload revoked their certificates: the broker did not know them yet.
async fn close_late(config: &Config, tls: &Tls, broker: &Broker) -> ! {
    if !config.tls.close_revoked {
        std::future::pending::<!>().await;
    }
    // After this time, whoever was connecting is known or gone.
    let pause = config.limits.handshake_timeout.0 + CHECK_EVERY;
    let mut last = tls.current.load_full();
    let mut before = Arc::clone(&last);
    loop {
        tokio::time::sleep(pause).await;
        let now = tls.current.load_full();
        // Twice after each reload: the first time may be too soon.
        if !Arc::ptr_eq(&now, &before) {
            let (tls, broker) = (tls.clone(), broker.clone());
            tokio::task::spawn_blocking(move || tls.close_revoked(&broker)).await.ok();
        }
        before = std::mem::replace(&mut last, now);
    }
}

/// Calls `reload` whenever one of `files` has changed and a second has passed without another
/// change: certificate and key are replaced one after the other.
pub(crate) async fn at_each_change<F: Future<Output = ()>>(
    files: &Files,
    reload: impl Fn() -> F,
) -> ! {
    if files.paths.is_empty() {
        std::future::pending::<!>().await;
    }
    let mut loaded = files.stamps.clone();
    let mut seen = loaded.clone();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let paths = Arc::clone(&files.paths);
        let now = tokio::task::spawn_blocking(move || stamps(&paths)).await.unwrap_or_default();
        let settled = now == seen;
        seen = now;
        if settled && seen != loaded {
            loaded.clone_from(&seen);
            reload().await;
        }
    }
}

/// Reloads the files, and logs the outcome. Clients of `broker` with revoked certificates are
/// disconnected, unless they may stay.
pub(crate) async fn reload(config: &Arc<Config>, tls: &Tls, broker: &Broker) {
    let (config, tls, broker) = (Arc::clone(config), tls.clone(), broker.clone());
    let reloaded = tokio::task::spawn_blocking(move || {
        tls.reload(&config)?;
        if config.tls.close_revoked {
            tls.close_revoked(&broker);
        }
        Ok::<_, TlsError>(())
    });
    let reloaded = reloaded.await;
    match reloaded {
        Ok(Ok(())) => tracing::info!("TLS certificates reloaded; new connections use them"),
        Ok(Err(error)) => {
            tracing::error!(%error, "TLS reload failed; keeping the current certificates");
        }
        Err(error) => {
            tracing::error!(%error, "TLS reload failed; keeping the current certificates");
        }
    }
}

fn stamps(paths: &[PathBuf]) -> Vec<Stamp> {
    let stamp = |path: &PathBuf| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    paths.iter().map(stamp).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::sync::Notify;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn change_after_the_first_read_is_noticed() {
        let dir = tempfile::tempdir().expect("directory");
        let path = dir.path().join("certificate.pem");
        fs::write(&path, "old").expect("written");
        let files = Files::watch([path.as_path()].into_iter());
        fs::write(&path, "renewed").expect("written");
        let reloaded = Notify::new();
        tokio::select! {
            never = at_each_change(&files, async || reloaded.notify_one()) => match never {},
            () = reloaded.notified() => {}
            () = tokio::time::sleep(CHECK_EVERY * 10) => panic!("the change was not noticed"),
        }
    }
}
