//! Nodes, as RabbitMQ's monitoring asks for them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use futures_util::future::BoxFuture;
use isthmus_broker::cluster::member::{ClusterStatus, Lag, PeerStatus};
use isthmus_model::federation::{FEDERATION, UPSTREAM_TYPE};
use isthmus_platform::{machine_memory_bytes, runnable_threads, thread_count};
use rustix::process::{Resource, getrlimit};
use serde::Deserialize;
use serde_json::{Value, json};

use super::encryption::{EncryptionOperation, EncryptionResult, Summary};
use super::fixed::RABBITMQ_VERSION;
use super::pages::Part;
use super::view::spawn_blocking;
use super::{Api, ApiError, ApiState};
use crate::metrics::Metrics;
use crate::process::ProcessUsage;

/// The other nodes of a cluster, which know their own memory and disk.
pub trait OtherNodes: Send + Sync + 'static {
    /// What [`Api::node_stats`] says on each of them, by member id. Nodes that do not answer within a
    /// moment are left out.
    fn stats(&self) -> BoxFuture<'_, HashMap<u64, Value>>;

    /// The result of [`Api::encryption_operation`] on one of them.
    fn encryption(
        &self,
        member: u64,
        operation: EncryptionOperation,
    ) -> BoxFuture<'_, EncryptionResult>;
}

/// How a node is named and reached.
#[derive(Debug)]
pub(super) struct NodeName {
    pub(super) name: String,
    /// `None` without a cluster.
    pub(super) number: Option<u16>,
    /// Its member id, unless it is this node.
    pub(super) remote: Option<u64>,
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
    pub async fn node_stats(&self) -> Value {
        let metrics = self.metrics.get().cloned();
        let stats = spawn_blocking(move || own_stats(metrics.as_ref())).await;
        let mut stats = stats.unwrap_or_else(|_| json!({}));
        let uptime_ms = u64::try_from(self.status.uptime().as_millis()).unwrap_or(u64::MAX);
        stats["uptime"] = uptime_ms.into();
        stats["enabled_plugins"] = plugins(self).into();
        stats["being_drained"] = (!self.status.is_ready()).into();
        stats["version"] = self.status.version().into();
        stats["encryption"] = json!(self.encryption_summary().await);
        stats
    }

    /// Says how the other nodes are asked. Only the first call has an effect.
    pub fn set_other_nodes(&self, others: Arc<dyn OtherNodes>) {
        self.others.set(others).ok();
    }

    /// The names of all members.
    pub(super) fn node_names(&self) -> Vec<String> {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        match membership.map(|membership| membership.status()) {
            None => vec![own_name()],
            Some(status) => status.peers.iter().map(|peer| name_of(&status, peer)).collect(),
        }
    }

    /// All members, sorted by name.
    pub(super) fn all_node_names(&self) -> Result<Vec<NodeName>, ApiError> {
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

    /// The names of the members that are running.
    pub(super) fn running_node_names(&self) -> Vec<String> {
        let membership = self.broker().ok().and_then(|broker| broker.membership());
        let Some(status) = membership.map(|membership| membership.status()) else {
            return vec![own_name()];
        };
        let members = status.peers.iter().map(|peer| Member::of(&status, peer, None));
        members.filter(|member| member.is_running).map(|member| member.name).collect()
    }

    /// The name of this node.
    pub(super) fn node_name(&self) -> String {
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
    pub(super) fn first_node_name(&self) -> String {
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
fn name_of(status: &ClusterStatus, member: &PeerStatus) -> String {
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
fn own_stats(metrics: Option<&Arc<dyn Metrics>>) -> Value {
    let usage = ProcessUsage::read();
    let snapshot = metrics.map(|metrics| metrics.snapshot()).unwrap_or_default();
    let alarms = snapshot.alarms;
    let fds_max = limit(usage.max_fds);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    json!({
        "os_pid": std::process::id().to_string(),
        "processors": processors,
        "run_queue": runnable_threads().unwrap_or(0),
        "fd_used": usage.open_fds,
        "fd_total": fds_max,
        "sockets_used": snapshot.connections,
        "sockets_total": fds_max,
        "proc_used": thread_count().unwrap_or(0),
        "proc_total": limit(getrlimit(Resource::Nproc).current),
        "mem_used": usage.resident_bytes,
        // Without a limit, the machine's memory is the limit.
        "mem_limit": alarms.memory_limit_bytes.or_else(machine_memory_bytes),
        "mem_alarm": alarms.memory,
        "mem_calculation_strategy": "rss",
        "disk_free": alarms.disk_free_bytes,
        "disk_total": alarms.disk_size_bytes,
        "disk_free_limit": alarms.disk_free_limit_bytes,
        "disk_free_alarm": alarms.disk,
        "cpu_seconds": usage.cpu_seconds,
        "log_size": snapshot.log_bytes,
    })
}

/// A resource limit. Clients expect a number even if it is unlimited.
fn limit(soft: Option<u64>) -> u32 {
    soft.and_then(|soft| soft.try_into().ok()).unwrap_or(u32::MAX)
}

/// The exchange types, as RabbitMQ lists them. Tools do not offer one with an internal purpose.
pub(super) fn exchange_types() -> Value {
    let show = |(name, about)| json!({ "name": name, "description": about, "enabled": true });
    let mut of_links = show((UPSTREAM_TYPE, "Ends loops of federation links"));
    of_links["internal_purpose"] = FEDERATION.into();
    EXCHANGE_TYPES.map(show).into_iter().chain([of_links]).collect()
}

/// What RabbitMQ would have in a plugin, by the listeners that are open.
fn plugins(api: &Api) -> Vec<&'static str> {
    let mut plugins = vec![
        "rabbitmq_federation",
        "rabbitmq_federation_management",
        "rabbitmq_management",
        "rabbitmq_prometheus",
    ];
    let listeners = api.status.listeners();
    let is_open =
        |protocol: &str| listeners.iter().any(|listener| listener.protocol.starts_with(protocol));
    if is_open("mqtt") || is_open("any") {
        plugins.extend(["rabbitmq_mqtt", "rabbitmq_web_mqtt"]);
    }
    if is_open("stomp") || is_open("any") {
        plugins.extend(["rabbitmq_stomp", "rabbitmq_web_stomp"]);
    }
    if is_open("stream") {
        plugins.extend(["rabbitmq_stream", "rabbitmq_stream_management"]);
    }
    plugins
}

/// What stands for the statistics of a node that does not answer. `rabbitmqadmin` 2 refuses the list of
/// nodes if one of them lacks a field of these.
fn no_stats() -> Value {
    json!({
        "uptime": 0,
        "run_queue": 0,
        "processors": 0,
        "os_pid": "0",
        "fd_total": 0,
        "proc_total": 0,
        "mem_limit": 0,
        "mem_alarm": false,
        "disk_free_limit": 0,
        "disk_free_alarm": false,
        "being_drained": false,
        "enabled_plugins": [],
    })
}

/// Every node, by name. Of one that does not answer, the leader knows only whether it is there.
async fn all(api: &Api) -> Result<Vec<Value>, ApiError> {
    let status = api.broker()?.membership().map(|membership| membership.status());
    let mut stats = match (&status, api.others.get()) {
        (Some(_), Some(others)) => others.stats().await,
        _ => HashMap::new(),
    };
    let mut own = api.node_stats().await;
    own["running"] = true.into();
    let mut nodes: HashMap<String, Value> = HashMap::new();
    if let Some(status) = &status {
        for peer in &status.peers {
            let is_own = peer.peer.id == status.id;
            let member = Member::of(status, peer, None);
            let found = match is_own {
                true => Some(std::mem::take(&mut own)),
                false => stats.remove(&peer.peer.id.0).filter(Value::is_object),
            };
            let mut node = found.unwrap_or_else(no_stats);
            node["running"] = member.is_running.into();
            node["cluster_role"] = match (status.leader, peer.is_voter) {
                (Some(leader), _) if leader == peer.peer.id => "leader",
                (_, true) => "standby",
                (_, false) if peer.is_replica => "replica",
                (_, false) => "joining",
            }
            .into();
            node["log_entries_behind"] = member.lag.into();
            if peer.is_replica {
                node["lag_seconds"] = peer.lag.map(|lag| lag.time.as_secs_f64()).into();
                node["lag_bytes"] = peer.lag.map(|lag| lag.bytes).into();
            }
            node["last_heard_ms"] = member.silent.map(|silent| silent.as_millis() as u64).into();
            nodes.insert(member.name, node);
        }
    }
    if !own.is_null() {
        nodes.insert(own_name(), own);
    }
    let mut nodes: Vec<(String, Value)> = nodes.into_iter().collect();
    nodes.sort_by(|(a, _), (b, _)| a.cmp(b));
    let types = exchange_types();
    let described = nodes.into_iter().map(|(name, mut node)| {
        node["name"] = name.into();
        node["type"] = "disc".into();
        node["rates_mode"] = "basic".into();
        // Clients look for the version in either place.
        node["rabbitmq_version"] = RABBITMQ_VERSION.into();
        node["applications"] =
            json!([{ "name": "rabbit", "description": "RabbitMQ", "version": RABBITMQ_VERSION }]);
        node["partitions"] = json!([]);
        node["cluster_links"] = json!([]);
        node["exchange_types"] = types.clone();
        node
    });
    Ok(described.collect())
}

/// A member of the cluster, as the leader sees it.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) is_voter: bool,
    pub(super) is_replica: bool,
    pub(super) is_running: bool,
    /// How long ago it last answered, if it has in this term.
    pub(super) silent: Option<Duration>,
    /// Log entries that it lacks.
    pub(super) lag: Option<u64>,
    /// How far a replica is behind, once that is known.
    pub(super) replica_lag: Option<Lag>,
    /// The alarms of a standby: `memory`, `disk`.
    pub(super) alarms: Vec<&'static str>,
    /// The encryption of a standby that has answered.
    pub(super) encryption: Option<Summary>,
}

impl Member {
    fn of(status: &ClusterStatus, peer: &PeerStatus, stats: Option<&Value>) -> Member {
        let is_set = |field: &str| stats.is_some_and(|stats| stats[field] == true);
        let alarms = [("mem_alarm", "memory"), ("disk_free_alarm", "disk")].into_iter();
        Member {
            name: name_of(status, peer),
            is_voter: peer.is_voter,
            is_replica: peer.is_replica,
            replica_lag: peer.lag,
            is_running: peer.peer.id == status.id
                || peer.silent.is_some_and(|silent| silent < HEARD_WITHIN),
            silent: peer.silent,
            lag: peer.matched.map(|matched| status.last.saturating_sub(matched)),
            alarms: alarms.filter(|(field, _)| is_set(field)).map(|(_, name)| name).collect(),
            encryption: stats.and_then(|stats| match stats.get("encryption") {
                Some(summary) => Summary::deserialize(summary).ok(),
                // A node of an earlier release is plain.
                None => Some(Summary::default()),
            }),
        }
    }
}

/// All members; none without a cluster.
pub(super) async fn members(api: &Api) -> Vec<Member> {
    let Some(others) = api.others.get() else { return Vec::new() };
    let stats = others.stats().await;
    let membership = api.broker().ok().and_then(|broker| broker.membership());
    let Some(status) = membership.map(|membership| membership.status()) else { return Vec::new() };
    let member = |peer: &PeerStatus| Member::of(&status, peer, stats.get(&peer.peer.id.0));
    status.peers.iter().map(member).collect()
}

pub(super) async fn list(State(api): ApiState, part: Part) -> Result<Response, ApiError> {
    part.old_of(&all(&api).await?)
}

pub(super) async fn get(
    State(api): ApiState,
    Path(name): Path<String>,
) -> Result<Json<Value>, ApiError> {
    // Checks made for RabbitMQ ask for `rabbit@HOST` unless they are told another name, and cut
    // HOST at its first dot.
    let is_asked_for = |node: &Value| {
        let own = node["name"].as_str().unwrap_or_default();
        let hosts = own.strip_prefix("isthmus@").zip(name.strip_prefix("rabbit@"));
        own == name
            || hosts.is_some_and(|(own, asked)| {
                own == asked || own.split_once('.').is_some_and(|(first, _)| first == asked)
            })
    };
    let found = all(&api).await?.into_iter().find(is_asked_for);
    found.map(Json).ok_or(ApiError::NotFound)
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
