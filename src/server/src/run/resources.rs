//! The first step of a start: what may be wrong with an installation is found before anything runs.

use std::sync::Arc;

use isthmus_admin::{BackupS3, open_files_needed};
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpListener;

use super::unlocking::{Locked, Unlocked};
use super::{RunError, system};
use crate::broker::BrokerError;
use crate::cloudwatch::Target;
use crate::cluster::prepare_standalone;
use crate::config::{Config, HTTP, ListenAddrs, PROMETHEUS};
use crate::definitions::Definitions;
use crate::listeners::{ClientListeners, HTTP_CONNECTIONS_MAX};
use crate::net::Reserved;
use crate::ring_secret;
use crate::systemd::ServiceManager;
use crate::test_mode::marker;
use crate::tls::Tls;
use crate::traces::Collector;
use crate::upgrade::expired_cas;
use crate::users::{Users, UsersError};

/// File descriptors needed beside those of client connections: HTTP, the log, directories.
const OTHER_DESCRIPTORS: u64 = crate::descriptors::RESERVE_MAX + 2 * HTTP_CONNECTIONS_MAX as u64;
const _: () = assert!(open_files_needed(0) == OTHER_DESCRIPTORS);

/// The directory, files and addresses that the configuration names.
pub(super) struct Resources {
    /// Locked until this is dropped.
    pub(super) data_dir: Unlocked,
    pub(super) users: Users,
    /// `None` without a certificate.
    pub(super) tls: Option<Tls>,
    pub(super) definitions: Definitions,
    /// `None` if messages are not traced.
    pub(super) collector: Option<Collector>,
    /// `None` if no metrics are exported.
    pub(super) cloudwatch: Option<Arc<Target>>,
    /// `None` if backups to S3 are disabled.
    pub(super) backup_s3: Option<BackupS3>,
    /// Their addresses are taken. They listen once the broker has started.
    pub(super) client_listeners: ClientListeners,
    /// These listen already.
    pub(super) http: Vec<TcpListener>,
    pub(super) https: Vec<TcpListener>,
    /// Without and with TLS.
    pub(super) prometheus: (Vec<TcpListener>, Vec<TcpListener>),
}

impl Resources {
    /// Locks the data directory, reads the files, takes the addresses and unwraps the data keys.
    ///
    /// # Errors
    ///
    /// The first thing that is wrong.
    pub(super) async fn acquire(
        config: &Arc<Config>,
        manager: &ServiceManager,
    ) -> Result<Resources, RunError> {
        // First, because the storage sizes its pool of open files by it.
        raise_descriptor_limit(config.limits.connections_max);
        // Before the directory is changed, and again once it is locked.
        marker::check(config)?;
        let tls = if config.tls.is_on() { Some(Tls::load(config)?) } else { None };
        if let Some(tls) = &tls {
            expired_cas::check_at_start(config, tls, || manager.waiting_for_key_service()).await?;
        }
        let data_dir = Locked::open(config)?;
        warn_of_plain_text(config);
        let definitions = Definitions::read(config)?;
        let collector = Collector::new(&config.traces)?;
        let cloudwatch = Target::new(config)?;
        let backup_s3 = crate::config::backup::s3(config)?;
        let client_listeners = ClientListeners::bind(config).await?;
        let http = listen(config, HTTP.plain.name).await?;
        let https = listen(config, HTTP.tls.name).await?;
        let data_dir = data_dir.unlock(config, manager, (&http, &https, tls.as_ref())).await?;
        marker::claim(config)?;
        // After unlocking, so that a scrape is refused instead of waiting for the key service.
        let prometheus = (
            listen(config, PROMETHEUS.plain.name).await?,
            listen(config, PROMETHEUS.tls.name).await?,
        );
        if !config.cluster.is_on() {
            let (config, storage) = (Arc::clone(config), Arc::clone(&data_dir.storage));
            let prepare = move || prepare_standalone(&config, &storage);
            tokio::task::spawn_blocking(prepare).await.map_err(BrokerError::from)??;
        }
        crate::source::remember(config)
            .map_err(system("recording the source in the data directory"))?;
        ring_secret::create_missing(config).map_err(UsersError::from)?;
        let users = Users::new(config)?;
        Ok(Resources {
            data_dir,
            users,
            tls,
            definitions,
            collector,
            cloudwatch,
            backup_s3,
            client_listeners,
            http,
            https,
            prometheus,
        })
    }
}

async fn listen(config: &Config, name: &'static str) -> Result<Vec<TcpListener>, RunError> {
    let mut open = config.open_listeners();
    let off = ListenAddrs::default();
    let addrs = open.find(|(each, _)| *each == name).map_or(&off, |(_, addrs)| addrs);
    Ok(Reserved::bind(name, addrs).await?.listen()?)
}

/// Raises the limit of open files as far as the system allows, and warns if that is too little.
pub(crate) fn raise_descriptor_limit(connections_max: u32) {
    if let Err(error) = isthmus_platform::raise_descriptor_limit() {
        tracing::debug!(%error, "cannot raise the open file limit");
    }
    let wanted = open_files_needed(connections_max.into());
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let connections = open_files.saturating_sub(OTHER_DESCRIPTORS);
    if open_files < wanted {
        tracing::warn!(
            open_files,
            wanted,
            "the open file limit is too low for limits.connections_max; raise it (ulimit -n, \
             LimitNOFILE)"
        );
    } else if connections < connections_max.into() {
        tracing::info!(
            open_files,
            connections,
            "the open file limit allows fewer connections than limits.connections_max"
        );
    }
}

/// Warns of listeners that accept passwords in plain text from other machines.
fn warn_of_plain_text(config: &Config) {
    // Requests to AWS' endpoints are signed, and have no password.
    let has_passwords = |name| {
        !crate::aws::is_listener(name)
            && (config.prometheus.authentication || !PROMETHEUS.has(name))
    };
    let plain = config.listeners.iter().filter(|each| !each.is_tls);
    for each in plain.filter(|each| has_passwords(each.listener.name)) {
        for addr in &each.addrs.0 {
            if !addr.is_loopback() {
                tracing::warn!(
                    listener = each.listener.name,
                    %addr,
                    "this listener accepts passwords in plain text from other machines"
                );
            }
        }
    }
}
