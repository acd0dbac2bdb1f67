//! Locks and opens the data directory, with its master key if it has one. A wrong or missing key
//! leaves the directory as it is.

use std::io;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::routing::any;
use isthmus_admin::{Admin, Metrics, Snapshot, Status};
use isthmus_broker::CopyFlag;
use isthmus_broker::storage::SharedStorage;
use isthmus_broker::storage::encryption::Mode;
use serde_json::json;
use tokio::net::TcpListener;

use super::{RunError, VERSION, system};
use crate::broker::open_storage;
use crate::config::Config;
use crate::data_dir::{self, DataDir};
use crate::encryption::{self, MasterKeys};
use crate::listeners::HttpServer;
use crate::systemd::ServiceManager;
use crate::tls::Tls;

/// If the key service takes longer, health checks are answered meanwhile.
const TIMEOUT: Duration = Duration::from_millis(500);

const WAITING: &str = "waiting for the key service";

/// The listeners `http` and `https`.
type Http<'a> = (&'a [TcpListener], &'a [TcpListener], Option<&'a Tls>);

/// The data directory before it is unlocked.
pub(super) struct Locked {
    storage: SharedStorage,
    /// `None` if the directory has no lock file yet, like a restored backup.
    data_dir: Option<Arc<DataDir>>,
    master: Option<Master>,
}

/// The data directory, ready for use.
pub(super) struct Unlocked {
    pub(super) storage: SharedStorage,
    /// `None` if no master key is configured.
    pub(super) master: Option<Master>,
    /// Set if the directory is a copy.
    pub(super) copy_flag: CopyFlag,
    /// Locked until this is dropped.
    _data_dir: Arc<DataDir>,
}

/// Cancels calls to the key service when it is dropped.
pub(super) struct Master(pub(super) Arc<MasterKeys>);

impl Drop for Master {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl Locked {
    /// Takes the lock if the directory has a lock file, and reads the key file.
    pub(super) fn open(config: &Config) -> Result<Locked, RunError> {
        let path = config.data_dir();
        crate::empty_dir::check(config)?;
        data_dir::create(path)?;
        let data_dir = data_dir::has_lock_file(path).then(|| DataDir::open(path)).transpose()?;
        if config.encryption.current().is_some() {
            encryption::disable_core_dumps();
        }
        let storage = open_storage(config)?;
        let master = encryption::master_keys(config, Some(&*storage))?.map(Master);
        Ok(Locked { storage, data_dir: data_dir.map(Arc::new), master })
    }

    /// Unwraps the data keys. Waits for as long as the key service is unavailable.
    pub(super) async fn unlock(
        self,
        config: &Config,
        manager: &ServiceManager,
        http: Http<'_>,
    ) -> Result<Unlocked, RunError> {
        let is_plain = self.master.is_none();
        let mut unlocking = pin!(self.unlock_and_claim(config, manager));
        tokio::select! {
            biased;
            unlocked = &mut unlocking => return unlocked,
            () = tokio::time::sleep(TIMEOUT), if !is_plain => {}
        }
        let health = serve_health(config, http).map_err(system("serving health checks"))?;
        let unlocked = unlocking.await;
        health.stop().await;
        unlocked
    }

    async fn unlock_and_claim(
        self,
        config: &Config,
        manager: &ServiceManager,
    ) -> Result<Unlocked, RunError> {
        let Locked { mut storage, data_dir, master } = self;
        let on_wait = || manager.waiting_for_key_service();
        if let (None, Some(Master(master))) = (&data_dir, &master) {
            // The lock file is created only once the key is known to fit.
            encryption::unlock_when_available(&storage, master, Mode::ReadOnly, (), on_wait)
                .await?;
        }
        let data_dir =
            data_dir.map_or_else(|| DataDir::open(config.data_dir()).map(Arc::new), Ok)?;
        if let Some(Master(master)) = &master {
            let mode = if config.encryption.decrypt { Mode::Decrypt } else { Mode::Encrypt };
            let lock = Arc::clone(&data_dir);
            storage =
                encryption::unlock_when_available(&storage, master, mode, lock, on_wait).await?;
            encryption::log_state(&*storage);
        }
        // First, because it reads when the lock file was last written.
        let copy_flag = crate::copies::detect(config.data_dir())?;
        data_dir.write_process_id()?;
        Ok(Unlocked { storage, master, copy_flag, _data_dir: data_dir })
    }
}

/// Serves the health checks without the management API, which needs files that are not written yet.
fn serve_health(config: &Config, (http, https, tls): Http<'_>) -> io::Result<HttpServer> {
    let share = |listeners: &[TcpListener]| -> io::Result<Vec<TcpListener>> {
        let share =
            |each: &TcpListener| TcpListener::from_std(each.as_fd().try_clone_to_owned()?.into());
        listeners.iter().map(share).collect()
    };
    let status = Status::new(super::initial_role(config), VERSION);
    let status = Arc::new(status.with_reason(WAITING));
    let waiting = Json(json!({ "error": "unavailable", "reason": WAITING }));
    let router = isthmus_admin::router(
        Admin::new(status, Arc::new(NoMetrics)),
        super::console::files(),
        None,
    )
    .route("/api/{*path}", any((StatusCode::SERVICE_UNAVAILABLE, waiting)));
    Ok(HttpServer::start(share(http)?, share(https)?, tls, &router, config))
}

#[derive(Debug)]
struct NoMetrics;

impl Metrics for NoMetrics {
    fn snapshot(&self) -> Snapshot {
        Snapshot::default()
    }
}
