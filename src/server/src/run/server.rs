//! The running server: [`Server::start`] brings it up in steps, and [`Server::stop`] takes them
//! back in the opposite order.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::{AuditRetention, Status, TrashLimits};
use isthmus_bridge::Bridges;
use isthmus_broker::storage::SharedStorage;
use isthmus_broker::{HandOverError, ServiceRunner};
use isthmus_coordinator::Coordinator;
use isthmus_federation::Federation;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::leading::Preparation;
use super::management::{Management, Reported};
use super::resources::Resources;
use super::restored::PauseMonitor;
use super::unlocking::Unlocked;
use super::{RunError, VERSION, initial_role};
use crate::alarms::Alarms;
use crate::broker::Broker;
use crate::cloudwatch::Exporter;
use crate::cluster::{self, Clients, Peers};
use crate::config::{Config, HTTP, PROMETHEUS};
use crate::connections::Connections;
use crate::copies;
use crate::definitions::{self, Definitions};
use crate::encryption::Monitor;
use crate::listeners::{Accepting, ClientListeners, Listening, Proxies, serve_for_peers};
use crate::local_credential;
use crate::sys_topics;
use crate::systemd::ServiceManager;
use crate::tls::Tls;
use crate::traces::Traces;
use crate::users::Users;

/// How long another node may take to become the leader when this one stops.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// After this long without a cluster, the service manager is told that the node waits for one.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A server that accepts clients.
pub(crate) struct Server {
    pub(super) config: Arc<Config>,
    pub(super) status: Arc<Status>,
    pub(super) tls: Option<Tls>,
    /// `None` for a node that is in no cluster.
    pub(super) peers: Option<Arc<Peers>>,
    pub(super) broker: Broker,
    /// The accept loops, which never end.
    accepting: JoinSet<()>,
    /// The addresses of its listeners.
    pub(crate) listening: Listening,
    connections: Connections,
    pub(super) clients: Clients,
    /// Tasks that run as long as the server.
    background: JoinSet<()>,
    /// Tasks that run while this node leads.
    leader_services: ServiceRunner,
    bridges: Arc<Bridges>,
    coordinator: Arc<Coordinator>,
    federation: Arc<Federation>,
    pub(super) management: Management,
    /// `None` if messages are not traced.
    traces: Option<Traces>,
    /// `None` if no metrics are exported.
    cloudwatch: Option<Exporter>,
    /// The last field: the directory stays locked until everything else is dropped.
    data_dir: Unlocked,
}

impl Server {
    /// Starts everything. Dropping the future abandons the start. `manager` is told if the node
    /// has to wait for others.
    ///
    /// # Errors
    ///
    /// The first thing that does not start.
    pub(crate) async fn start(
        config: Arc<Config>,
        manager: &ServiceManager,
    ) -> Result<Server, RunError> {
        let status = Arc::new(Status::new(initial_role(&config), VERSION));
        let connections = Connections::new(config.limits.connections_max);

        let resources = Resources::acquire(&config, manager).await?;
        let Resources { data_dir, users, tls, definitions, client_listeners, http, https, .. } =
            resources;
        let mut listening = Listening::default();
        listening.add(HTTP.plain.name, &http);
        listening.add(HTTP.tls.name, &https);
        listening.add(PROMETHEUS.plain.name, &resources.prometheus.0);
        listening.add(PROMETHEUS.tls.name, &resources.prometheus.1);

        let alarms = Alarms::new(&config);
        let peers = listen_for_peers(&config, &data_dir.storage).await?;
        status.set_replica(peers.as_deref().is_some_and(Peers::is_replica));
        let reported = Reported {
            status: Arc::clone(&status),
            connections: connections.clone(),
            alarms: alarms.clone(),
            cloudwatch: resources.cloudwatch.clone(),
        };
        let http = (http, https, tls.as_ref());
        let mut management = Management::start(&config, reported, &users, peers.as_deref(), http);
        management.serve_prometheus(&config, resources.prometheus, tls.as_ref());

        if let Some(peers) = &peers {
            form(peers, manager).await?;
        }
        let (storage, copy_flag) = (Arc::clone(&data_dir.storage), data_dir.copy_flag.clone());
        let broker =
            Broker::start(Arc::clone(&config), storage, users.clone(), peers.clone(), copy_flag)
                .await?;
        if let Some(tls) = &tls {
            tls.attach(broker.inner());
        }
        let bridges = crate::bridges::prepare(&config, broker.inner(), &users, &management.api);
        bridges.set_endpoint(broker.aws().clone());
        let coordinator = crate::migration::prepare(&config, &broker, &bridges, &management.api);
        let federation =
            crate::federation::prepare(&config, broker.inner(), &users, &management.api);
        let mut leader_services =
            ServiceRunner::new(broker.inner().leads(), broker.inner().environment());
        crate::aws::prepare(broker.aws(), &management.api);
        broker.aws().start_topic_routing(&mut leader_services);
        let limits = &config.audit_log;
        let retention = AuditRetention { age: limits.retention.0, bytes: limits.bytes_max.0 };
        let audit_log_writer = Arc::clone(&management.api).audit_log_writer(retention);
        management.set_broker(&broker);
        leader_services.start(audit_log_writer);
        let api = || Arc::clone(&management.api);
        let trash = TrashLimits {
            retention: config.trash.retention.span().0,
            is_retention_set: config.trash.retention.0.is_some(),
            bytes: config.trash.bytes_max.0,
        };
        leader_services.start(api().trash_keeper(trash));
        leader_services.start(api().backup_scheduler(resources.backup_s3));
        leader_services.start(api().alert_publisher());
        leader_services.start(api().job_supervisor());
        if let Some(peers) = &peers {
            peers.set_api(&management.api, broker.inner());
        }
        let traces = resources.collector.map(|collector| {
            let node = node_name(&config);
            Traces::start(collector, config.traces.share.0, broker.inner(), node)
        });
        if let Some(traces) = &traces {
            management.set_traces(traces);
        }

        let mut background = JoinSet::new();
        let api = Arc::clone(&management.api);
        isthmus_tasks::restarting("key-ring", move || {
            let api = Arc::clone(&api);
            async move { match api.keep_key_ring().await {} }
        })
        .spawn_in(&mut background);
        let (api, exchange) = (Arc::clone(&management.api), config.mqtt.exchange.clone());
        isthmus_tasks::restarting("findings", move || Arc::clone(&api).watch_health(&exchange))
            .spawn_in(&mut background);
        let (api, logins) = (Arc::clone(&management.api), users.clone());
        isthmus_tasks::restarting("password-rehash", move || {
            logins.clone().store_rehashed(Arc::clone(&api))
        })
        .spawn_in(&mut background);
        let logins = Arc::clone(&users.logins);
        isthmus_tasks::restarting("auth-backends", move || Arc::clone(&logins).maintain())
            .spawn_in(&mut background);
        isthmus_tasks::critical("relay", Arc::clone(broker.relay()).follow_gate())
            .spawn_in(&mut background);
        let mut server = Server {
            cloudwatch: resources.cloudwatch.map(|to| Exporter::new(to, broker.inner().clone())),
            config,
            status,
            tls,
            peers,
            broker,
            accepting: JoinSet::new(),
            listening,
            connections,
            clients: Clients::alone(),
            background,
            leader_services,
            bridges,
            coordinator,
            federation,
            management,
            traces,
            data_dir,
        };
        let clients = server.prepare(users, definitions).await?;
        let (broker, status) = (server.broker.inner().clone(), Arc::clone(&server.status));
        let connections = server.connections.clone();
        isthmus_tasks::endless(
            "readiness",
            super::readiness::report(broker, clients.clone(), connections, status),
        )
        .spawn_in(&mut server.background);
        server.clients = clients.clone();
        server.adopt_copy().await;
        server.accept_clients(client_listeners, clients)?;
        server.watch(alarms);
        server.watch_keys();
        let connections_max = server.config.limits.connections_max;
        let listeners = &server.config.listeners;
        let open = server.listening.iter();
        let open = open.map(|(name, addresses)| (name, listeners.is_tls(name), addresses));
        server.status.set_up(open, connections_max.into());
        server.status.set_ready(true);
        Ok(server)
    }

    /// Stops in the opposite order: bridges and links, clients, the broker, the cluster, HTTP.
    pub(crate) async fn stop(mut self) {
        self.status.set_ready(false);
        // Cancels calls to the key service.
        drop(self.data_dir.master.take());
        self.broker.inner().report_stop();
        tokio::join!(self.bridges.stop(), self.federation.stop());
        if let Some(exporter) = &self.cloudwatch {
            exporter.sample().await;
        }
        self.management.api.flush_audit_log().await;
        hand_over(&self.broker).await;
        self.broker.inner().prepare_to_stop().await;
        self.accepting.shutdown().await;
        self.close_connections().await;
        if let Some(exporter) = &self.cloudwatch {
            exporter.flush().await;
        }
        self.management.api.flush_audit_log().await;
        self.leader_services.stop().await;
        self.background.shutdown().await;
        self.clients.announce_stop(self.broker.inner()).await;
        self.broker.inner().finish_requests().await;
        self.broker.stop().await;
        if let Some(traces) = self.traces {
            traces.stop().await;
        }
        if let Some(peers) = self.peers.and_then(Arc::into_inner) {
            peers.stop().await;
        }
        self.management.server.stop().await;
        if let Some(credential) = self.management.credential {
            credential.stop().await;
        }
    }

    /// Makes what a new broker begins with, starts bridges and links, and says where clients are
    /// served. In a cluster that is the leader's to do, whichever node that is.
    async fn prepare(
        &mut self,
        users: Users,
        definitions: Definitions,
    ) -> Result<Clients, RunError> {
        let parts = (self.broker.inner(), &users, &self.management.api);
        let Some(peers) = &self.peers else {
            definitions.import(&self.management.api).await?;
            self.management.api.keep_cluster_name().await.map_err(RunError::ClusterName)?;
            let leads = self.broker.inner().leads();
            Arc::clone(&self.bridges).start(&mut self.leader_services, leads.clone());
            Arc::clone(&self.coordinator).run(&mut self.leader_services, leads.clone());
            crate::queries::start(&self.config, parts, &mut self.leader_services, leads.clone());
            Arc::clone(&self.federation).start(&mut self.leader_services, leads);
            return Ok(Clients::alone());
        };
        let broker = self.broker.inner();
        let (serves, served) = watch::channel(false);
        let Management { api, router, .. } = &self.management;
        let local = local_credential::verified(&definitions::with_route(router, api));
        let serve = serve_for_peers(&self.broker, &self.connections, router, local);
        Arc::clone(&self.bridges).start(&mut self.leader_services, served.clone());
        Arc::clone(&self.coordinator).run(&mut self.leader_services, served.clone());
        Arc::clone(&self.federation).start(&mut self.leader_services, served.clone());
        crate::queries::start(&self.config, parts, &mut self.leader_services, served.clone());
        peers.set_serve(served.clone(), serve);
        let cluster = &self.config.cluster;
        let (dialer, hold) = (peers.dialer.clone(), cluster.hold.0);
        let standby = cluster.standby_clients;
        let clients = Clients::of_member(broker, served, dialer, hold, standby, peers.is_replica());
        isthmus_tasks::endless("cluster-watch", cluster::follow(Arc::clone(peers), broker.clone()))
            .spawn_in(&mut self.background);
        let definitions = Arc::new(definitions);
        if !peers.is_replica() {
            let sending = Arc::clone(&definitions).send_to_leader(clients.clone(), Arc::clone(api));
            isthmus_tasks::reported("definitions-file", sending).spawn_in(&mut self.background);
        }
        self.leader_services.start(Preparation {
            broker: self.broker.clone(),
            config: Arc::clone(&self.config),
            users,
            api: Arc::clone(&self.management.api),
            definitions,
            serves,
        });
        Ok(clients)
    }

    /// Makes a copied data directory an ordinary one. A member must first wait for a leader.
    async fn adopt_copy(&mut self) {
        if !self.data_dir.copy_flag.is_set() {
            return;
        }
        let (flag, path) = (self.data_dir.copy_flag.clone(), self.config.data_dir().to_owned());
        let adopting = copies::adopt(flag, path, self.broker.inner().clone(), self.clients.clone());
        if self.peers.is_some() {
            isthmus_tasks::reported("copied-data", adopting).spawn_in(&mut self.background);
        } else {
            adopting.await;
        }
    }

    fn accept_clients(
        &mut self,
        listeners: ClientListeners,
        clients: Clients,
    ) -> Result<(), RunError> {
        self.management.set_clients(&self.broker, &clients);
        let proxies = Proxies::new(&self.config);
        let settings = self.config.listeners.clone();
        let (broker, connections) = (self.broker.clone(), self.connections.clone());
        let mut accepting = Accepting::new(broker, clients, connections, proxies, settings);
        let mut listening = listeners.open(&mut accepting, self.tls.as_ref())?;
        listening.extend(std::mem::take(&mut self.listening));
        self.listening = listening;
        self.accepting = accepting.into_tasks();
        Ok(())
    }

    /// Watches memory and disk, publishes the topics below `$SYS`, and starts the remaining leader
    /// services.
    fn watch(&mut self, alarms: Alarms) {
        let (broker, status) = (self.broker.clone(), Arc::clone(&self.status));
        isthmus_tasks::endless("alarms", alarms.watch(broker, status))
            .spawn_in(&mut self.background);
        let runner = &mut self.leader_services;
        crate::sns::start_deliveries(&self.config, &self.broker, &self.listening, runner);
        self.broker.aws().start_move_tasks(runner);
        self.broker.aws().start_firehose(runner);
        self.broker.aws().start_shard_expiry(runner);
        let (broker, resumes) = (self.broker.inner().clone(), self.config.resume_outgoing);
        runner.start(PauseMonitor { broker, resumes });
        if let Some(exporter) = &self.cloudwatch {
            runner.start(exporter.clone());
        }
        if let Some(interval) = self.config.mqtt.sys_interval.0 {
            let (broker, connections) = (self.broker.clone(), self.connections.clone());
            let exchange = self.config.mqtt.exchange.clone();
            let start = move || {
                let (broker, connections) = (broker.clone(), connections.clone());
                let publish =
                    sys_topics::publish(broker, connections, exchange.clone(), interval, VERSION);
                async move { match publish.await {} }
            };
            isthmus_tasks::restarting("sys-topics", start).spawn_in(&mut self.background);
        }
    }

    /// Rotates the data key by age, and watches the master key.
    fn watch_keys(&mut self) {
        let Some(master) = &self.data_dir.master else { return };
        let monitor = Monitor {
            master: Arc::clone(&master.0),
            storage: Arc::clone(&self.data_dir.storage),
            broker: self.broker.inner().clone(),
            api: Arc::clone(&self.management.api),
            test_every: self.config.encryption.key_check_interval.0.map(|pause| pause.0),
            rotate_after: self.config.encryption.rotate_data_key_after.0.map(|age| age.0),
        };
        isthmus_tasks::endless("key-monitor", monitor.run()).spawn_in(&mut self.background);
    }

    async fn close_connections(&self) {
        let drain = Duration::from_secs(self.config.shutdown.drain_s.into());
        let connections = self.connections.open();
        tracing::info!(connections, drain_s = drain.as_secs(), "closing connections");
        let close_forwarded = async {
            self.peers.as_deref().inspect(|peers| peers.close_clients());
            self.clients.close_forwarded(drain / 2).await;
            std::future::pending::<!>().await
        };
        let left = tokio::select! {
            // First, so that no further client is accepted.
            biased;
            left = self.connections.drain(drain) => left,
            never = close_forwarded => match never {},
        };
        if left > 0 {
            tracing::warn!(
                connections = left,
                "forcibly closed connections that were still open after shutdown.drain_s"
            );
        }
    }
}

/// The name of this node in traces and for AMQP 1.0 clients.
pub(crate) fn node_name(config: &Config) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    match config.cluster.node {
        0 => format!("isthmus@{host}"),
        node => format!("isthmus-{node}@{host}"),
    }
}

/// Listens for the other nodes, if this one is in a cluster.
async fn listen_for_peers(
    config: &Arc<Config>,
    storage: &SharedStorage,
) -> Result<Option<Arc<Peers>>, RunError> {
    if !config.cluster.is_on() {
        return Ok(None);
    }
    Ok(Some(Arc::new(Peers::start(config, Arc::clone(storage)).await?)))
}

/// Joins the cluster, or forms one with the others.
async fn form(peers: &Peers, manager: &ServiceManager) -> Result<(), RunError> {
    let mut forming = pin!(peers.form());
    tokio::select! {
        formed = &mut forming => return Ok(formed?),
        () = tokio::time::sleep(PEER_TIMEOUT) => {}
    }
    // A rollout that starts one node after the other would wait here for ever.
    manager.waiting_for_cluster();
    Ok(forming.await?)
}

/// Hands leadership over, so that the other nodes need not find out that this one is gone.
async fn hand_over(broker: &Broker) {
    let Some(membership) = broker.inner().membership() else { return };
    membership.will_stop();
    match membership.hand_over(None, HAND_OVER_TIMEOUT).await {
        Ok(member) => tracing::info!(node = member.node(), "transferred leadership"),
        // This node does not lead, or it is alone.
        Err(HandOverError::NotLeader | HandOverError::Nobody) => {}
        Err(error) => {
            // As planned, if the whole cluster is being stopped.
            tracing::info!(
                reason = %error,
                "leadership was not transferred; the other nodes will elect a leader if a \
                 majority is running"
            );
        }
    }
}
