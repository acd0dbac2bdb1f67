//! What the process says about its health.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use isthmus_api::connections::ListenerPort;
use isthmus_api::health::{HealthReport, NodeRole};
use parking_lot::Mutex;

const NOT_RUNNING: &str = "this node is starting, waiting for its cluster to form, or stopping";

/// It needs no login, so it names no node or address.
const NO_MAJORITY: &str = "this node cannot reach a majority of the cluster's nodes, and has no \
                           contact with a leader";

const NO_MAJORITY_ADVICE: [&str; 3] = [
    "Start the nodes that are down, or repair the network between them; service then resumes \
     automatically.",
    "Do not empty any data directory, because it may hold the only copy of confirmed messages.",
    "Only if the other nodes and their disks are permanently lost, run `isthmus cluster recover` on \
     this node, which first shows what may be lost.",
];

/// Why clients that connect to a node are served neither by it nor by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outage {
    /// The node cannot reach a majority of the voters.
    NoMajority,
    /// Any other reason.
    Other(String),
}

/// A listener of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    /// The protocol as RabbitMQ names it, like `amqp` or `amqp/ssl`.
    pub(crate) protocol: String,
    pub(crate) address: SocketAddr,
}

impl Listener {
    pub(crate) fn is_tls(&self) -> bool {
        self.protocol.ends_with("/ssl") || self.protocol.starts_with("https")
    }
}

/// What the node has been set up with.
#[derive(Debug, Default)]
struct Setup {
    listeners: Vec<Listener>,
    connections_max: u64,
}

/// The health of this process; shared between those who change it and those who report it.
#[derive(Debug)]
pub struct Status {
    is_single: bool,
    is_replica: AtomicBool,
    is_leader: AtomicBool,
    outage: Mutex<Option<Outage>>,
    version: &'static str,
    started: Instant,
    ready: AtomicBool,
    memory_alarm: AtomicBool,
    disk_alarm: AtomicBool,
    /// The other nodes whose disk alarms block publishers.
    blocking_nodes: parking_lot::Mutex<Vec<u16>>,
    setup: OnceLock<Setup>,
    reason: Option<&'static str>,
}

impl Status {
    /// A process that is live and not yet ready. Its uptime counts from here.
    #[must_use]
    pub fn new(role: NodeRole, version: &'static str) -> Self {
        Self {
            is_single: role == NodeRole::Single,
            is_replica: AtomicBool::new(role == NodeRole::Replica),
            is_leader: AtomicBool::new(role == NodeRole::Leader),
            outage: Mutex::new(
                matches!(role, NodeRole::Standby | NodeRole::Replica)
                    .then(|| Outage::Other(NOT_RUNNING.to_owned())),
            ),
            version,
            started: Instant::now(),
            ready: AtomicBool::new(false),
            memory_alarm: AtomicBool::new(false),
            disk_alarm: AtomicBool::new(false),
            blocking_nodes: parking_lot::Mutex::default(),
            setup: OnceLock::new(),
            reason: None,
        }
    }

    /// Says in the health checks why the process is not ready. They need no login.
    #[must_use]
    pub fn with_reason(self, reason: &'static str) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Sets whether clients are served: true once every listener accepts, false again when the
    /// broker begins to stop.
    pub fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }

    /// Sets whether this node leads, and why clients that connect here are not served, if so.
    pub fn set_service(&self, is_leader: bool, outage: Option<Outage>) {
        let mut current = self.outage.lock();
        self.is_leader.store(is_leader, Ordering::Release);
        *current = outage;
    }

    /// Sets whether this node is a disaster-recovery replica, which its data decides.
    pub fn set_replica(&self, is_replica: bool) {
        self.is_replica.store(is_replica, Ordering::Release);
    }

    /// Sets the alarms. A node with an alarm stays ready, because its consumers must reach it.
    pub fn set_alarms(&self, memory: bool, disk: bool) {
        self.memory_alarm.store(memory, Ordering::Relaxed);
        self.disk_alarm.store(disk, Ordering::Relaxed);
    }

    /// Sets the numbers of the other nodes whose disk alarms block publishers.
    pub fn set_blocking_nodes(&self, nodes: Vec<u16>) {
        *self.blocking_nodes.lock() = nodes;
    }

    pub(crate) fn blocking_nodes(&self) -> Vec<u16> {
        self.blocking_nodes.lock().clone()
    }

    /// Sets the listeners that are open, and how many clients may connect. A listener is its name,
    /// whether it speaks TLS, and its addresses with commas between them. Only the first call has an
    /// effect.
    pub fn set_up<'a, 'b>(
        &self,
        listeners: impl Iterator<Item = (&'a str, bool, &'b str)>,
        connections_max: u64,
    ) {
        let listeners = listeners.flat_map(|(name, is_tls, addresses)| {
            let protocol = match (name, name.strip_suffix('s').filter(|_| is_tls)) {
                ("prometheus", _) => "http/prometheus".to_owned(),
                ("prometheus_tls", _) => "https/prometheus".to_owned(),
                (_, Some("http") | None) => name.to_owned(),
                (_, Some(plain)) => format!("{plain}/ssl"),
            };
            let parsed = addresses.split(',').filter_map(|address| address.parse().ok());
            parsed.map(move |address| Listener { protocol: protocol.clone(), address })
        });
        self.setup.set(Setup { listeners: listeners.collect(), connections_max }).ok();
    }

    /// The listeners that are open.
    pub(crate) fn listeners(&self) -> &[Listener] {
        self.setup.get().map_or(&[], |setup| &setup.listeners)
    }

    /// The ports for clients, without the addresses and metrics listeners that only monitors see.
    #[must_use]
    pub fn client_ports(&self) -> Vec<ListenerPort> {
        let show = |listener: &Listener| ListenerPort {
            protocol: listener.protocol.clone(),
            port: listener.address.port(),
            tls: listener.is_tls(),
        };
        let of_clients = self.listeners().iter().filter(|it| !it.protocol.ends_with("/prometheus"));
        let mut ports = Vec::from_iter(of_clients.map(show));
        ports.dedup_by(|a, b| a.protocol == b.protocol && a.port == b.port);
        ports
    }

    /// The listener that clients of a protocol reach, by the protocol's name and version.
    pub(crate) fn listener_of(&self, protocol: &str, is_tls: bool) -> Option<SocketAddr> {
        let protocol = protocol.to_lowercase();
        let found = self.listeners().iter().find(|listener| {
            let name = listener.protocol.trim_end_matches("/ssl");
            listener.is_tls() == is_tls && (protocol.starts_with(name) || name == "any")
        });
        found.map(|listener| listener.address)
    }

    /// How many clients may connect, if that is known.
    pub(crate) fn connections_max(&self) -> Option<u64> {
        self.setup.get().map(|setup| setup.connections_max)
    }

    /// Whether clients are served.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.why_not_ready().is_none()
    }

    fn why_not_ready(&self) -> Option<Outage> {
        match self.ready.load(Ordering::Acquire) {
            true => self.outage.lock().clone(),
            false => Some(Outage::Other(self.reason.unwrap_or(NOT_RUNNING).to_owned())),
        }
    }

    /// If this node cannot reach a majority: that fact, and what to do. Anybody may read it.
    #[must_use]
    pub fn no_majority(&self) -> Option<String> {
        Some(self.report("")).filter(|report| report.no_majority)?.explanation()
    }

    /// The role of this node.
    #[must_use]
    pub fn role(&self) -> NodeRole {
        match (self.is_single, self.is_leader.load(Ordering::Acquire)) {
            (true, _) => NodeRole::Single,
            (false, true) => NodeRole::Leader,
            (false, false) if self.is_replica.load(Ordering::Acquire) => NodeRole::Replica,
            (false, false) => NodeRole::Standby,
        }
    }

    /// The version of the broker.
    #[must_use]
    pub fn version(&self) -> &'static str {
        self.version
    }

    /// The time since the process started.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The names of this node's alarms, and of those that block publishers from other nodes.
    pub(crate) fn alarms(&self) -> Vec<&'static str> {
        let mut alarms = self.local_alarms();
        if !alarms.contains(&"disk") && !self.blocking_nodes.lock().is_empty() {
            alarms.push("disk");
        }
        alarms
    }

    /// The names of this node's alarms.
    pub(crate) fn local_alarms(&self) -> Vec<&'static str> {
        [(&self.memory_alarm, "memory"), (&self.disk_alarm, "disk")]
            .into_iter()
            .filter(|(alarm, _)| alarm.load(Ordering::Relaxed))
            .map(|(_, name)| name)
            .collect()
    }

    /// The report of `/health/ready` and `/health/live`.
    pub(crate) fn report(&self, status: &str) -> HealthReport {
        let blocking_nodes = self.blocking_nodes();
        let local_alarms = self.local_alarms().into_iter().map(str::to_owned);
        let outage = self.why_not_ready();
        let no_majority = outage == Some(Outage::NoMajority);
        let advice: &[&str] = if no_majority { &NO_MAJORITY_ADVICE } else { &[] };
        HealthReport {
            status: status.to_owned(),
            role: self.role(),
            version: self.version.to_owned(),
            uptime_s: self.uptime().as_secs(),
            alarms: self.alarms().into_iter().map(str::to_owned).collect(),
            local_alarms: (!blocking_nodes.is_empty()).then(|| local_alarms.collect()),
            blocking_nodes,
            reason: outage.map(|outage| match outage {
                Outage::NoMajority => NO_MAJORITY.to_owned(),
                Outage::Other(reason) => reason,
            }),
            no_majority,
            advice: advice.iter().map(|&step| step.to_owned()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_have_rabbitmqs_names() {
        let status = Status::new(NodeRole::Single, "1");
        assert_eq!((status.listeners(), status.connections_max()), (&[][..], None));
        let open = [
            ("amqp", false, "127.0.0.1:5672,[::1]:5672"),
            ("amqps", true, "127.0.0.1:5671"),
            ("https", true, "127.0.0.1:15671"),
            ("aws", false, "127.0.0.1:4566"),
            ("awss", true, "127.0.0.1:4567"),
        ];
        status.set_up(open.into_iter(), 9);
        let names: Vec<&str> = status.listeners().iter().map(|l| l.protocol.as_str()).collect();
        assert_eq!(names, ["amqp", "amqp", "amqp/ssl", "https", "aws", "aws/ssl"]);
        let port = |protocol, is_tls| status.listener_of(protocol, is_tls).map(|addr| addr.port());
        assert_eq!((port("AMQP 0-9-1", false), port("AMQP 0-9-1", true)), (Some(5672), Some(5671)));
        assert_eq!((port("MQTT 5.0", false), status.connections_max()), (None, Some(9)));
    }
}
