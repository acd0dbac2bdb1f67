//! The life of the process: it starts the [`Server`], waits for a signal and stops it again.
//!
//! The steps of a start:
//! 1. [`Resources`](resources::Resources): lock the data directory, read the files that the
//!    configuration names, take the addresses, unwrap the data keys. Mistakes in an installation
//!    are found before anything else happens.
//! 2. [`Management`](management::Management): serve HTTP, so that health can be asked for while the
//!    data is recovered.
//! 3. Recover the data, accept clients, log `ready`.

mod console;
mod ephemeral;
mod leading;
mod management;
mod readiness;
mod resources;
mod restored;
mod server;
mod unlocking;

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::{Api, Role};
use tokio::signal::unix::Signal;

pub(crate) use self::resources::raise_descriptor_limit;
pub(crate) use self::server::{Server, node_name};
use crate::broker::{Broker, BrokerError};
use crate::cloudwatch::CloudWatchError;
use crate::cluster::{self, Clients, ClusterError, Peers};
use crate::config::{Config, Sources};
use crate::data_dir::DataDirError;
use crate::default_user::CreateError;
use crate::definitions::{Definitions, DefinitionsError};
use crate::encryption::EncryptionError;
use crate::logging;
use crate::net::ListenError;
use crate::signals::{self, StopSignals};
use crate::source::{self, Start};
use crate::systemd::{self, ServiceManager};
use crate::test_mode::{self, scripts};
use crate::tls::{self, Dated, Tls, TlsError};
use crate::traces::CollectorError;
use crate::upgrade::expired_cas::UpgradeError;
use crate::users::UsersError;

/// The version of this program.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// How long blocked threads may take to end when everything has stopped.
const RUNTIME_SHUTDOWN: Duration = Duration::from_secs(1);

/// Why the server did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data cannot be unlocked.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The data of an earlier release cannot be upgraded yet.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// Nobody could log in.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// The cluster's default name cannot be stored.
    #[error("cannot store the cluster name: {0}")]
    ClusterName(isthmus_admin::ApiError),
    /// The default user cannot be created.
    #[error(transparent)]
    DefaultUser(#[from] CreateError),
    /// The definitions cannot be imported.
    #[error(transparent)]
    Definitions(#[from] DefinitionsError),
    /// A file that TLS needs cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Messages cannot be traced.
    #[error(transparent)]
    Traces(#[from] CollectorError),
    /// Metrics cannot be exported.
    #[error(transparent)]
    CloudWatch(#[from] CloudWatchError),
    /// Backups cannot reach S3.
    #[error(transparent)]
    Backup(#[from] crate::config::backup::BackupError),
    /// An address cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The broker cannot start.
    #[error(transparent)]
    Broker(#[from] BrokerError),
    /// The node cannot be one of a cluster.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// Threads, signals or sockets cannot be set up.
    #[error("{doing} failed: {source}")]
    System {
        /// What was tried.
        doing: &'static str,
        /// What the system says.
        source: io::Error,
    },
}

/// What follows when the server has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    Exit,
    /// A promoted replica or recovered voter starts again.
    Restart,
}

/// Runs the server until a signal stops it.
///
/// # Errors
///
/// If it cannot start, or stops by itself.
pub(crate) fn run(config: Config, sources: &Sources) -> Result<(), RunError> {
    let runtime = crate::workers::start().map_err(system("starting threads"))?;
    crate::memory::look_after(runtime.handle());
    let result = runtime.block_on(serve(Arc::new(config), sources));
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN);
    match result? {
        Then::Exit => Ok(()),
        Then::Restart => restart().map_err(system("restarting after the promotion")),
    }
}

/// Executes this program again. The process keeps its id, so no supervisor is needed.
fn restart() -> io::Result<()> {
    let (program, mut args) = (std::env::current_exe()?, std::env::args_os());
    Err(Command::new(program).arg0(args.next().unwrap_or_default()).args(args).exec())
}

async fn serve(config: Arc<Config>, sources: &Sources) -> Result<Then, RunError> {
    let mut stop_signals = StopSignals::new().map_err(system("catching signals"))?;
    // Caught from the start, though handled later: SIGHUP would end the process otherwise.
    let mut reloads = signals::reloads().map_err(system("catching signals"))?;
    let mut abandoned = pin!(ephemeral::abandoned().map_err(system("catching signals"))?);
    let manager = ServiceManager::from_environment();
    let data_dir = config.data_dir().display();
    tracing::info!(version = VERSION, %data_dir, "isthmus is starting");
    if cfg!(debug_assertions) {
        tracing::info!("this development build is not for production; use `cargo run --release`");
    }
    test_mode::enter(&config);
    let init_scripts = scripts::list(&config).map_err(system("reading aws.test_scripts"))?;

    let mut server = tokio::select! {
        server = Server::start(Arc::clone(&config), &manager) => server?,
        never = feed_watchdog_at_start(&manager) => match never {},
        signal = stop_signals.next() => {
            tracing::info!("{} while starting: stopped", signal.name);
            return Ok(Then::Exit);
        }
    };
    logging::ready(server.listening.iter());
    if let Some(url) = console::url(server.listening.iter()) {
        tracing::info!(console = %url, "web console");
    }
    if config.aws.test_mode {
        let interrupted = tokio::select! {
            () = initialise(&server, &init_scripts) => None,
            never = feed_watchdog_at_start(&manager) => match never {},
            reason = &mut abandoned, if config.is_ephemeral => Some(reason),
            signal = stop_signals.next() => Some(signal.name),
        };
        if let Some(reason) = interrupted {
            tracing::info!("{reason}: stopping");
            server.stop().await;
            return Ok(Then::Exit);
        }
    }
    // RabbitMQ's words, which Testcontainers' modules and start scripts wait for.
    tracing::info!("Server startup complete");
    manager.ready();

    if config.is_ephemeral
        && let Err(error) = ephemeral::announce(&server)
    {
        server.stop().await;
        return Err(system("printing the endpoints")(error));
    }

    let outcome = tokio::select! {
        biased;
        reason = abandoned, if config.is_ephemeral => {
            tracing::info!("{reason}: stopping");
            Ok(Then::Exit)
        }
        outcome = wait(&mut server, sources, &mut stop_signals, &mut reloads, &manager) => outcome,
    };
    // An immediate exit would leave the temporary data behind.
    if !config.is_ephemeral {
        stop_signals.exit_at_next();
    }
    match outcome {
        // systemd kills a process that says it is stopping and does not exit.
        Ok(Then::Restart) => manager.reloading(),
        _ => manager.stopping(),
    }
    server.stop().await;
    tracing::info!("stopped");
    outcome
}

/// Runs test mode's init scripts, and reports readiness as LocalStack does.
async fn initialise(server: &Server, init_scripts: &[PathBuf]) {
    let url = console::aws_url(server.listening.iter());
    scripts::run(&server.config, init_scripts, &url, server.broker.aws()).await;
    // Testcontainers waits for this line, in some languages only on standard output.
    if !server.config.is_ephemeral {
        writeln!(io::stdout(), "Ready.").ok();
    }
}

/// Waits until the server is to stop, and reloads files meanwhile.
async fn wait(
    server: &mut Server,
    sources: &Sources,
    stop_signals: &mut StopSignals,
    reloads: &mut Signal,
    manager: &ServiceManager,
) -> Result<Then, RunError> {
    let Server { config, tls, peers, broker, clients, management, .. } = server;
    let (tls, peers) = (tls.as_ref(), peers.as_deref());
    let api = &management.api;
    let files = Reloaded { config, sources, tls, peers, broker: broker.inner(), api, clients };
    tokio::select! {
        signal = stop_signals.next() => {
            tracing::info!("{}: stopping", signal.name);
            Ok(Then::Exit)
        }
        () = cluster::removed(peers, broker.inner()) => Ok(Then::Exit),
        error = cluster::diverged(peers, broker.inner()) => Err(error.into()),
        () = cluster::promoted(peers) => Ok(Then::Restart),
        never = files.reload_at_signals(reloads, manager) => match never {},
        never = files.reload_at_changes() => match never {},
        never = tls::keep_warning(|| files.dates()) => match never {},
        never = feed_watchdog(manager, broker) => match never {},
    }
}

/// The files that can be read again while the server runs, and who uses them.
struct Reloaded<'s> {
    config: &'s Arc<Config>,
    sources: &'s Sources,
    tls: Option<&'s Tls>,
    peers: Option<&'s Peers>,
    broker: &'s isthmus_broker::Broker,
    api: &'s Api,
    clients: &'s Clients,
}

impl Reloaded<'_> {
    /// Reloads certificates, secrets and the source at each SIGHUP.
    async fn reload_at_signals(&self, signals: &mut Signal, manager: &ServiceManager) -> ! {
        loop {
            signals.recv().await;
            manager.reloading();
            if let Some(tls) = self.tls {
                tls::reload(self.config, tls, self.broker).await;
            }
            if let Some(peers) = self.peers {
                peers.reload().await;
            }
            self.reload_secrets().await;
            if let Some(running) = &self.config.start {
                let source = running.record.path.display();
                let reloaded = self.reload_source(running).await;
                if !self.peers.is_some_and(Peers::is_replica) {
                    self.api.set_source_error(reloaded.as_ref().err().map(String::as_str));
                }
                match reloaded {
                    Ok(()) => tracing::info!(%source, "SIGHUP: reloaded the source configuration"),
                    Err(error) => tracing::error!(
                        %source,
                        error,
                        "SIGHUP: cannot reload the source configuration, so removed users and \
                         permissions may still be valid; fix the error and send SIGHUP again, or \
                         restart"
                    ),
                }
            }
            manager.ready();
        }
    }

    async fn reload_secrets(&self) {
        let (config, sources) = (Arc::clone(self.config), self.sources.clone());
        let reload = move || crate::bridges::reload_secrets(&config, &sources);
        match tokio::task::spawn_blocking(reload).await.unwrap_or_else(|it| Err(it.to_string())) {
            Ok(changed) => {
                tracing::info!(
                    ?changed,
                    "SIGHUP: reloaded the secrets; other settings need a restart"
                );
            }
            Err(error) => tracing::error!(
                error,
                "SIGHUP: the secrets stay as they were; fix the error and send SIGHUP again"
            ),
        }
    }

    /// Imports the source's definitions again, because Mosquitto's operators revoke users this way.
    async fn reload_source(&self, running: &Start) -> Result<(), String> {
        if self.peers.is_some_and(Peers::is_replica) {
            return Err("a replica imports nothing; send the signal to the primary cluster".into());
        }
        let (running, sources) = (running.clone(), self.sources.clone());
        let planned = tokio::task::spawn_blocking(move || source::reload(&running, &sources));
        let start = planned.await.map_err(|error| error.to_string())??;
        let definitions = Definitions::reloaded(self.config, &start);
        let leads = *self.broker.leads().borrow();
        if leads {
            definitions.import(self.api).await.map_err(|error| error.to_string())?;
        } else {
            definitions.send_once(self.clients).await.map_err(|error| error.to_string())?;
        }
        if let Some(objection) = definitions.objection() {
            return Err(objection.to_owned());
        }
        self.api.add_to_backups(source::ITEMS_FILE, start.accepted.to_bytes());
        let data_dir = self.config.data_dir().to_owned();
        let remember = move || source::remember_items(Some(&start), &data_dir);
        tokio::task::spawn_blocking(remember).await.map_err(|error| error.to_string())
    }

    /// Reloads certificates whenever their files change.
    async fn reload_at_changes(&self) -> ! {
        match self.tls {
            Some(tls) => {
                let (config, broker) = (Arc::clone(self.config), self.broker.clone());
                tls::reload_at_change(config, tls.clone(), broker).await
            }
            None => std::future::pending().await,
        }
    }

    /// When the certificates and revocation lists in use expire.
    fn dates(&self) -> Vec<Dated> {
        let peers = self.peers.map(|peers| peers.certificates().dates()).unwrap_or_default();
        self.tls.map(Tls::dates).into_iter().flatten().chain(peers).collect()
    }
}

/// Keeps the service manager's watchdog quiet during the start: a node that waits for the other
/// nodes of its cluster counts as started.
async fn feed_watchdog_at_start(manager: &ServiceManager) -> ! {
    let Some(timeout) = systemd::watchdog() else { std::future::pending().await };
    let mut ticks = tokio::time::interval(timeout / 3);
    loop {
        ticks.tick().await;
        manager.alive();
    }
}

/// Tells the service manager's watchdog, if there is one, that the broker still answers.
async fn feed_watchdog(manager: &ServiceManager, broker: &Broker) -> ! {
    let Some(timeout) = systemd::watchdog() else { std::future::pending().await };
    let mut ticks = tokio::time::interval(timeout / 3);
    loop {
        ticks.tick().await;
        let broker = broker.clone();
        if tokio::task::spawn_blocking(move || broker.stats()).await.is_ok() {
            manager.alive();
        }
    }
}

/// The role of a node that is starting.
fn initial_role(config: &Config) -> Role {
    if config.cluster.is_on() { Role::Standby } else { Role::Single }
}

fn system(doing: &'static str) -> impl FnOnce(io::Error) -> RunError {
    move |source| RunError::System { doing, source }
}
