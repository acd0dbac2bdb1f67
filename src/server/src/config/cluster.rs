//! `[cluster]`: the nodes of a cluster.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use isthmus_ldap::Secret;

use super::TimeSpan;
use super::backends::Password;
use super::listen::{ListenAddr, ListenAddrs};
use super::value::{Setting, Value, read_word};
use super::volume::AutoSize;

/// `[cluster]`
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cluster {
    /// This node's number; 0 without a cluster.
    pub(crate) node: u32,
    /// `cluster.node = "auto"`: the number is that of this machine's host name in `nodes`.
    pub(super) is_node_by_host_name: bool,
    /// Whether this node votes, or is a disaster-recovery replica.
    pub(crate) role: NodeRole,
    /// The nodes that form the cluster; for a node that joins later, itself and some members.
    pub(crate) nodes: Nodes,
    /// The address at which this node listens for peers, if it is not the one in `nodes`.
    pub(crate) listen: ListenAddrs,
    /// Whether nodes use TLS between each other.
    pub(crate) tls: PeerTls,
    /// This node's certificate for connections with peers. Like the next two files it is reloaded
    /// when it changes.
    pub(crate) certificate: PathBuf,
    /// Its key.
    pub(crate) key: PathBuf,
    /// The authority of all nodes' certificates.
    pub(crate) ca: PathBuf,
    /// The secret that all nodes share.
    pub(crate) token: Password,
    /// Whether this node may join a fully encrypted cluster without a master key.
    pub(crate) join_unencrypted: bool,
    /// The interval of the leader's heartbeats.
    pub(crate) heartbeat: TimeSpan,
    /// A leader that is silent for 1.3 to 1.6 times this long is replaced.
    pub(crate) election_timeout: TimeSpan,
    /// How long requests of clients are held while there is no leader.
    pub(crate) hold: TimeSpan,
    /// Whether standbys pass clients through to the leader.
    pub(crate) standby_clients: StandbyClients,
    /// The size of the log that is kept for nodes that are behind.
    pub(crate) log_kept_bytes: AutoSize,
    /// The largest size of the log that the leader keeps for a replica that is behind.
    pub(crate) replica_log_bytes: AutoSize,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            node: 0,
            is_node_by_host_name: false,
            role: NodeRole::Voter,
            nodes: Nodes::default(),
            listen: ListenAddrs::default(),
            tls: PeerTls::On,
            certificate: PathBuf::new(),
            key: PathBuf::new(),
            ca: PathBuf::new(),
            token: Password(Secret::new("")),
            join_unencrypted: false,
            heartbeat: TimeSpan(Duration::from_millis(100)),
            election_timeout: TimeSpan(Duration::from_millis(500)),
            hold: TimeSpan::secs(5),
            standby_clients: StandbyClients::PassThrough,
            log_kept_bytes: AutoSize(None),
            replica_log_bytes: AutoSize(None),
        }
    }
}

impl Cluster {
    /// Whether this node belongs to a cluster, or is to join one.
    pub(crate) fn is_on(&self) -> bool {
        self.node != 0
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
                let is_loopback = |addr: &ListenAddr| {
                    let ip = addr.host.parse::<IpAddr>();
                    ip.map_or(addr.host == "localhost", |ip| ip.to_canonical().is_loopback())
                };
                let mut addrs = self.nodes.0.iter().map(|node| &node.addr).chain(&self.listen.0);
                if let Some(addr) = addrs.find(|addr| !is_loopback(addr)) {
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
