//! `[cluster]`: the nodes of a cluster.

use std::path::PathBuf;
use std::str::FromStr;

use isthmus_ldap::Secret;

use super::backends::Password;
use super::declare::{settings, within};
use super::listen::{ListenAddr, ListenAddrs};
use super::value::{Setting, Value, read_word};
use super::volume::AutoSize;
use super::{Config, TimeSpan};

settings! {
    /// A cluster: one node leads, and the others replicate its data and take over if it fails. See
    /// docs/guides/cluster.md.
    struct Cluster in "cluster" {
        /// This node's number, 1 to 65535; 0 without a cluster. "auto" takes the number of the
        /// entry in `nodes` that has this machine's host name.
        node: u32 = 0, custom(read_node);
        /// "voter", or "replica": a disaster-recovery copy in another region, which never votes and
        /// serves no clients until it is promoted. See docs/guides/disaster-recovery.md.
        role: NodeRole = "voter";
        /// The nodes that form the cluster, including this one, with their addresses for other
        /// nodes: ["1@a.example:7001", "2@b.example:7001", "3@c.example:7001"]. A node that joins
        /// later needs itself and some of the members. A changed address takes effect at the next
        /// start.
        nodes: Nodes = [];
        /// The address at which this node listens for other nodes. "off" means its address in
        /// `nodes`. Set it if this machine cannot bind that one, for example behind NAT.
        listen: ListenAddrs = "off";
        /// TLS between nodes: "on", or "off" if all addresses are loopback.
        tls: PeerTls = "on";
        /// This node's certificate, which is used for connections in both directions. It is
        /// reloaded when it changes, as are the key and the CA.
        certificate: PathBuf = "";
        /// Its private key.
        key: PathBuf = "";
        /// The CA of all nodes' certificates.
        ca: PathBuf = "";
        /// The secret that all nodes share: 16 random bytes or more. Prefer setting it in the
        /// environment (ISTHMUS__CLUSTER__TOKEN).
        token: Password = "";
        /// A second valid token, for rotating `token` without downtime. See docs/guides/cluster.md.
        secondary_token: Password = "";
        /// The interval of the leader's heartbeats.
        heartbeat: TimeSpan = "100ms", range("10ms"..="10s");
        /// A leader that is silent for 1.3 to 1.6 times this long is replaced. A leader that has
        /// not heard from a majority for 0.8 times this long holds all client requests.
        election_timeout: TimeSpan = "500ms", range("100ms"..="1m");
        /// How long client requests are held while there is no leader, before they are rejected.
        /// A leader that has had no majority for this long also disconnects its clients.
        hold: TimeSpan = "5s", range("0s"..="1m");
        /// How standbys handle clients: "pass_through" to the leader, or "refuse".
        standby_clients: StandbyClients = "pass_through";
        /// Lets this node join a fully encrypted cluster without a master key, and store its data
        /// unencrypted.
        join_unencrypted: bool = false;
        /// The size of the log that is kept for lagging nodes. A node that is further behind gets a
        /// snapshot of the missing data. "auto" is 256 MiB, or 1/16 of a volume below 4 GiB.
        log_kept_bytes: AutoSize = "auto", auto_or("1 MiB"..="64 GiB");
        /// The largest size of the log that the leader keeps for a replica that is behind. It
        /// should hold what is written while a snapshot is transferred. "auto" is 4 GiB, or 1/8 of
        /// a volume below 32 GiB.
        replica_log_bytes: AutoSize = "auto", auto_or("1 MiB"..="64 GiB");
        /// `cluster.node = "auto"`: the number is that of this machine's host name in `nodes`.
        is_node_by_host_name: bool;
    }
}

/// Reads `cluster.node`. `"auto"` is resolved once `cluster.nodes` is known.
fn read_node(config: &mut Config, value: &Value) -> Result<u32, String> {
    let is_auto = matches!(value, Value::Text(text) | Value::Given(text) if text == "auto");
    config.cluster.is_node_by_host_name = is_auto;
    if is_auto { Ok(config.cluster.node) } else { within(&(0..=65_535), u32::read(value)?) }
}

impl Cluster {
    /// Whether this node belongs to a cluster, or is to join one.
    pub(crate) fn is_on(&self) -> bool {
        self.node != 0
    }

    /// The valid tokens, the primary one first.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &Secret> {
        [&self.token.0, &self.secondary_token.0].into_iter().filter(|it| !it.reveal().is_empty())
    }

    /// This node's address for peers.
    pub(crate) fn own(&self) -> Option<&ListenAddr> {
        self.nodes.0.iter().find(|node| u32::from(node.number) == self.node).map(|node| &node.addr)
    }

    /// The address at which this node listens for peers: `cluster.listen`, or its entry in
    /// `cluster.nodes`.
    pub(crate) fn listened(&self) -> ListenAddrs {
        if self.listen.0.is_empty() {
            ListenAddrs(self.own().cloned().into_iter().collect())
        } else {
            self.listen.clone()
        }
    }

    /// Sets the node's number to that of `host_name` in `nodes`. Where either name is not fully
    /// qualified, the first labels are compared.
    ///
    /// # Errors
    /// If no node has that name, or several.
    pub(super) fn find_node(&mut self, host_name: &str) -> Result<(), String> {
        let is_short_for = |short: &str, long: &str| {
            long.split('.').next().is_some_and(|label| label.eq_ignore_ascii_case(short))
        };
        let mut named = self.nodes.0.iter().filter(|Node { addr, .. }| {
            addr.host.eq_ignore_ascii_case(host_name)
                || is_short_for(host_name, &addr.host)
                || is_short_for(&addr.host, host_name)
        });
        let (Some(node), None) = (named.next(), named.next()) else {
            return Err(format!(
                "\"auto\" needs exactly one entry of cluster.nodes with this machine's host name, \
                 {host_name}; set the number instead"
            ));
        };
        self.node = node.number.into();
        Ok(())
    }

    /// Contradictions between settings, by key.
    pub(super) fn check(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        if self.token.0.reveal().is_empty() && self.tokens().next().is_some() {
            problems.push(("cluster.secondary_token", "requires cluster.token".to_owned()));
        }
        if !self.is_on() {
            if !self.nodes.0.is_empty() || self.role == NodeRole::Replica {
                let message = "must be this node's number in cluster.nodes, 1 to 65535";
                problems.push(("cluster.node", message.to_owned()));
            }
            return problems;
        }
        if self.own().is_none() {
            let node = self.node;
            let message = format!("must list this node, as \"{node}@host:port\", and its peers");
            problems.push(("cluster.nodes", message));
        }
        match self.tls {
            PeerTls::On => {
                let files = [
                    ("cluster.certificate", &self.certificate),
                    ("cluster.key", &self.key),
                    ("cluster.ca", &self.ca),
                ];
                for (key, _) in files.into_iter().filter(|(_, file)| file.as_os_str().is_empty()) {
                    let message = "must name a file (`isthmus certs node` creates one), unless \
                         cluster.tls is \"off\", which is allowed only on loopback";
                    problems.push((key, message.to_owned()));
                }
            }
            PeerTls::Off => {
                let mut addrs = self.nodes.0.iter().map(|node| &node.addr).chain(&self.listen.0);
                if let Some(addr) = addrs.find(|addr| !addr.is_loopback()) {
                    let message = format!(
                        "may be \"off\" only on loopback, and {addr} is not a loopback address: \
                         traffic between nodes could be intercepted and modified"
                    );
                    problems.push(("cluster.tls", message));
                }
            }
        }
        let (heartbeat, election) = (self.heartbeat.0, self.election_timeout.0);
        if heartbeat * 3 > election {
            let message = "must be at least three times cluster.heartbeat, or one late heartbeat \
                 triggers an election";
            problems.push(("cluster.election_timeout", message.to_owned()));
        }
        problems
    }
}

/// A node of a cluster, with its address for peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Its number.
    pub(crate) number: u16,
    /// Host and port.
    pub(crate) addr: ListenAddr,
}

/// Nodes, in the order of their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Nodes(pub(crate) Vec<Node>);

impl Setting for Nodes {
    fn read(value: &Value) -> Result<Self, String> {
        let mut nodes = Vec::<String>::read(value)?
            .iter()
            .map(|text| parse_node(text))
            .collect::<Result<Vec<_>, _>>()?;
        nodes.sort_by_key(|node| node.number);
        if let Some([node, _]) = nodes.array_windows().find(|[a, b]| a.number == b.number) {
            return Err(format!("has node {} twice", node.number));
        }
        for (at, node) in nodes.iter().enumerate() {
            if let Some(other) = nodes[..at].iter().find(|other| other.addr == node.addr) {
                let (a, b) = (other.number, node.number);
                return Err(format!("has nodes {a} and {b} both at {}", node.addr));
            }
        }
        Ok(Self(nodes))
    }
}

fn parse_node(text: &str) -> Result<Node, String> {
    let malformed = || format!("`{text}` is not a node; write \"1@host:port\"");
    let (number, addr) = text.split_once('@').ok_or_else(malformed)?;
    let number = number.parse().ok().filter(|number| *number > 0).ok_or_else(malformed)?;
    let addr = ListenAddr::parse(addr)?;
    if addr.port == 0 {
        return Err(format!("`{text}`: a fixed port is required, because peers connect to it"));
    }
    Ok(Node { number, addr })
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeRole {
    /// It votes and may lead.
    Voter,
    /// It only receives the log, until an operator promotes it.
    Replica,
}

impl FromStr for NodeRole {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "voter" => Ok(Self::Voter),
            "replica" => Ok(Self::Replica),
            _ => Err(()),
        }
    }
}

impl Setting for NodeRole {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"voter\" or \"replica\"")
    }
}

/// Whether nodes use TLS between each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerTls {
    /// TLS with certificates on both sides.
    On,
    /// Plain text, on loopback addresses only.
    Off,
}

impl FromStr for PeerTls {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "on" => Ok(Self::On),
            "off" => Ok(Self::Off),
            _ => Err(()),
        }
    }
}

impl Setting for PeerTls {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"on\" or \"off\"")
    }
}

/// How standbys handle clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StandbyClients {
    /// They pass them through to the leader.
    PassThrough,
    /// They close their connections.
    Refuse,
}

impl FromStr for StandbyClients {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "pass_through" => Ok(Self::PassThrough),
            "refuse" => Ok(Self::Refuse),
            _ => Err(()),
        }
    }
}

impl Setting for StandbyClients {
    fn read(value: &Value) -> Result<Self, String> {
        read_word(value, "\"pass_through\" or \"refuse\"")
    }
}
