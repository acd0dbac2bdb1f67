//! HTTP: health, metrics and management. It runs before the broker, so that health can be asked for
//! while the data is recovered, and gets the broker once that has started.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use isthmus_admin::{Admin, Api, Metrics, PrometheusOptions, Router, Snapshot, Status};
use isthmus_broker::cluster::peer::{Expiry, NodeReport};
use tokio::net::TcpListener;

use crate::alarms::Alarms;
use crate::any::{self, Detection, Gate};
use crate::broker::Broker;
use crate::cloudwatch::Target;
use crate::cluster::{self, Certificates, Clients, Operations, Peers};
use crate::config::{Config, PROMETHEUS, agreement};
use crate::connections::Connections;
use crate::listeners::HttpServer;
use crate::local_credential::Issued;
use crate::protocols::IDLE_CONNECTIONS;
use crate::test_mode::{self, marker};
use crate::tls::Tls;
use crate::traces::{Outbox, Traces};
use crate::users::Users;

/// The HTTP server and what its routes share with the rest.
pub(super) struct Management {
    pub(super) server: HttpServer,
    pub(super) credential: Option<Issued>,
    pub(super) api: Arc<Api>,
    pub(super) router: Router,
    admin: Admin,
    stats: Arc<Stats>,
    /// `None` for a node that is in no cluster.
    operations: Option<Arc<Operations>>,
    websockets: Gate,
}

/// What the routes report on.
pub(super) struct Reported {
    pub(super) status: Arc<Status>,
    pub(super) connections: Connections,
    pub(super) alarms: Alarms,
    pub(super) cloudwatch: Option<Arc<Target>>,
}

impl Management {
    /// Serves HTTP.
    pub(super) fn start(
        config: &Config,
        reported: Reported,
        users: &Users,
        peers: Option<&Peers>,
        (http, https, tls): (Vec<TcpListener>, Vec<TcpListener>, Option<&Tls>),
    ) -> Management {
        let Reported { status, connections, alarms, cloudwatch } = reported;
        let stats = Stats {
            connections: connections.clone(),
            connections_max: config.limits.connections_max.into(),
            alarms,
            cloudwatch,
            tls: tls.cloned(),
            peers: peers.map(|peers| Arc::clone(peers.certificates())),
            settings: agreement::digests(config),
            lists_only_itself: config.cluster.nodes.0.len() == 1,
            broker: OnceLock::new(),
            traces: OnceLock::new(),
        };
        let stats = Arc::new(stats);
        let admin = Admin::new(Arc::clone(&status), stats.clone());
        let backends = Arc::new(users.logins.for_management());
        let logins = match peers {
            Some(peers) => peers.logins(cluster::LoginsOf::Operators, backends),
            None => backends,
        };
        let directory = Arc::clone(&users.directory);
        let (hashing, access_keys) = (users.hashing.clone(), users.access_keys.clone());
        let api = Arc::new(Api::new(logins, directory, hashing, access_keys, Arc::clone(&status)));
        if let Some(single_sign_on) = &users.single_sign_on {
            api.set_single_sign_on(Arc::clone(single_sign_on));
        }
        api.set_data_dir(config.data_dir().to_owned());
        if let Some(start) = &config.start {
            api.add_to_backups(crate::source::RECORD_FILE, start.record.to_bytes());
            api.add_to_backups(crate::source::ITEMS_FILE, start.accepted.to_bytes());
            api.set_source_error(start.objection.as_deref());
        }
        if let Some(user) = test_mode::user(config) {
            api.set_test_mode(user);
            api.add_to_backups(marker::FILE, marker::CONTENT.to_vec());
        }
        if let Some(volume) = &config.unused_volume {
            api.set_unused_volume(volume.clone());
        }
        api.set_auth_backends(Arc::clone(&users.logins));
        api.set_metrics(stats.clone());
        api.set_log_filter(Box::new(crate::log_filter::ProcessFilter));
        api.set_mqtt(crate::protocols::mqtt_mapping(config));
        api.set_default_queue_type(&config.amqp.default_queue_type);
        api.set_jms_vhost(config.vhost_or_default(&config.openwire.vhost));
        let router =
            isthmus_admin::router(admin.clone(), super::console::files(), Some(Arc::clone(&api)));
        let operations = peers.map(|peers| {
            let tokens = config.cluster.tokens().cloned().collect();
            Arc::new(Operations::new(tokens, Arc::clone(peers.forming()), Arc::clone(&api), status))
        });
        let router = match &operations {
            Some(operations) => {
                let router = router.merge(cluster::router(Arc::clone(operations)));
                cluster::passing(router, Arc::clone(operations))
            }
            None => router,
        };
        let router = isthmus_admin::with_support_bundle(router, config.redacted.clone().into());
        // Merged behind the layer that passes requests to the leader: a WebSocket is passed as
        // every client is.
        let websockets = Gate::new(Detection::at_http(config), connections);
        let router = router.merge(any::router(websockets.clone()));
        // A node must start on a full disk too.
        let credential = Issued::new(config, &http, &router).inspect_err(|error| {
            tracing::warn!(
                %error,
                "cannot write the local credential into the data directory; commands need a login \
                 until the next start"
            );
        });
        let credential = credential.ok();
        let own = credential.as_ref().map_or_else(|| router.clone(), |it| it.verifying(&router));
        let server = HttpServer::start(http, https, tls, &own, config);
        api.set_http_refusals(Arc::clone(&server.refusals));
        Management { server, credential, api, router, admin, stats, operations, websockets }
    }

    /// Serves the metrics at their own listeners.
    pub(super) fn serve_prometheus(
        &mut self,
        config: &Config,
        listeners: (Vec<TcpListener>, Vec<TcpListener>),
        tls: Option<&Tls>,
    ) {
        let options = PrometheusOptions {
            path: &config.prometheus.path,
            is_per_object: config.prometheus.per_object_metrics,
            needs_login: config.prometheus.authentication,
        };
        let router =
            isthmus_admin::prometheus_router(self.admin.clone(), Arc::clone(&self.api), options);
        self.server.add(PROMETHEUS, listeners, tls, &router, config);
    }

    /// The broker has started: from now on it can be managed.
    pub(super) fn set_broker(&self, broker: &Broker) {
        // Called once, so the cell is empty.
        self.stats.broker.set(broker.clone()).ok();
        self.api.set_broker(broker.inner().clone());
        if let Some(operations) = &self.operations {
            operations.set_broker(broker.inner().clone());
        }
    }

    /// Messages are traced: from now on `/metrics` tells how many spans there are.
    pub(super) fn set_traces(&self, traces: &Traces) {
        // Called once, so the cell is empty.
        self.stats.traces.set(Arc::clone(traces.outbox())).ok();
    }

    /// Clients are accepted: from now on over WebSockets, too, and requests for the leader are
    /// passed to it.
    pub(super) fn set_clients(&self, broker: &Broker, clients: &Clients) {
        if let Some(operations) = &self.operations {
            operations.set_clients(clients.clone());
        }
        self.websockets.open(broker.clone(), clients.clone());
    }
}

/// The statistics of `/metrics`: those of connections and alarms, and the broker's once it has
/// started.
struct Stats {
    connections: Connections,
    connections_max: u64,
    alarms: Alarms,
    /// `None` if no metrics are exported.
    cloudwatch: Option<Arc<Target>>,
    /// `None` without a certificate.
    tls: Option<Tls>,
    /// `None` for a node that is in no cluster.
    peers: Option<Arc<Certificates>>,
    settings: BTreeMap<String, u32>,
    lists_only_itself: bool,
    broker: OnceLock<Broker>,
    /// Empty if messages are not traced.
    traces: OnceLock<Arc<Outbox>>,
}

impl fmt::Debug for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Figures").finish_non_exhaustive()
    }
}

impl Stats {
    fn expiries(&self) -> Vec<Expiry> {
        let of_peers = self.peers.iter().flat_map(|certificates| certificates.dates());
        self.tls.iter().flat_map(Tls::dates).chain(of_peers).map(|dated| dated.stat()).collect()
    }
}

impl Metrics for Stats {
    fn node_report(&self) -> NodeReport {
        let of_peers = self.peers.as_deref().and_then(Certificates::reload_error);
        let mut settings = self.settings.clone();
        let pins = self.tls.as_ref().map_or(0, Tls::pins_digest);
        settings.insert("tls.pinned_client_certificates".to_owned(), pins);
        NodeReport {
            expiries: self.expiries(),
            expired_clients: self.tls.iter().flat_map(Tls::expired_clients).collect(),
            reload_errors: self.tls.iter().filter_map(Tls::reload_error).chain(of_peers).collect(),
            connections: (self.connections.open() as u64, self.connections_max),
            free_bytes: self.alarms.stats().disk_free_bytes,
            settings,
            lists_only_itself: self.lists_only_itself,
            ..NodeReport::default()
        }
    }

    fn alarms(&self) -> isthmus_admin::Alarms {
        self.alarms.stats()
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            connections: self.connections.open() as u64,
            connections_opened_total: self.connections.opened_total(),
            connections_refused_total: self.connections.refused_total(),
            connections_max: self.connections_max,
            idle_connections: IDLE_CONNECTIONS.count(),
            idle_connections_evicted_total: IDLE_CONNECTIONS.evicted_total(),
            expiries: self.expiries(),
            alarms: self.alarms.report(),
            cloudwatch: self.cloudwatch.as_deref().map(Target::status),
            traces: self.traces.get().map(|outbox| outbox.stats()),
            ..self.broker.get().map(Broker::stats).unwrap_or_default()
        }
    }
}
