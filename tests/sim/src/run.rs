//! Runs one seed: starts cluster and clients, injects faults, and checks the result.

use std::time::Duration;

use isthmus_storage::SimStorage;
use isthmus_storage::fs::Rng;
use isthmus_storage::threads::Simulation;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::bridge::Feeder;
use crate::cluster::{Cluster, add_members, watch_leaders};
use crate::degraded::LastingFault;
use crate::encryption::{self, Backlog, Encryption};
use crate::fan_out::Broadcasts;
use crate::faults::inject_faults;
use crate::groups::{self, Groups};
use crate::node::{Held, Node, Setup};
use crate::oracle::{Oracle, Tally, Violation};
use crate::presence;
use crate::protocols::mqtt;
use crate::runtime::simulated;
use crate::scheduler::Jobs;
use crate::sns;
use crate::streams::{self, Streams};
use crate::two_phase::Coordinator;
use crate::workload::{ClientContext, consumer, publisher, queue_contents};

/// How long a healed cluster may take until it is usable.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The plan for a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// How many nodes found the cluster.
    pub nodes: usize,
    /// How many faults are injected.
    pub events: u64,
    /// Which kinds of faults.
    pub faults: Faults,
    /// Whether nodes use encryption at rest, and change their keys between the faults.
    pub is_encrypted: bool,
}

/// The kinds of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Faults {
    /// No faults.
    None,
    /// Crashes and restarts of nodes.
    Crashes,
    /// Crashes, network partitions, slow and failing disks, and transfers of leadership.
    All,
    /// Disks that lose the last synced entries.
    LostTails,
    /// Each event crashes nodes at every step of a handover.
    Handovers,
    /// One of these at a time, which lasts until the cluster has shown that it copes.
    Lasting(&'static [LastingFault]),
}

/// A summary of a run. Two runs have the same one only if the same things happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Hashes of the disk operations, the thread schedule, and the events of clients.
    pub digests: Vec<u64>,
    /// How much was done.
    pub tally: Tally,
}

/// Runs a seed. Calls `prepare` with every disk before it is used.
///
/// # Errors
/// The violated guarantee.
pub fn run(seed: u64, plan: Plan, prepare: &dyn Fn(&SimStorage)) -> Result<Trace, Violation> {
    let mut rng = Rng::new(seed);
    let order = rng.next_u64();
    simulated(order, |simulation| in_simulation(seed, rng, plan, simulation, prepare))?.0
}

fn setup(seed: u64, rng: &mut Rng, plan: Plan) -> Setup {
    // By the seed itself, so that the shortest run of seeds has them.
    let (serves_aws, streams) = (seed % 5 == 3 && !plan.is_encrypted, seed % 2 == 1);
    let setup = Setup {
        nodes: plan.nodes,
        begins_old: rng.chance(30),
        clocks_apart: Duration::from_millis(if rng.chance(50) { 0 } else { rng.below(100_000) }),
        clocks_jump: rng.chance(30),
        power_fails: plan.faults != Faults::LostTails,
        disks_fail: plan.faults == Faults::All && rng.chance(40),
        has_reserve: false,
        pages: rng.chance(if streams || plan.is_encrypted { 70 } else { 40 }),
        forgets: rng.chance(if streams { 60 } else { 40 }),
        bridges: rng.chance(25),
        streams,
        serves_aws,
    };
    let Faults::Lasting(kinds) = plan.faults else { return setup };
    // The guarantee is for one fault at a time.
    Setup {
        begins_old: false,
        clocks_apart: Duration::ZERO,
        clocks_jump: false,
        power_fails: false,
        has_reserve: kinds.contains(&LastingFault::FullDisk),
        pages: true,
        // These runs are long, so most have fewer clients.
        streams: seed % 6 == 1,
        serves_aws: seed % 20 == 13,
        bridges: setup.bridges && seed.is_multiple_of(3),
        ..setup
    }
}

async fn in_simulation(
    seed: u64,
    mut rng: Rng,
    plan: Plan,
    simulation: Simulation,
    prepare: &dyn Fn(&SimStorage),
) -> Result<Trace, Violation> {
    let setup = setup(seed, &mut rng, plan);
    let mut cluster = Cluster::new(setup, simulation, &mut rng, prepare);
    cluster.encryption = plan.is_encrypted.then(|| Encryption::new(&mut rng));
    let oracle = Oracle::default();
    let (stop, stopping) = watch::channel(false);
    let running = cluster.running.clone();
    let uses_protocols = rng.chance(60);
    let context = ClientContext {
        running: running.clone(),
        oracle: oracle.clone(),
        stop: stopping,
        uses_protocols,
    };
    let mut clients = Vec::new();
    let (publishers_ended, ended) = watch::channel(false);
    let mut subscribers = Vec::new();
    let is_long = matches!(plan.faults, Faults::Lasting(_));
    let (rarer, pairs) = if is_long { (5, 1) } else { (1, 2) };
    if rng.chance(50 / rarer) {
        let (subscribed, is_subscribed) = watch::channel(false);
        let own = Rng::new(rng.next_u64());
        subscribers.push(tokio::spawn(mqtt::subscriber(context.clone(), own, subscribed, ended)));
        let own = Rng::new(rng.next_u64());
        clients.push(tokio::spawn(mqtt::publisher(0, context.clone(), own, is_subscribed)));
    }
    for number in 0..pairs {
        let own = Rng::new(rng.next_u64());
        clients.push(tokio::spawn(publisher(number, context.clone(), own)));
        let own = Rng::new(rng.next_u64());
        clients.push(tokio::spawn(consumer(context.clone(), own)));
    }
    let groups =
        rng.chance(40 / rarer).then(|| Groups::new(&oracle, Rng::new(!seed), setup.begins_old));
    if let Some(groups) = &groups {
        let own = Rng::new(rng.next_u64());
        clients.push(tokio::spawn(groups::sender(groups.clone(), context.clone(), own)));
        for _ in 0..2 {
            let own = Rng::new(rng.next_u64());
            clients.push(tokio::spawn(groups::receiver(groups.clone(), context.clone(), own)));
        }
    }
    let coordinator = rng
        .chance(40 / rarer)
        .then(|| tokio::spawn(Coordinator::run(context.clone(), Rng::new(rng.next_u64()))));
    let feeder = setup.bridges.then(|| {
        tokio::spawn(Feeder::run(context.clone(), Rng::new(rng.next_u64()), setup.streams))
    });
    let sns = setup
        .serves_aws
        .then(|| tokio::spawn(sns::Publisher::run(context.clone(), Rng::new(rng.next_u64()))));
    let jobs = (seed % (3 * rarer) == 1)
        .then(|| tokio::spawn(Jobs::run(context.clone(), Rng::new(!seed))));
    let broadcasts = seed
        .is_multiple_of(4 * rarer)
        .then(|| tokio::spawn(Broadcasts::run(context.clone(), Rng::new(!seed))));
    let presence = (seed % (4 * rarer) == 2)
        .then(|| tokio::spawn(presence::subscribe(context.clone(), Rng::new(!seed))));
    let streams =
        setup.streams.then(|| Streams::start(&context, Rng::new(rng.next_u64()), &mut clients));
    let backlog = plan
        .is_encrypted
        .then(|| tokio::spawn(Backlog::run(context.clone(), Rng::new(rng.next_u64()))));
    let watching = tokio::spawn(watch_leaders(running.clone(), oracle.clone()));
    let taking_in = tokio::spawn(add_members(running, cluster.members.clone()));
    let later = match setup {
        Setup { serves_aws: true, .. } => sns::SUBSCRIBING,
        Setup { streams: true, .. } => streams::WARMING_UP,
        _ => Duration::ZERO,
    };
    let result = inject_faults(&mut cluster, &mut rng, plan, later, &oracle).await;
    stop.send_replace(true);
    let checked = match result {
        // A cluster that has broken a promise may not even be usable, and is not waited for.
        Ok(()) if oracle.broken().is_none() => {
            let clients = Clients {
                clients,
                publishers_ended,
                subscribers,
                groups,
                feeder,
                sns,
                jobs,
                broadcasts,
                presence,
                streams,
                backlog,
            };
            check(&mut cluster, &mut rng, &oracle, clients, coordinator).await
        }
        broken => broken,
    };
    watching.abort();
    taking_in.abort();
    // Before the shutdown, in which tokio wakes many tasks in an order that cannot be seeded.
    let schedule = cluster.simulation.digest();
    let mut digests = cluster.end_all().await;
    digests.push(schedule);
    checked?;
    digests.push(oracle.digest());
    oracle.broken().map_or(Ok(()), Err)?;
    let encryption = cluster.encryption.as_ref().map(Encryption::tally).unwrap_or_default();
    let others = Tally { joined: cluster.members.joined(), encryption, ..Tally::default() };
    Ok(Trace { digests, tally: oracle.tally().and(cluster.written).and(others) })
}

/// All clients of a run.
struct Clients {
    clients: Vec<JoinHandle<()>>,
    /// Set when these clients have ended.
    publishers_ended: watch::Sender<bool>,
    /// Clients that end after they have received everything.
    subscribers: Vec<JoinHandle<()>>,
    /// What those did that take messages by leases.
    groups: Option<Groups>,
    /// The client that feeds the bridge.
    feeder: Option<JoinHandle<Feeder>>,
    sns: Option<JoinHandle<sns::Publisher>>,
    jobs: Option<JoinHandle<Jobs>>,
    broadcasts: Option<JoinHandle<Broadcasts>>,
    presence: Option<JoinHandle<bool>>,
    streams: Option<Streams>,
    backlog: Option<JoinHandle<Backlog>>,
}

impl Clients {
    async fn end(self) -> Result<(), Violation> {
        ended(self.clients).await?;
        self.publishers_ended.send_replace(true);
        ended(self.subscribers).await
    }
}

async fn ended(clients: Vec<JoinHandle<()>>) -> Result<(), Violation> {
    for client in clients {
        let ended = tokio::time::timeout(TIMEOUT, client).await;
        ended.map_err(|_| "a client does not end")?.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// A forwarded consumer holds its messages until its close reaches the leader, or its tunnel times
/// out. Until then, they would look lost.
async fn consumers_closed(cluster: &Cluster<'_>) -> Result<(), Violation> {
    let deadline = Instant::now() + Duration::from_secs(20);
    let is_forwardable =
        |protocol: &str| ["AMQP", "STOMP", "OpenWire"].iter().any(|it| protocol.starts_with(it));
    loop {
        let nodes = cluster.running.all();
        if !nodes
            .iter()
            .flat_map(|(_, node)| node.broker.connections())
            .any(|it| is_forwardable(it.protocol))
        {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err("a node still serves a client that has ended".to_owned());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Heals everything and checks the result.
async fn check(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
    oracle: &Oracle,
    mut clients: Clients,
    coordinator: Option<JoinHandle<Coordinator>>,
) -> Result<(), Violation> {
    tracing::info!("healing everything and checking the result");
    cluster.heal().await?;
    let (groups, feeder, sns) = (clients.groups.take(), clients.feeder.take(), clients.sns.take());
    let (jobs, streams) = (clients.jobs.take(), clients.streams.take());
    let (backlog, presence) = (clients.backlog.take(), clients.presence.take());
    let broadcasts = clients.broadcasts.take();
    clients.end().await?;
    consumers_closed(cluster).await?;
    let context = ClientContext {
        running: cluster.running.clone(),
        oracle: oracle.clone(),
        // Never set.
        stop: watch::channel(false).1,
        uses_protocols: false,
    };
    let begun = Instant::now();
    let held = loop {
        let left = TIMEOUT.saturating_sub(begun.elapsed());
        match tokio::time::timeout(left, queue_contents(&context, rng)).await {
            Ok(Ok(held)) => break held,
            Ok(Err(_)) => {}
            Err(_) => return Err("the healed cluster is not usable".to_owned()),
        }
    };
    oracle.finish(&held);
    if let Some(groups) = groups {
        groups::check(&groups, &context, rng).await?;
    }
    if let Some(coordinator) = coordinator {
        coordinator.await.map_err(|error| error.to_string())?.check(&context, rng).await?;
    }
    if let Some(jobs) = jobs {
        jobs.await.map_err(|error| error.to_string())?.check(&context, rng).await?;
    }
    if let Some(broadcasts) = broadcasts {
        broadcasts.await.map_err(|error| error.to_string())?.check(&context, rng).await?;
    }
    if let Some(feeder) = feeder {
        feeder.await.map_err(|error| error.to_string())?.check(&context, rng).await?;
    }
    if let Some(sns) = sns {
        sns.await.map_err(|error| error.to_string())?.check(&context, rng).await?;
    }
    if let Some(backlog) = backlog {
        let backlog = backlog.await.map_err(|error| error.to_string())?;
        encryption::convert_while_idle(cluster, rng).await?;
        backlog.check(&context, rng).await?;
    }
    if let Some(streams) = &streams {
        streams.replay(&context, rng).await?;
    }
    if let Some(presence) = presence
        && presence.await.map_err(|error| error.to_string())?
    {
        presence::check(&context, rng).await?;
    }
    oracle.broken().map_or(Ok(()), Err)?;
    compare(cluster).await?;
    if let Some(streams) = streams {
        streams.check(cluster).await?;
    }
    encryption::check_disks(cluster).await
}

/// Waits until all nodes have applied the same entries, and compares their ledgers.
async fn compare(cluster: &Cluster<'_>) -> Result<(), Violation> {
    let begun = Instant::now();
    loop {
        let mut all = Vec::new();
        for (number, node) in cluster.running.all() {
            let held = node.look(|shard| Held::of(shard)).await;
            all.push(held.ok_or_else(|| format!("node {number} has ended"))?);
        }
        // All of them run the newest release by now.
        let is_upgraded = |node: &Node| node.broker.format().in_use == node.broker.format().newest;
        let are_upgraded = cluster.running.all().iter().all(|(_, node)| is_upgraded(node));
        if are_upgraded && all.iter().all(|held| held.applied == all[0].applied) {
            let differences = all.iter().filter_map(|held| all[0].difference(held));
            let first = differences.map(|what| format!("two ledgers differ: {what}")).next();
            return first.map_or(Ok(()), Err);
        }
        if begun.elapsed() > TIMEOUT {
            let applied: Vec<u64> = all.iter().map(|held| held.applied).collect();
            return Err(if are_upgraded {
                format!("a node does not catch up: {applied:?}")
            } else {
                let all = cluster.running.all().into_iter().map(|(_, node)| node.broker.format());
                format!("the newest format has not begun: {:?}", all.collect::<Vec<_>>())
            });
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
