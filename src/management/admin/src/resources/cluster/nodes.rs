//! Nodes, as RabbitMQ's monitoring asks for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use futures_util::future::BoxFuture;
use isthmus_api::connections::RefusedClient;
use isthmus_api::encryption::EncryptionSummary;
use isthmus_api::nodes::{
    ExchangeTypeInfo, NodeApplication, NodeClusterRole, NodeDetails, NodeReplication, NodeStats,
    NodeUsage,
};
use isthmus_broker::cluster::member::{ClusterStatus, Lag, PeerStatus};
use isthmus_model::federation::{FEDERATION, UPSTREAM_TYPE};
use isthmus_platform::{machine_memory_bytes, runnable_threads, thread_count};
use rustix::process::{Resource, getrlimit};
use serde_json::Value;

use crate::api::pages::Part;
use crate::api::signature::List;
use crate::api::view::spawn_blocking;
use crate::api::{Api, ApiError, ApiState};
use crate::metrics::Metrics;
use crate::process::ProcessUsage;
use crate::resources::compatibility::{ERLANG_VERSION, RABBITMQ_VERSION};
use crate::resources::diagnostics::log_level::{LogLevelOperation, LogLevelResult};
use crate::resources::encryption::{EncryptionOperation, EncryptionResult};

/// The other nodes of a cluster, which know their own memory and disk.
pub trait OtherNodes: Send + Sync + 'static {
    /// What [`Api::node_stats`] says on each of them, by member id. Nodes that do not answer within a
    /// moment are left out.
    fn stats(&self) -> BoxFuture<'_, HashMap<u64, NodeStats>>;

    /// [`Api::refused_clients`] of those that respond in time.
    fn refused_clients(&self) -> BoxFuture<'_, Vec<RefusedClient>>;

    /// Reads or changes the log level of one of them.
    fn log_level(&self, member: u64, operation: LogLevelOperation)
    -> BoxFuture<'_, LogLevelResult>;

    /// The result of [`Api::encryption_operation`] on one of them.
    fn encryption(
        &self,
        member: u64,
        operation: EncryptionOperation,
    ) -> BoxFuture<'_, EncryptionResult>;
}

/// How a node is named and reached.
#[derive(Debug)]
pub(crate) struct NodeName {
    pub(crate) name: String,
    /// `None` without a cluster.
    pub(crate) number: Option<u16>,
    /// Its member id, unless it is this node.
    pub(crate) remote: Option<u64>,
}

/// The node with this name or number; all nodes for null.
pub(crate) fn select(node: &Value, mut nodes: Vec<NodeName>) -> Result<Vec<NodeName>, ApiError> {
    let wanted = match node {
        Value::Null => return Ok(nodes),
        Value::String(name) => name.clone(),
        other => other.to_string(),
    };
    let names = nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ");
    nodes.retain(|node| {
        node.name == wanted || node.number.is_some_and(|number| number.to_string() == wanted)
    });
    if nodes.is_empty() {
        let reason = format!("there is no node '{wanted}'; the nodes are {names}");
        return Err(ApiError::Invalid(reason));
    }
    Ok(nodes)
}

/// A member counts as running if the leader has heard of it within this time.
pub(super) const HEARD_WITHIN: Duration = Duration::from_secs(3);

/// The exchange types, with what RabbitMQ says of them.
const EXCHANGE_TYPES: [(&str, &str); 10] = [
    ("direct", "routes to the queues bound with the message's routing key"),
    ("fanout", "routes to every queue that is bound"),
    ("headers", "routes by the message's headers"),
    ("topic", "routes by patterns of words in the routing key"),
    ("x-consistent-hash", "spreads messages over queues by a hash of the routing key"),
    ("x-delayed-message", "delays messages by the time in their x-delay header"),
    ("x-jms-topic", "routes by the selectors of RabbitMQ's JMS client"),
    ("x-local-random", "routes to one of the bound queues, picked at random"),
    ("x-modulus-hash", "routes to one binding by a hash of the routing key modulo their number"),
    ("x-random", "routes to one of the bindings, picked at random"),
];

impl Api {
    /// The memory, disk and alarms of this node, and what else `/api/nodes` shows of it.
    pub async fn node_stats(&self) -> NodeStats {
        let metrics = self.metrics.get().cloned();
        let stats = spawn_blocking(move || own_stats(metrics.as_ref())).await;
        NodeStats {
            uptime: u64::try_from(self.status.uptime().as_millis()).unwrap_or(u64::MAX),
            enabled_plugins: plugins(self).into_iter().map(str::to_owned).collect(),
            being_drained: !self.status.is_ready(),
            version: Some(self.status.version().to_owned()),
            encryption: self.encryption_summary().await,
            ..stats.unwrap_or_else(|_| no_stats())
        }
    }

    /// Says how the other nodes are asked. Only the first call has an effect.
    pub fn set_other_nodes(&self, others: Arc<dyn OtherNodes>) {
        self.others.set(others).ok();
    }

    /// The names of all members.
    pub(crate) fn node_names(&self) -> Vec<String> {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        match membership.map(|membership| membership.status()) {
            None => vec![own_name()],
            Some(status) => status.peers.iter().map(|peer| name_of(&status, peer)).collect(),
        }
    }

    /// All members, sorted by name.
    pub(crate) fn all_node_names(&self) -> Result<Vec<NodeName>, ApiError> {
        let Some(status) = self.broker()?.membership().map(|membership| membership.status()) else {
            return Ok(vec![NodeName { name: own_name(), number: None, remote: None }]);
        };
        let named = |peer: &PeerStatus| NodeName {
            name: name_of(&status, peer),
            number: Some(peer.peer.id.node()),
            remote: (peer.peer.id != status.id).then_some(peer.peer.id.0),
        };
        let mut nodes: Vec<NodeName> = status.peers.iter().map(named).collect();
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(nodes)
    }

    /// The names of the other members whose disk alarms block publishers.
    pub(crate) fn blocking_node_names(&self) -> Vec<String> {
        let blocking = self.status.blocking_nodes();
        let nodes = self.all_node_names().unwrap_or_default().into_iter();
        let blocks = |node: &NodeName| node.number.is_some_and(|it| blocking.contains(&it));
        nodes.filter(blocks).map(|node| node.name).collect()
    }

    /// The names of the members that are running.
    pub(crate) fn running_node_names(&self) -> Vec<String> {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        let Some(status) = membership.map(|membership| membership.status()) else {
            return vec![own_name()];
        };
        let members = status.peers.iter().map(|peer| Member::of(&status, peer, None));
        members.filter(|member| member.is_running).map(|member| member.name).collect()
    }

    /// The name of this node.
    pub(crate) fn node_name(&self) -> String {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        match membership.map(|membership| membership.status()) {
            None => own_name(),
            Some(status) => {
                let own = status.peers.iter().find(|peer| peer.peer.id == status.id);
                own.map_or_else(own_name, |own| name_of(&status, own))
            }
        }
    }

    /// The default name of a new cluster, as in RabbitMQ.
    pub(crate) fn first_node_name(&self) -> String {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        let status = membership.map(|membership| membership.status());
        let first = status.as_ref().and_then(|status| Some((status, status.peers.first()?)));
        first.map_or_else(own_name, |(status, first)| name_of(status, first))
    }
}

/// The name of a node without a cluster.
fn own_name() -> String {
    format!("isthmus@{}", rustix::system::uname().nodename().to_string_lossy())
}

/// The name of a member: `isthmus@HOST`, and `isthmus-N@HOST` if several members are on one host.
pub(super) fn name_of(status: &ClusterStatus, member: &PeerStatus) -> String {
    let host = |peer: &PeerStatus| {
        let addr = &peer.peer.addr;
        addr.rsplit_once(':').map_or(addr.as_str(), |(host, _)| host).to_owned()
    };
    let own = host(member);
    match status.peers.iter().filter(|peer| host(peer) == own).count() {
        1 => format!("isthmus@{own}"),
        _ => format!("isthmus-{}@{own}", member.peer.id.node()),
    }
}

/// What a check of this node needs to know. Blocks.
fn own_stats(metrics: Option<&Arc<dyn Metrics>>) -> NodeStats {
    let usage = ProcessUsage::read();
    let snapshot = metrics.map(|metrics| metrics.snapshot()).unwrap_or_default();
    let alarms = snapshot.alarms;
    let fds_max = limit(usage.max_fds).into();
    NodeStats {
        os_pid: std::process::id().to_string(),
        processors: std::thread::available_parallelism().map_or(1, usize::from),
        run_queue: runnable_threads().unwrap_or(0),
        fd_total: fds_max,
        proc_total: limit(getrlimit(Resource::Nproc).current).into(),
        // Without a limit, the machine's memory is the limit.
        mem_limit: alarms.memory_limit_bytes.or_else(machine_memory_bytes),
        mem_alarm: alarms.memory,
        disk_free_limit: alarms.disk_free_limit_bytes,
        disk_free_alarm: alarms.disk,
        usage: Some(NodeUsage {
            fd_used: usage.open_fds,
            sockets_used: snapshot.connections,
            sockets_total: fds_max,
            proc_used: thread_count().unwrap_or(0),
            mem_used: usage.resident_bytes,
            mem_calculation_strategy: "rss".to_owned(),
            disk_free: alarms.disk_free_bytes,
            disk_total: alarms.disk_size_bytes,
            cpu_seconds: usage.cpu_seconds,
            log_size: Some(snapshot.log_bytes),
            io_sync_count: Some(snapshot.log_syncs_total),
            io_sync_avg_time: Some(
                snapshot.sync_times.sum * 1000.0 / snapshot.log_syncs_total.max(1) as f64,
            ),
        }),
        ..NodeStats::default()
    }
}

/// A resource limit. Clients expect a number even if it is unlimited.
fn limit(soft: Option<u64>) -> u32 {
    soft.and_then(|soft| soft.try_into().ok()).unwrap_or(u32::MAX)
}

/// The exchange types, as RabbitMQ lists them.
pub(crate) fn exchange_types() -> Vec<ExchangeTypeInfo> {
    let show = |(name, description): (&str, &str)| ExchangeTypeInfo {
        name: name.to_owned(),
        description: description.to_owned(),
        enabled: true,
        internal_purpose: None,
    };
    let mut of_links = show((UPSTREAM_TYPE, "Ends loops of federation links"));
    of_links.internal_purpose = Some(FEDERATION.into());
    EXCHANGE_TYPES.map(show).into_iter().chain([of_links]).collect()
}

/// What RabbitMQ would have in a plugin, by the listeners that are open.
fn plugins(api: &Api) -> Vec<&'static str> {
    let mut plugins =
        vec!["rabbitmq_federation", "rabbitmq_federation_management", "rabbitmq_management"];
    let listeners = api.status.listeners();
    let is_open =
        |protocol: &str| listeners.iter().any(|listener| listener.protocol.starts_with(protocol));
    if is_open("mqtt") || is_open("any") {
        plugins.extend(["rabbitmq_mqtt", "rabbitmq_web_mqtt"]);
    }
    if is_open("stomp") || is_open("any") {
        plugins.extend(["rabbitmq_stomp", "rabbitmq_web_stomp"]);
    }
    if is_open("http/prometheus") || is_open("https/prometheus") {
        plugins.push("rabbitmq_prometheus");
    }
    if is_open("stream") {
        plugins.extend(["rabbitmq_stream", "rabbitmq_stream_management"]);
    }
    plugins
}

/// The placeholder for a node that does not respond.
fn no_stats() -> NodeStats {
    NodeStats { os_pid: "0".to_owned(), mem_limit: Some(0), ..NodeStats::default() }
}

/// Every node, sorted by name.
async fn all(api: &Api) -> Result<Vec<NodeDetails>, ApiError> {
    let Some(membership) = api.broker()?.membership() else {
        return Ok(vec![details(own_name(), api.node_stats().await)]);
    };
    let status = membership.status();
    let mut stats = match api.others.get() {
        Some(others) => others.stats().await,
        None => HashMap::new(),
    };
    stats.insert(status.id.0, api.node_stats().await);
    // Consensus calls a node the leader until it hears of a later term.
    let leader = status.leader.filter(|_| api.status.no_majority().is_none());
    // During an election this node may answer, although only a leader gets heartbeats.
    let has_heartbeats = status.leader == Some(status.id);
    let health = membership.member().health();
    let mut nodes = BTreeMap::new();
    for peer in &status.peers {
        let member = Member::of(&status, peer, None);
        let replication = NodeReplication {
            cluster_role: match (leader, peer.is_established_voter) {
                (Some(leader), _) if leader == peer.peer.id => NodeClusterRole::Leader,
                (_, true) => NodeClusterRole::Standby,
                (_, false) if peer.is_replica => NodeClusterRole::Replica,
                (_, false) => NodeClusterRole::Joining,
            },
            problems: membership.problems_of(peer.peer.id).map(|it| it.to_string()).collect(),
            log_entries_behind: member.lag,
            last_heard_ms: member.silent.map(|silent| silent.as_millis() as u64),
            lag_seconds: peer.is_replica.then(|| peer.lag.map(|lag| lag.time.as_secs_f64())),
            lag_bytes: peer.is_replica.then(|| peer.lag.map(|lag| lag.bytes)),
        };
        let node = NodeDetails {
            running: member.is_running || !has_heartbeats && health.is_reachable(peer.peer.id),
            replication: Some(replication),
            ..details(member.name.clone(), stats.remove(&peer.peer.id.0).unwrap_or_else(no_stats))
        };
        nodes.insert(member.name, node);
    }
    // This node may not be among the members.
    nodes.extend(stats.remove(&status.id.0).map(|own| (own_name(), details(own_name(), own))));
    Ok(nodes.into_values().collect())
}

/// A running node without a cluster.
fn details(name: String, stats: NodeStats) -> NodeDetails {
    NodeDetails {
        name,
        running: true,
        stats,
        replication: None,
        r#type: "disc".to_owned(),
        rates_mode: "basic".to_owned(),
        // Clients look for the version in either place.
        rabbitmq_version: RABBITMQ_VERSION.to_owned(),
        erlang_version: ERLANG_VERSION.to_owned(),
        erlang_full_version: ERLANG_VERSION.to_owned(),
        memory: None,
        applications: vec![NodeApplication {
            name: "rabbit".to_owned(),
            description: "RabbitMQ".to_owned(),
            version: RABBITMQ_VERSION.to_owned(),
        }],
        partitions: Vec::new(),
        cluster_links: Vec::new(),
        exchange_types: exchange_types(),
    }
}

/// A member of the cluster, as the leader sees it.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) is_voter: bool,
    pub(crate) is_replica: bool,
    pub(crate) is_running: bool,
    /// It sends health reports, which need neither its disk nor much bandwidth. Set by [`members`].
    pub(crate) is_reachable: bool,
    /// How long ago it last answered, if it has in this term.
    pub(crate) silent: Option<Duration>,
    /// Log entries that it lacks.
    pub(crate) lag: Option<u64>,
    /// How far a replica is behind, once that is known.
    pub(crate) replica_lag: Option<Lag>,
    /// The alarms of a standby: `memory`, `disk`.
    pub(crate) alarms: Vec<&'static str>,
    /// The encryption of a standby that has answered.
    pub(crate) encryption: Option<EncryptionSummary>,
}

impl Member {
    fn of(status: &ClusterStatus, peer: &PeerStatus, stats: Option<&NodeStats>) -> Member {
        let alarms = stats
            .into_iter()
            .flat_map(|stats| [(stats.mem_alarm, "memory"), (stats.disk_free_alarm, "disk")]);
        Member {
            name: name_of(status, peer),
            is_voter: peer.is_established_voter,
            is_replica: peer.is_replica,
            replica_lag: peer.lag,
            is_running: peer.peer.id == status.id
                || peer.silent.is_some_and(|silent| silent < HEARD_WITHIN),
            is_reachable: false,
            silent: peer.silent,
            lag: peer.matched.map(|matched| status.last.saturating_sub(matched)),
            alarms: alarms.filter_map(|(is_set, name)| is_set.then_some(name)).collect(),
            encryption: stats.and_then(|stats| stats.encryption.clone()),
        }
    }
}

/// All members; none without a cluster.
pub(crate) async fn members(api: &Api) -> Vec<Member> {
    let Some(others) = api.others.get() else { return Vec::new() };
    let stats = others.stats().await;
    let membership = api.broker().ok().and_then(|broker| broker.membership());
    let Some(membership) = membership else { return Vec::new() };
    let status = membership.status();
    let member = |peer: &PeerStatus| {
        let report = membership.member().health().of(peer.peer.id);
        Member {
            is_reachable: report.is_some_and(|it| it.received.elapsed() < HEARD_WITHIN / 2),
            ..Member::of(&status, peer, stats.get(&peer.peer.id.0))
        }
    };
    status.peers.iter().map(member).collect()
}

pub(super) async fn list(State(api): ApiState, part: Part) -> Result<List<NodeDetails>, ApiError> {
    part.of_shown(&all(&api).await?)
}

pub(super) async fn find(api: &Api, name: &str) -> Result<NodeDetails, ApiError> {
    // Checks made for RabbitMQ ask for `rabbit@HOST` unless they are told another name, and cut
    // HOST at its first dot.
    let is_asked_for = |node: &NodeDetails| {
        let own = node.name.as_str();
        let hosts = own.strip_prefix("isthmus@").zip(name.strip_prefix("rabbit@"));
        own == name
            || hosts.is_some_and(|(own, asked)| {
                own == asked || own.split_once('.').is_some_and(|(first, _)| first == asked)
            })
    };
    all(api).await?.into_iter().find(is_asked_for).ok_or(ApiError::NotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlimited_is_a_number() {
        assert_eq!(limit(Some(1024)), 1024);
        assert_eq!(limit(None), u32::MAX);
    }
}
