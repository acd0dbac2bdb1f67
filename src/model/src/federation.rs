//! What federation links and the brokers at their ends have in common (ADR 32).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{Annotations, Attach, SettingKey, SettingKind, Table, Value};

/// The argument that marks the queues and exchanges of links, with [`FEDERATION`] or [`MESH`].
pub const PURPOSE: &str = "x-internal-purpose";

/// The purpose of what a policy's link declares upstream.
pub const FEDERATION: &str = "federation";

/// The purpose of what a mesh link declares at another member.
pub const MESH: &str = "mesh";

/// The exchange type that ends loops. Here it is an internal fanout exchange with [`MAX_HOPS`].
pub const UPSTREAM_TYPE: &str = "x-federation-upstream";

/// The argument of that exchange with the number of links that a message may cross.
pub const MAX_HOPS: &str = "x-max-hops";

/// Its argument with the name of the downstream cluster.
pub const DOWNSTREAM_NAME: &str = "x-downstream-name";

/// Its argument with the downstream virtual host.
pub const DOWNSTREAM_VHOST: &str = "x-downstream-vhost";

/// The header that lists the upstreams of a message, latest first.
pub const RECEIVED_FROM: &str = "x-received-from";

/// The header that is true if a link or a bridge may have forwarded the message before.
pub const POSSIBLE_DUPLICATE: &str = "x-isthmus-possible-duplicate";

/// The consumer argument of mesh links, and the server capability that says it is understood.
pub const MESH_CONSUMER: &str = "x-isthmus-mesh";

/// The argument of a mesh link's consumer that wants no messages, only to be cancelled when the queue
/// is deleted. If it is true, it also keeps the queue in use.
pub const MESH_WATCHER: &str = "x-isthmus-watch";

/// The argument of `queue.declare` with the attributes of a queue, if that is new.
pub const QUEUE_ATTRIBUTES: &str = "x-isthmus-attributes";

/// The prefix of the consumer tags of links. It is all that identifies a link of RabbitMQ.
pub const LINK_TAG: &str = "federation-link";

/// On whose behalf a consumer receives messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerRole {
    /// An ordinary client.
    Application,
    /// A downstream broker.
    FederationLink,
    /// Another member of the mesh.
    MeshLink,
}

impl Attach {
    /// The role that the consumer claims.
    pub fn role(&self) -> ConsumerRole {
        if self.asks_for(MESH_CONSUMER) {
            ConsumerRole::MeshLink
        } else if self.tag.starts_with(LINK_TAG) {
            ConsumerRole::FederationLink
        } else {
            ConsumerRole::Application
        }
    }
}

/// The purpose of a queue or exchange with these arguments, if it belongs to a link.
pub fn purpose(arguments: &Table) -> Option<&str> {
    arguments.get(PURPOSE)?.as_str()
}

/// Whether a list of clusters, such as [`RECEIVED_FROM`], names this one and its virtual host.
pub fn has_visited(entries: &[Value], cluster: &str, vhost: &str) -> bool {
    let has = |entry: &Table, key, text| entry.get(key).and_then(Value::as_str) == Some(text);
    entries.iter().any(|entry| {
        matches!(entry, Value::Map(e) if has(e, "cluster-name", cluster) && has(e, "vhost", vhost))
    })
}

/// Which messages may cross one more link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HopLimit {
    /// How many links a message may cross.
    pub hops_max: usize,
    /// The cluster that it would go to.
    pub cluster: Arc<str>,
    /// The virtual host there.
    pub vhost: Arc<str>,
}

impl HopLimit {
    /// The limit in the arguments of an exchange, if there is one.
    pub fn of(arguments: &Table) -> Option<HopLimit> {
        let text = |name| arguments.get(name).and_then(Value::as_str).unwrap_or_default().into();
        Some(HopLimit {
            hops_max: usize::try_from(arguments.get(MAX_HOPS)?.as_i64()?).ok()?,
            cluster: text(DOWNSTREAM_NAME),
            vhost: text(DOWNSTREAM_VHOST),
        })
    }

    /// Whether a message with this [`RECEIVED_FROM`] may cross. Clients can write any value there.
    pub fn allows(&self, received_from: Option<&Value>) -> bool {
        let Some(Value::List(entries)) = received_from else { return true };
        entries.len() < self.hops_max && !has_visited(entries, &self.cluster, &self.vhost)
    }
}

/// The kind of link that a batch has crossed. It changes how the batch is routed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Relay {
    /// A policy's link. Its messages do not go on to other members of the mesh.
    Upstream,
    /// A mesh link of an exchange. The first member has already delayed, retained and forwarded the
    /// messages, and has put them into the queues that the mesh shares.
    MeshExchange,
    /// A mesh link of this queue. The messages keep their exchange and routing key.
    MeshQueue(Arc<str>),
    /// The move of a topic. The old broker has already applied what `forward-to` does here.
    MovedTopic,
}

/// Copies that a link has dead-lettered or discarded, because their queue stayed full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diverted {
    /// How many.
    pub copies: u64,
    /// Those of them that no dead-letter queue took.
    pub discarded: u64,
    /// The full queue of the last one.
    pub queue: Option<Arc<str>>,
}

/// What `[mesh]` covers in a virtual host. The leader stores it as a setting, which no user can write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MeshScope {
    /// `mesh.queues`.
    pub queues: Option<String>,
    /// The queues in which messages wait for other members.
    pub buffers: BTreeSet<Arc<str>>,
}

impl MeshScope {
    const NAME: &str = "mesh scope";

    /// The key of its setting.
    pub fn key(vhost: &str) -> SettingKey {
        SettingKey::of_vhost(SettingKind::Progress, vhost, MeshScope::NAME)
    }

    /// Whether `key` is that of any virtual host.
    pub fn is_key(key: &SettingKey) -> bool {
        key.kind == SettingKind::Progress && &*key.name == MeshScope::NAME
    }

    /// Reads the value of its setting.
    pub fn read(table: &Table) -> MeshScope {
        let buffers = match table.get("buffers") {
            Some(Value::List(all)) => all.iter().filter_map(Value::as_str).map(Arc::from).collect(),
            _ => BTreeSet::new(),
        };
        MeshScope {
            queues: table.get("queues").and_then(Value::as_str).map(str::to_owned),
            buffers,
        }
    }

    /// The value of its setting.
    pub fn to_table(&self) -> Table {
        let buffers = self.buffers.iter().map(|name| Value::String(name.to_string())).collect();
        Table(vec![
            ("queues".to_owned(), self.queues.clone().map_or(Value::Null, Value::String)),
            ("buffers".to_owned(), Value::List(buffers)),
        ])
    }
}

/// What the receivers of a federated queue are waiting for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Demand {
    /// The queue has no receivers.
    #[default]
    Absent,
    /// Its receivers have no credit, or enough messages.
    Busy,
    /// Receivers have credit and nothing to receive.
    Waiting {
        /// Their total credit, up to [`Demand::CREDIT_MAX`].
        credit: u32,
        /// Their selectors, sorted; `None` if one of them takes any message.
        selectors: Option<Arc<[Arc<str>]>>,
        /// Whether the queue has no ready messages.
        is_empty: bool,
    },
    /// The queue cannot be federated, for this reason.
    Refused(&'static str),
}

impl Demand {
    /// Credit is not counted beyond this.
    pub const CREDIT_MAX: u32 = 1_000;
}

impl Annotations {
    /// Whether a link may have forwarded the message before.
    pub fn is_possible_duplicate(&self) -> bool {
        self.headers.get(POSSIBLE_DUPLICATE) == Some(&Value::Bool(true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_limit_counts_entries_and_detects_loops() {
        let limit = HopLimit { hops_max: 2, cluster: "east".into(), vhost: "/".into() };
        let entry = |cluster: &str, vhost: &str| {
            let fields = [("cluster-name", cluster), ("vhost", vhost)];
            Value::Map(Table(fields.map(|(k, v)| (k.into(), Value::String(v.into()))).into()))
        };
        let allows = |entries: &[Value]| limit.allows(Some(&Value::List(entries.into())));
        assert!(allows(&[entry("west", "/")]) && allows(&[entry("east", "other")]));
        assert!(!allows(&[entry("east", "/")]));
        assert!(!allows(&[entry("west", "/"), Value::Null]));
        assert!(limit.allows(None) && limit.allows(Some(&Value::Int(1))));
    }
}
