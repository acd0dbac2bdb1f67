//! This node as a member of a cluster. Peers are the other nodes.
//!
//! In the order of a start:
//! 1. [`Peers::start`] listens for peers, which can ask for this node's identity from then on;
//! 2. [`Peers::form`] joins the cluster, or forms one with the others;
//! 3. [`Peers::start_broker`] recovers the data and takes part in consensus;
//! 4. [`Clients`] serves each client here or passes it through to the leader, as long as the
//!    process runs.

mod api;
mod certificates;
mod client_tls;
mod clients;
mod control;
mod forming;
mod http;
mod identity;
mod leaving;
mod logins;
mod others;
mod peers;
mod replica;
mod runtime;
mod standalone;
mod survivor;
mod takeover;
#[cfg(test)]
mod tests;
mod watch;

use std::io;
use std::sync::{Arc, OnceLock};

use isthmus_admin::Api;
use isthmus_broker::cluster::SELF_ID;
use isthmus_broker::cluster::peer::{
    ClusterId, Dialer, Divergence, Identity, Local, Network, PeerOptions, PeerServer, Runtimes,
    Security, TcpDial, TcpListen, TlsError, Token,
};
use isthmus_broker::storage::verify::has_data;
use isthmus_broker::storage::{Error as StorageError, SharedStorage};
use isthmus_broker::{Authenticate, Broker};
use tokio::runtime::Handle;
use tokio::sync::watch as watched;
use tokio::task::JoinSet;

use crate::config::{Config, NodeRole, VolumeSizes};
use crate::descriptors::{PEERS, PeerListener};
use crate::net::{ListenError, Reserved};

pub(crate) use self::api::{Operations, router};
pub(crate) use self::certificates::Certificates;
pub(crate) use self::clients::{Clients, GIVEN_UP_AFTER, Serve, Taken, unless_closed};
use self::forming::Forming;
pub(crate) use self::http::{LISTENER as HTTP, LOCAL_LISTENER as LOCAL_HTTP, passing};
pub(crate) use self::logins::LoginsOf;
use self::logins::{Leadership, Logins};
use self::others::Others;
use self::peers::Handling;
use self::runtime::Runtime;
pub(crate) use self::standalone::prepare_standalone;
pub(crate) use self::watch::{diverged, follow, promoted, removed};

/// Why this node cannot be a member of a cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    /// The address for peers cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A file that TLS needs cannot be used.
    #[error("{key}: {path}: {what}")]
    File {
        /// The key that names it.
        key: &'static str,
        /// The file.
        path: String,
        /// What is wrong with it.
        what: String,
    },
    /// The certificate, key and authority do not match.
    #[error("cluster.certificate, cluster.key, cluster.ca: {0}")]
    Tls(#[from] TlsError),
    /// The file with this node's identity cannot be read or written.
    #[error("data directory: {0}")]
    Identity(#[from] StorageError),
    /// The data directory belongs to another node.
    #[error(
        "cluster.node is {configured}, but the data directory belongs to node {found}: set \
         cluster.node to {found}, or give this node its own directory"
    )]
    OtherNode {
        /// What the configuration says.
        configured: u32,
        /// What the directory says.
        found: u16,
    },
    /// The data directory is that of a broker without a cluster.
    #[error(
        "the data directory contains messages from a standalone broker: to form a cluster with \
         them, start it as node {}, with only that node in cluster.nodes, and let the others join \
         it; to join an existing cluster, empty the directory",
        SELF_ID
    )]
    NobodysData,
    /// The data directory is that of a replica, but the node is not configured as one.
    #[error(
        "the data directory belongs to a disaster-recovery replica: start it with its [cluster] \
         section and cluster.role = \"replica\"; to serve its data, then run `isthmus cluster \
         promote`"
    )]
    ReplicasData,
    /// The node is configured as a replica, but has other data.
    #[error(
        "cluster.role is \"replica\", but the data directory belongs to a voter or a standalone \
         broker: a replica starts with an empty directory, so move this one away"
    )]
    NotReplicasData,
    /// The data directory is that of a member, but no cluster is configured.
    #[error(
        "the data directory belongs to node {node} of cluster {cluster}, but [cluster] is not \
         configured: start the node with its configuration; to take this data out of the cluster \
         permanently, start it once with --force-standalone"
    )]
    MembersData {
        /// The member's node.
        node: u16,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The data is not completely converted.
    #[error(
        "a promotion, recovery or --force-standalone was interrupted: to finish it, start the node \
         with its [cluster] section or with --force-standalone, as before"
    )]
    Converting,
    /// The data of a member cannot be read or converted.
    #[error("data directory: {0}")]
    Recovery(#[from] isthmus_broker::RecoveryError),
    /// The leader has other committed entries than this node.
    #[error(
        "the cluster's logs have diverged: {0}. A data directory was rolled back, or started outside \
         of the cluster. Keep this directory, which may have confirmed messages that the leader \
         lacks, and see \"Diverged logs\" in docs/guides/cluster.md"
    )]
    Diverged(Divergence),
    /// Threads or sockets cannot be set up.
    #[error("{doing} failed: {source}")]
    System {
        /// What was tried.
        doing: &'static str,
        /// What the system says.
        source: io::Error,
    },
}

/// This node's side of the connections with its peers.
pub(crate) struct Peers {
    config: Arc<Config>,
    pub(crate) dialer: Dialer,
    pub(crate) server: PeerServer,
    handling: Arc<Handling>,
    forming: Arc<Forming>,
    certificates: Arc<Certificates>,
    leadership: Arc<OnceLock<Leadership>>,
    /// Where consensus runs.
    runtime: Runtime,
    /// Where handshakes with peers and health reports run.
    listener_runtime: Runtime,
    listening: JoinSet<()>,
}

impl Peers {
    /// Begins to listen for peers.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub(crate) async fn start(
        config: &Arc<Config>,
        storage: SharedStorage,
    ) -> Result<Peers, ClusterError> {
        let cluster = &config.cluster;
        let node = cluster.node as u16;
        let known = identity::load(&*storage)?;
        let own = match known {
            Some(known) => {
                replica::check_role(cluster.role, &known)?;
                known.identity
            }
            None if cluster.role == NodeRole::Replica && has_data(&*storage)? => {
                return Err(ClusterError::NotReplicasData);
            }
            None if (cluster.nodes.0.len() > 1 || u64::from(node) != SELF_ID)
                && has_data(&*storage)? =>
            {
                return Err(ClusterError::NobodysData);
            }
            None => Identity { node, ..Identity::default() },
        };
        if own.node != node {
            return Err(ClusterError::OtherNode { configured: cluster.node, found: own.node });
        }
        let certificates = Arc::new(Certificates::load(config)?);
        let mut tokens = cluster.tokens().map(|it| Token(it.reveal().as_bytes().to_vec().into()));
        let (token, secondary_token) = (tokens.next(), tokens.next());
        let local = Local {
            directory: isthmus_broker::cluster::peer::Directory::new(own),
            security: Security { tls: certificates.tls(), token, secondary_token },
            options: PeerOptions::default(),
            random: Arc::new(fill),
        };
        match identity::load_predecessor(&*storage, own.cluster) {
            Ok(Some(old)) => local.directory.succession().set_predecessor(old),
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "this node cannot fence its old cluster"),
        }
        let dialer = Dialer::new(local.clone(), TcpDial::default());
        let forming = Forming::new(config, storage, dialer.clone(), known);
        local.directory.addresses().configure(forming.nodes().iter().cloned());
        let forming = Arc::new(forming);
        let handling = Arc::new(Handling::new(Arc::clone(&forming)));
        let start = |name| {
            Runtime::start(name)
                .map_err(|source| ClusterError::System { doing: "starting a thread", source })
        };
        let (runtime, listener_runtime) = (start("consensus")?, start("peers")?);
        let runtimes = Runtimes {
            consensus: Some(runtime.handle().clone()),
            handler: Some(Handle::current()),
        };
        let server = PeerServer::with_runtimes(local, Arc::clone(&handling) as _, runtimes);
        let reserved = Reserved::bind(PEERS, &cluster.listened()).await?;
        let mut listening = JoinSet::new();
        let entered = listener_runtime.handle().enter();
        for listener in reserved.listen()? {
            let server = server.clone();
            isthmus_tasks::endless("peer-listener", async move {
                if let Err(error) = server.listen(PeerListener(TcpListen(listener))).await {
                    tracing::error!(%error, "stopped accepting connections from other nodes");
                }
            })
            .spawn_in(&mut listening);
        }
        drop(entered);
        let followed = Arc::clone(&certificates);
        // From now on: a node may wait for the others for a long time, because they refuse its
        // certificate.
        isthmus_tasks::restarting("certificate-reload", move || {
            let followed = Arc::clone(&followed);
            async move { match followed.reload_at_change().await {} }
        })
        .spawn_in(&mut listening);
        let (config, leadership) = (Arc::clone(config), Arc::default());
        Ok(Peers {
            config,
            dialer,
            server,
            handling,
            forming,
            certificates,
            leadership,
            runtime,
            listener_runtime,
            listening,
        })
    }

    /// Reloads the certificates for connections with peers.
    pub(crate) async fn reload(&self) {
        self.certificates.reload().await;
    }

    /// The certificates for connections with peers.
    pub(crate) fn certificates(&self) -> &Arc<Certificates> {
        &self.certificates
    }

    /// Whether this node is a disaster-recovery replica.
    pub(crate) fn is_replica(&self) -> bool {
        self.forming.is_replica()
    }

    /// `backends`, with temporary errors for logins that this node cannot decide or serve.
    pub(crate) fn logins(
        &self,
        of: LoginsOf,
        backends: Arc<dyn Authenticate>,
    ) -> Arc<dyn Authenticate> {
        let (is_replica, leadership) = (self.is_replica(), Arc::clone(&self.leadership));
        Arc::new(Logins { backends, of, is_replica, leadership })
    }

    /// How the cluster is formed or joined, for operators.
    pub(crate) fn forming(&self) -> &Arc<Forming> {
        &self.forming
    }

    /// Gets this node's identity from its data, by joining a cluster or by forming one with the
    /// others. Waits for as long as that takes.
    ///
    /// # Errors
    /// If the identity cannot be written to disk.
    pub(crate) async fn form(&self) -> Result<(), ClusterError> {
        let identity = self.forming.run().await?;
        self.dialer.local().directory.set_own(identity);
        tracing::info!(node = identity.node, member = %identity.member, cluster = %identity.cluster, "this node is a member of the cluster");
        Ok(())
    }

    /// Recovers the data and takes part in consensus. Blocks while it reads the log; within the
    /// runtime.
    ///
    /// # Errors
    /// If the data is damaged or cannot be read, or a thread cannot be started.
    pub(crate) fn start_broker(
        &self,
        mut options: isthmus_broker::BrokerOptions,
        log: isthmus_broker::storage::LogOptions,
    ) -> Result<isthmus_broker::Broker, isthmus_broker::RecoveryError> {
        let cluster = &self.config.cluster;
        let member = isthmus_broker::cluster::member::MemberOptions {
            id: self.dialer.local().directory.own().member,
            heartbeat: cluster.heartbeat.0,
            election_timeout: cluster.election_timeout.0,
        };
        let mut log = isthmus_broker::cluster::raft::RaftLogOptions { log, ..Default::default() };
        // An alarm cannot free these entries, so they must leave room for it to clear.
        let memory_limit = crate::alarms::memory_limit(&self.config.alarms).unwrap_or(u64::MAX);
        log.memory_bytes = (log.memory_bytes as u64).min(memory_limit / 32) as usize;
        replica::finish_promotion(&self.forming, &options.storage, &log)?;
        let replica_log_bytes = VolumeSizes::of(&self.config).replica_log.0;
        let options_of =
            isthmus_broker::ClusterOptions { member, log, hold: cluster.hold.0, replica_log_bytes };
        options.authenticate = self.logins(LoginsOf::Clients, options.authenticate);
        let network = Network::new(self.dialer.clone());
        let (network, watch) = network.guard_pre_votes(cluster.election_timeout.0);
        isthmus_tasks::critical("pre-votes", watch).spawn_on(self.runtime.handle());
        let drive = isthmus_broker::Combining::start;
        let broker = isthmus_broker::Broker::start_member(
            options,
            options_of,
            network,
            self.runtime.handle(),
            drive,
        )?;
        if let Some(membership) = broker.membership() {
            let (role_state, leads) = (membership.member().role_state(), broker.leads());
            self.leadership.get_or_init(|| Leadership { role_state, leads });
            self.server.set_raft(membership.member().raft().clone());
        }
        self.handling.set_broker(broker.clone());
        Ok(broker)
    }

    /// Has `serve` handle clients that peers pass through, whenever `serves` is true.
    pub(crate) fn set_serve(&self, serves: watched::Receiver<bool>, serve: Serve) {
        self.handling.set_serve(serves, serve);
    }

    /// Lets `api` ask the other nodes how they are, and them this one.
    pub(crate) fn set_api(&self, api: &Arc<Api>, broker: &Broker) {
        self.handling.set_api(Arc::clone(api));
        api.set_other_nodes(Arc::new(Others::new(broker.clone(), self.dialer.clone())));
    }

    /// Closes the clients that peers forward to this node.
    pub(crate) fn close_clients(&self) {
        self.handling.close_clients();
    }

    /// Stops listening for peers. Consensus must have ended.
    pub(crate) async fn stop(mut self) {
        self.server.clear_raft();
        self.listening.shutdown().await;
        self.listener_runtime.stop();
        self.runtime.stop();
    }
}

/// Fills a nonce with random bytes. The process has got random numbers at its start, so this does
/// not fail.
fn fill(nonce: &mut [u8]) {
    if let Err(error) = getrandom::fill(nonce) {
        tracing::error!(%error, "cannot get random numbers from the system; stopping immediately");
        std::process::abort();
    }
}
