//! A triangle: three members of a mesh, one of them a cluster of three nodes.
//!
//! Each member has a publisher and a topic subscriber. Two mesh queues, one of them bound to the
//! topic, each have a consumer that hops between the members. Each cluster has its own faults, and
//! the network between them has delays, partitions and broken connections. Then the run checks:
//! - Each confirmed message has reached every subscriber and the consumers of its queue.
//! - All links run, and all queues are empty.
//! - Every copy but one is flagged as redelivered.
//! - Subscribers get each member's messages in order.

mod clients;
mod history;
mod site;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use isthmus_federation::LinkState;
use isthmus_storage::SimStorage;
use isthmus_storage::fs::Rng;
use isthmus_storage::threads::Simulation;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::clients::Clients;
use self::history::Audience;
pub use self::history::MeshTally;
pub(crate) use self::site::Site;
use self::site::{MEMBERS, addresses};
use crate::cluster::{Cluster, add_members};
use crate::faults::inject_faults;
use crate::net::Net;
use crate::node::Setup;
use crate::oracle::{Oracle, Violation};
use crate::run::{Faults, Plan};
use crate::runtime::simulated;

/// Above the time in which a link gives up a silent connection and connects again.
const TIMEOUT: Duration = Duration::from_secs(60);

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// One for the exchange and for each mesh queue, from each other member.
const LINKS_PER_MEMBER: usize = 3 * (MEMBERS.len() - 1);

/// A summary of a run. Two runs have the same one only if the same things happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshTrace {
    /// Hashes of the disk operations, the thread schedule, and the deliveries.
    pub digests: Vec<u64>,
    /// How much was done.
    pub tally: MeshTally,
}

/// Runs a seed with up to `events` faults in each cluster, and in the network between them.
///
/// # Errors
/// The violated guarantee.
pub fn run_mesh(seed: u64, events: u64) -> Result<MeshTrace, Violation> {
    let mut rng = Rng::new(seed);
    let order = rng.next_u64();
    let (result, digest) = simulated(order, |simulation| in_simulation(rng, events, simulation))?;
    let mut trace = result?;
    trace.digests.push(digest);
    Ok(trace)
}

fn untouched(_: &SimStorage) {}

fn setup(nodes: usize, events: u64, rng: &mut Rng) -> Setup {
    Setup {
        nodes,
        begins_old: false,
        clocks_apart: Duration::ZERO,
        // A wrong clock is a fault: its leader steps down.
        clocks_jump: rng.chance(30) && events > 0,
        power_fails: true,
        disks_fail: false,
        has_reserve: false,
        pages: rng.chance(40),
        forgets: rng.chance(40),
        bridges: false,
        streams: false,
        serves_aws: false,
    }
}

async fn in_simulation(
    mut rng: Rng,
    events: u64,
    simulation: Simulation,
) -> Result<MeshTrace, Violation> {
    let wan = Net::with_latency(rng.next_u64(), Duration::from_millis(rng.below(51)));
    let prefetch = if rng.chance(50) { 4 } else { 1_000 };
    let (mut clusters, mut sites, mut tasks) = (Vec::new(), Vec::new(), JoinSet::new());
    for (member, (_, nodes)) in MEMBERS.into_iter().enumerate() {
        let mut cluster =
            Cluster::new(setup(nodes, events, &mut rng), simulation.clone(), &mut rng, &untouched);
        sites.push(Site::new(member, &wan, prefetch));
        cluster.site = sites.last().cloned();
        tasks.spawn(add_members(cluster.running.clone(), cluster.members.clone()));
        clusters.push(cluster);
    }
    let clients = Arc::new(Clients::new(clusters.iter().map(|it| it.running.clone()).collect()));
    let mut mesh = Mesh { clusters, sites, wan, clients, tasks, rng };
    let result = mesh.run(events).await;
    mesh.tasks.shutdown().await;
    let mut digests = join_all(mesh.clusters.iter_mut().map(Cluster::end_all)).await.concat();
    result?;
    let history = mesh.clients.history.lock();
    digests.push(history.digest());
    Ok(MeshTrace { digests, tally: history.check()? })
}

struct Mesh {
    clusters: Vec<Cluster<'static>>,
    sites: Vec<Site>,
    wan: Net,
    clients: Arc<Clients>,
    tasks: JoinSet<()>,
    rng: Rng,
}

impl Mesh {
    async fn run(&mut self, events: u64) -> Result<(), Violation> {
        for cluster in &mut self.clusters {
            cluster.run_until(Instant::now()).await?;
        }
        timeout(TIMEOUT, self.declare()).await.map_err(|_| "the members do not start")?;
        eventually(async || self.broken_link()).await?;
        // A running link may still be sending a binding.
        sleep(Duration::from_secs(1)).await;
        let mut publishers = JoinSet::new();
        for member in 0..MEMBERS.len() {
            let own = Rng::new(self.rng.next_u64());
            publishers.spawn(Arc::clone(&self.clients).publisher(member, own));
        }
        for audience in Audience::all() {
            let own = Rng::new(self.rng.next_u64());
            self.tasks.spawn(Arc::clone(&self.clients).consumer(audience, own));
        }
        self.inject_faults(events).await?;
        tracing::info!("healed everything; checking the result");
        self.clients.drain();
        publishers.join_all().await;
        eventually(async || self.unfinished().await).await
    }

    /// A mesh queue is declared at all members, or at one, from where the links spread it.
    async fn declare(&mut self) {
        for audience in Audience::all() {
            let only = match audience {
                Audience::Subscriber(member) => Some(member),
                _ => self.rng.chance(50).then(|| self.rng.below(MEMBERS.len() as u64) as usize),
            };
            for member in only.map_or(0..MEMBERS.len(), |only| only..only + 1) {
                self.clients.declare(member, audience).await;
            }
        }
    }

    async fn inject_faults(&mut self, events: u64) -> Result<(), Violation> {
        let in_clusters = self.clusters.iter_mut().map(|cluster| {
            let (mut rng, nodes) = (Rng::new(self.rng.next_u64()), cluster.nodes());
            let faults = if nodes == 1 { Faults::Crashes } else { Faults::All };
            let plan = Plan { nodes, events: rng.below(events + 1), faults, is_encrypted: false };
            async move {
                let later = Duration::from_millis(rng.below(3000));
                inject_faults(cluster, &mut rng, plan, later, &Oracle::default()).await?;
                cluster.heal().await
            }
        });
        let in_clusters = join_all(in_clusters);
        let (results, ()) = join(in_clusters, disrupt(&self.wan, &mut self.rng, events)).await;
        results.into_iter().collect()
    }

    fn broken_link(&self) -> Option<Violation> {
        self.sites.iter().zip(MEMBERS).find_map(|(site, (name, _))| {
            let links = site.links();
            match links.iter().find(|link| link.state != LinkState::Running) {
                Some(link) => Some(format!("a link of {name} does not run: {link:?}")),
                None => (links.len() != LINKS_PER_MEMBER)
                    .then(|| format!("{name} has {} links", links.len())),
            }
        })
    }

    /// What shows that the healed mesh has not caught up.
    async fn unfinished(&self) -> Option<Violation> {
        let known = self.broken_link().or_else(|| self.clients.history.lock().missing());
        if known.is_some() {
            return known;
        }
        for (member, (name, _)) in MEMBERS.into_iter().enumerate() {
            let others = MEMBERS.iter().filter(|(other, _)| *other != name);
            let buffers = others.map(|(other, _)| format!("mesh: amq.topic -> {other}"));
            let own = [Audience::Subscriber(member), Audience::VirtualTopic, Audience::Jobs];
            for queue in buffers.chain(own.map(|audience| audience.queue().to_owned())) {
                let length = self.clients.length(member, &queue).await;
                if length != Some(0) {
                    return Some(format!("queue '{queue}' of {name} keeps {length:?} messages"));
                }
            }
        }
        None
    }
}

/// Waits until `problem` finds none.
async fn eventually(problem: impl AsyncFn() -> Option<Violation>) -> Result<(), Violation> {
    let began = Instant::now();
    while let Some(problem) = problem().await {
        if began.elapsed() > TIMEOUT {
            return Err(problem);
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// Injects faults into the network between the members, and then heals it.
async fn disrupt(wan: &Net, rng: &mut Rng, events: u64) {
    let count = MEMBERS.len();
    let between = |(from, to): (usize, usize)| {
        addresses(from).flat_map(move |one| addresses(to).map(move |other| (one, other)))
    };
    for _ in 0..events {
        sleep(Duration::from_millis(rng.below(2000))).await;
        let one = rng.below(count as u64) as usize;
        let (next, last) = ((one + 1) % count, (one + 2) % count);
        let blocked = match rng.below(5) {
            0 => vec![(one, next), (next, one), (one, last), (last, one)],
            1 => vec![(one, next), (next, one)],
            // Deliveries to `one` arrive, and their acknowledgements do not.
            2 => vec![(one, next), (one, last)],
            3 => vec![(next, one)],
            _ => Vec::new(),
        };
        tracing::info!(?blocked, "partitioning the members");
        wan.block(blocked.into_iter().flat_map(between).collect());
        if rng.chance(50) {
            sleep(Duration::from_millis(rng.below(500))).await;
            tracing::info!("breaking connections between the members");
            wan.break_connections(10 + rng.below(90));
        }
    }
    sleep(Duration::from_secs(3)).await;
    wan.block(Vec::new());
}
