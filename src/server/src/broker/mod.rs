//! The server's handle of the broker: starting and stopping it, serving connections, and its
//! statistics.

mod start;
mod stats;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use isthmus_aws::Endpoint;
use isthmus_broker::storage::SharedStorage;
use isthmus_broker::{CopyFlag, Refusal, RefusalKind};
use isthmus_contract::Shortage;
use isthmus_contract::model::Time;
use isthmus_definitions::objects::parameter;
use isthmus_relay::{LoginPath, Relay};
use tokio::net::TcpStream;

pub(crate) use start::{BrokerError, log_options, open_storage};

use crate::any::{Client, Detection};
use crate::cluster::Peers;
use crate::config::{ANY, Config, StreamProtocol};
use crate::connections::Next;
use crate::protocols::{NewClient, STREAM, Served};
use crate::users::Users;

/// The running broker. Clones share it.
#[derive(Clone)]
pub(crate) struct Broker {
    broker: isthmus_broker::Broker,
    protocols: Arc<[Served]>,
    detection: Arc<Detection>,
    stream: Arc<StreamProtocol>,
    handshake_timeout: Duration,
    data_dir: PathBuf,
    aws: Endpoint,
    relay: Arc<Relay>,
    /// `mesh.name`, which overrides the stored cluster name.
    mesh_name: Option<Arc<str>>,
    template_vhosts: Arc<BTreeMap<Arc<str>, Arc<str>>>,
}

impl Broker {
    /// What serves AWS' SDKs.
    pub(crate) fn aws(&self) -> &Endpoint {
        &self.aws
    }

    /// What relays clients to the old broker of a migration.
    pub(crate) fn relay(&self) -> &Arc<Relay> {
        &self.relay
    }

    /// The broker itself.
    pub(crate) fn inner(&self) -> &isthmus_broker::Broker {
        &self.broker
    }

    /// Recovers the data. The caller keeps the data directory locked until the broker has stopped.
    /// Dropping the future abandons the start.
    ///
    /// # Errors
    ///
    /// If the data is damaged or cannot be read.
    pub(crate) async fn start(
        config: Arc<Config>,
        storage: SharedStorage,
        users: Users,
        peers: Option<Arc<Peers>>,
        copy_flag: CopyFlag,
    ) -> Result<Self, BrokerError> {
        config.outgoing.network()?;
        let sns = crate::sns::options(&config)?;
        let firehose = crate::firehose::options(&config, sns.web_hooks.guard())?;
        let encodings = config.protocols.configured_encodings(&config);
        let protocols = config.protocols.serve(&config, encodings);
        let detection = Arc::new(Detection::new(&config));
        let runtime = tokio::runtime::Handle::current();
        let (starting, recovering) = (Arc::clone(&config), users.clone());
        let started = tokio::task::spawn_blocking(move || {
            let _entered = runtime.enter();
            let peers = peers.as_deref();
            let started =
                start::start(&starting, &storage, &recovering, peers, encodings, copy_flag);
            // Recovery has allocated more than the broker keeps.
            crate::memory::give_back();
            started
        });
        let broker = started.await??;
        if broker.membership().is_none() {
            crate::default_user::create(&broker, &users, &config).await?;
        }
        let handshake_timeout = config.limits.handshake_timeout.0;
        let data_dir = config.data_dir().to_owned();
        let aws = crate::aws::endpoint(&config, &broker, &users, sns, firehose);
        let stream = Arc::new(config.stream.clone());
        let mesh_name = config.mesh.settings().map(|mesh| mesh.name.into());
        let template_vhosts = Arc::new(config.auth.certificate_templates.vhosts());
        let login_path = LoginPath {
            open_session: unconnected_sessions(&broker, &protocols, &template_vhosts),
            // The management API's view of the backends counts no failures.
            authenticate: Arc::new(
                users
                    .logins
                    .for_management()
                    .with_anonymous_fallback(config.auth.anonymous_fallback),
            ),
        };
        let relay = Arc::new(Relay::new(broker.clone(), login_path));
        Ok(Self {
            broker,
            protocols,
            detection,
            stream,
            handshake_timeout,
            data_dir,
            aws,
            relay,
            mesh_name,
            template_vhosts,
        })
    }

    /// The cluster's current name, once it has one.
    fn cluster_name(&self) -> Option<Arc<str>> {
        let stored = || parameter::cluster_name(&self.broker.settings().borrow()).map(Arc::from);
        self.mesh_name.clone().or_else(stored)
    }

    /// The protocols that clients may speak.
    pub(crate) fn protocols(&self) -> &[Served] {
        &self.protocols
    }

    /// Settings of the listeners where clients may speak any protocol.
    pub(crate) fn detection(&self) -> &Detection {
        &self.detection
    }

    /// `limits.handshake_timeout`
    pub(crate) fn handshake_timeout(&self) -> Duration {
        self.handshake_timeout
    }

    /// [`Client::advertised`] for a client of `listener`. `server_name` is from its TLS handshake.
    pub(crate) fn advertised(
        &self,
        listener: &str,
        socket: &TcpStream,
        server_name: Option<&str>,
    ) -> String {
        let is_tls = [STREAM.tls.name, ANY.tls.name].contains(&listener);
        if !is_tls && ![STREAM.plain.name, ANY.plain.name].contains(&listener) {
            return String::new();
        }
        let advertised = |local| self.stream.advertised(local, is_tls, server_name);
        socket.local_addr().map(advertised).unwrap_or_default()
    }

    /// Serves a connection in `protocol`, over a WebSocket if there is a `subprotocol`. When
    /// `client.closing` completes, the connection closes in the protocol's way.
    pub(crate) fn serve(
        &self,
        protocol: &Served,
        subprotocol: Option<&'static str>,
        client: Client,
    ) -> Next {
        let Client { stream, peer, advertised, elsewhere, closing, spent } = client;
        let mut random = [[0; 16]; 2];
        if let Err(error) = getrandom::fill(random.as_flattened_mut()) {
            tracing::error!(%error, "closing a connection: cannot get random numbers from the system");
            return Next::END;
        }
        let handshake_timeout = self.handshake_timeout.saturating_sub(spent);
        if let Some(leader) = elsewhere
            && !protocol.row.can_refer
        {
            let reason = format!("this node refuses clients, and node {leader} leads the cluster");
            let remedy =
                "connect to the leader, or set cluster.standby_clients to \"pass_through\"";
            let refusal = Refusal::new(RefusalKind::Disconnected, peer.address, &reason);
            let protocol = Some(protocol.row.name);
            self.broker.refusals().log(&Refusal { protocol, remedy: Some(remedy), ..refusal });
            return Next::END;
        }
        let vhosts = self.broker.vhost_names();
        let (client_peer, template_vhosts) = (peer.clone(), Arc::clone(&self.template_vhosts));
        let open_session = Arc::clone(&protocol.open_session);
        let cluster_name = self.cluster_name();
        let env = self.broker.environment();
        let session = move |id, now: Time| {
            let client = NewClient {
                id,
                name_secret: u128::from_le_bytes(random[0]),
                nonce: u128::from_le_bytes(random[1]) as u64,
                unix_ms_at_zero: env.now_ms().cast_signed() - now.as_millis().cast_signed(),
                advertised: &advertised,
                cluster_name: cluster_name.as_ref(),
                handshake_timeout,
                subprotocol,
                refer_to: elsewhere,
                ..NewClient::of(&client_peer, &vhosts, &template_vhosts)
            };
            open_session(client, now)
        };
        let serving = self.broker.serve(stream, peer, session, closing.requested());
        // Mapped, and not in an async block: that would hold the connection's future twice, as what
        // it has captured and as what it awaits. The broker logs why a connection was lost.
        Next::new(serving.map(|_| ()))
    }

    /// Tells the broker what the node is short of.
    pub(crate) fn set_shortage(&self, shortage: Shortage) {
        self.broker.set_shortage(shortage);
    }

    /// Stops the broker, once every connection has ended. Whatever it has acknowledged is on stable
    /// storage when this returns.
    pub(crate) async fn stop(self) {
        let stopped = tokio::task::spawn_blocking(move || self.broker.stop()).await;
        if let Ok(Err(error)) = stopped {
            tracing::error!(%error, "closing the log failed; the next start recovers from it");
        }
    }
}

/// Makes the sessions to which the relay replays logins.
fn unconnected_sessions(
    broker: &isthmus_broker::Broker,
    protocols: &Arc<[Served]>,
    template_vhosts: &Arc<BTreeMap<Arc<str>, Arc<str>>>,
) -> isthmus_relay::OpenSession {
    let (broker, protocols) = (broker.clone(), Arc::clone(protocols));
    let template_vhosts = Arc::clone(template_vhosts);
    Box::new(move |protocol, peer| {
        let served = protocols.iter().find(|it| it.row.relayed_as == Some(protocol))?;
        let vhosts = broker.vhost_names();
        Some((served.open_session)(NewClient::of(peer, &vhosts, &template_vhosts), Time(0)))
    })
}
