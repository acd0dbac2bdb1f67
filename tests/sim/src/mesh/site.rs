//! What makes a cluster a member of the mesh: its links, and its listener for those of the others.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use isthmus_amqp091::{Amqp091Session, SessionConfig};
use isthmus_bridge::Failure;
use isthmus_bridge::remote::{AmqpUri, Dial, Trust};
use isthmus_broker::{Broker, Closing, Environment, Peer, ServiceRunner};
use isthmus_cluster::peer::Listen;
use isthmus_contract::Session;
use isthmus_federation::{Federation, FederationLink, MeshConfig, Options};
use isthmus_outbound::Stream;
use isthmus_storage::threads::Simulation;
use isthmus_test_users::AcceptAll;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::net::{Accepting, CloseMode, Dialling, Net, address};
use crate::node::{Node, VHOST};
use crate::protocols::ENCODINGS;

/// The members' names, and how many nodes found each.
pub(super) const MEMBERS: [(&str, usize); 3] = [("east", 3), ("west", 1), ("north", 1)];

/// One more than the founders of a cluster, because a node may join.
const ADDRESSES_PER_MEMBER: usize = 4;

/// The numbers that a member's nodes have in the network between the sites.
pub(super) fn addresses(member: usize) -> Range<usize> {
    let (first, founders) = (member * ADDRESSES_PER_MEMBER, MEMBERS[member].1);
    first..first + if founders == 1 { 1 } else { ADDRESSES_PER_MEMBER }
}

/// One member. Clones share it.
#[derive(Clone)]
pub(crate) struct Site {
    member: usize,
    wan: Net,
    config: MeshConfig,
    /// By node.
    services: Arc<Mutex<BTreeMap<usize, Weak<Federation>>>>,
}

impl Dial for Dialling {
    fn dial<'a>(&'a self, _: Trust, uri: &'a AmqpUri) -> BoxFuture<'a, Result<Stream, Failure>> {
        Box::pin(async move {
            let end = self.connect(uri.host()).await;
            Ok(Box::new(end.map_err(|error| Failure::temporary(error.to_string()))?) as Stream)
        })
    }
}

impl Site {
    pub(super) fn new(member: usize, wan: &Net, prefetch: u16) -> Site {
        // Short heartbeats end dead connections soon, which keeps the run short.
        let uri = |node| format!("amqp://mesh:secret@{}?heartbeat=1", address(node));
        let members = MEMBERS.iter().enumerate();
        let config = MeshConfig {
            name: MEMBERS[member].0.to_owned(),
            members: members
                .map(|(at, (name, _))| ((*name).to_owned(), addresses(at).map(uri).collect()))
                .collect(),
            vhosts: vec![VHOST.to_owned()],
            queues: Some("^shared\\.".to_owned()),
            exchanges: Some("^amq\\.topic$".to_owned()),
            prefetch,
            buffer_bytes: 64 << 20,
            drops_oldest: false,
        };
        Site { member, wan: wan.clone(), config, services: Arc::default() }
    }

    /// Runs the links and the listener of a node until it is killed.
    pub(crate) fn started(&self, number: usize, node: &Node, simulation: &Simulation, seed: u64) {
        let own = addresses(self.member).start + number;
        let (broker, env) = (node.broker.clone(), Environment::simulated(simulation, seed));
        let mut runner = ServiceRunner::new(broker.leads(), env.clone());
        let federation = Arc::new(Federation::new(Options {
            broker: broker.clone(),
            env,
            bridges: isthmus_bridge::Config::default(),
            network: Box::new(self.wan.dialling(own)),
            users: Box::new(|name: &str| AcceptAll::default().user(name)),
            message_bytes_max: 1 << 20,
            mesh: Some(self.config.clone()),
        }));
        self.services.lock().insert(number, Arc::downgrade(&federation));
        federation.start(&mut runner, watch::channel(true).1);
        let serving = serve(broker, self.wan.listen(own), MEMBERS[self.member].0);
        let task = tokio::spawn(async move {
            let _runner = runner;
            serving.await;
        });
        node.serves(task.abort_handle());
    }

    pub(crate) fn stopped(&self, number: usize, close_mode: CloseMode) {
        self.wan.end(addresses(self.member).start + number, close_mode);
    }

    /// The links of whichever node leads.
    pub(super) fn links(&self) -> Vec<FederationLink> {
        let services = self.services.lock();
        services.values().filter_map(Weak::upgrade).flat_map(|service| service.links()).collect()
    }
}

/// Serves AMQP 0-9-1. A follower refuses the login, and the link tries the next URI.
async fn serve(broker: Broker, mut listener: Accepting, name: &'static str) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let broker = broker.clone();
        let session = move |id, now| -> Box<dyn Session> {
            let (encodings, cluster_name) = (ENCODINGS, name.into());
            let config = SessionConfig { encodings, cluster_name, ..SessionConfig::new(id) };
            Box::new(Amqp091Session::new(config, now))
        };
        connections.spawn(async move {
            let peer = Peer::plain(([127, 0, 0, 1], 1).into());
            broker.serve(stream.into(), peer, session, Closing::default().requested()).await
        });
    }
}
