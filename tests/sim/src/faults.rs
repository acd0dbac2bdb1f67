//! Injects the faults of a run.

use std::time::Duration;

use isthmus_storage::fs::Rng;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::degraded;
use crate::disk::Speed;
use crate::encryption;
use crate::handovers::crash_at_each_step;
use crate::oracle::{Oracle, Violation};
use crate::run::{Faults, Plan};

/// How long a healthy cluster may take until all members have all entries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Injects the planned number of faults at random times, the first `later` than usual.
pub(crate) async fn inject_faults(
    cluster: &mut Cluster<'_>,
    rng: &mut Rng,
    plan: Plan,
    later: Duration,
    oracle: &Oracle,
) -> Result<(), Violation> {
    // Usually enough time for the cluster to start.
    let start = Duration::from_millis(300 + rng.below(700));
    cluster.run_until(Instant::now() + start + later).await?;
    if let Faults::Lasting(kinds) = plan.faults {
        return degraded::run(cluster, rng, kinds, plan.events, oracle).await;
    }
    for _ in 0..plan.events {
        if plan.is_encrypted {
            encryption::operate(cluster, rng, plan.faults).await?;
        }
        let lasts = match plan.faults {
            Faults::None | Faults::Lasting(_) => Duration::ZERO,
            Faults::Crashes => crash(cluster, rng),
            Faults::All if rng.chance(35) => crash(cluster, rng),
            Faults::All if rng.chance(15) => crash_in_handover(cluster, rng).await,
            Faults::All => disrupt(cluster, rng).await,
            Faults::Handovers => crash_at_each_step(cluster, rng).await.map(|()| Duration::ZERO)?,
            Faults::LostTails => lose_tail(cluster, rng).await?,
        };
        oracle.broken().map_or(Ok(()), Err)?;
        let time = if rng.chance(30) { rng.below(100) } else { 100 + rng.below(900) };
        cluster.run_until(Instant::now() + lasts + Duration::from_millis(time)).await?;
    }
    Ok(())
}

/// Crashes one or more nodes. Returns for how long the next fault must wait at least, as
/// [`disrupt`] does.
pub(crate) fn crash(cluster: &mut Cluster<'_>, rng: &mut Rng) -> Duration {
    let nodes = cluster.nodes();
    let back_in = Duration::from_millis(20 + rng.below(1500));
    match rng.below(100) {
        0..80 => {
            let node = some_node(cluster, rng);
            cluster.end(node, rng.chance(70), back_in);
        }
        80..95 => {
            let is_power_cut = rng.chance(80);
            for node in 0..nodes {
                let back_in = Duration::from_millis(20 + rng.below(600));
                cluster.end(node, is_power_cut, back_in);
            }
        }
        _ => {
            let first = rng.below(nodes as u64) as usize;
            for node in [first, (first + 1) % nodes] {
                cluster.end(node, rng.chance(70), back_in);
            }
        }
    }
    Duration::ZERO
}

/// Crashes nodes while the leader drains, flushes, commits its last entries or transfers.
async fn crash_in_handover(cluster: &mut Cluster<'_>, rng: &mut Rng) -> Duration {
    let leader = cluster.running.acting().first().and_then(|node| cluster.running.get(*node));
    let Some((leader, membership)) =
        leader.as_ref().and_then(|it| Some((it, it.broker.membership()?)))
    else {
        return Duration::ZERO;
    };
    // The stages around the end of the term are too short for a random time to hit.
    let (is_late, scale_ms) = (rng.chance(50), [3, 30, 150, 1100][rng.below(4) as usize]);
    // The flush mostly begins when the drain times out.
    let delay_ms = rng.below(scale_ms) + if !is_late && scale_ms <= 30 { 1000 } else { 0 };
    let (mut leads, delay) = (leader.broker.leads(), Duration::from_millis(delay_ms));
    let due = async {
        drop(leads.wait_for(|leads| !is_late || !leads).await);
        tokio::time::sleep(delay).await;
    };
    let mut handover = std::pin::pin!(membership.hand_over(None, Duration::from_millis(500)));
    tokio::select! {
        biased;
        _ = &mut handover => {}
        () = due => tracing::info!(is_late, ?delay, "crashing during a handover"),
    }
    crash(cluster, rng)
}

/// A random node; the leader is more likely than others.
pub(crate) fn some_node(cluster: &Cluster<'_>, rng: &mut Rng) -> usize {
    let leader = cluster.running.acting().first().copied();
    leader.filter(|_| rng.chance(40)).unwrap_or_else(|| rng.below(cluster.nodes() as u64) as usize)
}

/// Disturbs nodes without crashing them. Returns for how long the next fault must wait at least.
async fn disrupt(cluster: &mut Cluster<'_>, rng: &mut Rng) -> Duration {
    let nodes = cluster.nodes();
    let one = some_node(cluster, rng);
    match rng.below(100) {
        drawn @ 0..48 => cut(cluster, rng, one, drawn),
        48..58 => {
            tracing::info!("breaking connections");
            cluster.net.break_connections(10 + rng.below(90));
        }
        58..69 => {
            let until = cluster.simulation.now() + Duration::from_millis(50 + rng.below(1500));
            cluster.set_speed(one, Speed::BusyUntil(until));
        }
        69..76 => {
            tracing::info!(node = one, "handing over leadership");
            if let Some(node) = cluster.running.get(one)
                && let Some(membership) = node.broker.membership()
            {
                // A failed transfer is allowed.
                membership.hand_over(None, Duration::from_millis(500)).await.ok();
            }
        }
        76..84 => {
            // Long enough for others to elect another leader, if they can.
            let one = cluster.running.acting().first().copied().unwrap_or(one);
            let hears = rng.chance(50);
            tracing::info!(node = one, receives = hears, "isolating the leader for long");
            let pairs = others(nodes, one).flat_map(|other| match hears {
                true => vec![(one, other)],
                false => vec![(one, other), (other, one)],
            });
            cluster.net.block(pairs.collect());
            return Duration::from_millis(600 + rng.below(1500));
        }
        84..90 => cluster.lose_data(one, Duration::from_millis(20 + rng.below(500))),
        90..93 if nodes == cluster.setup.nodes && cluster.is_settled() => cluster.add_node(false),
        _ => {
            tracing::info!("healing the network");
            cluster.net.block(Vec::new());
        }
    }
    Duration::ZERO
}

pub(crate) fn others(nodes: usize, one: usize) -> impl Iterator<Item = usize> + Clone {
    (0..nodes).filter(move |node| *node != one)
}

/// Partitions the network at a node. `drawn`, below 48, determines how.
fn cut(cluster: &Cluster<'_>, rng: &mut Rng, one: usize, drawn: u64) {
    let others = others(cluster.nodes(), one);
    let pairs = match drawn {
        0..20 => {
            tracing::info!(node = one, "isolating a node");
            others.flat_map(|other| [(one, other), (other, one)]).collect()
        }
        20..36 => {
            let inwards = rng.chance(50);
            tracing::info!(node = one, inwards, "blocking one direction");
            others.map(|other| if inwards { (other, one) } else { (one, other) }).collect()
        }
        _ => {
            tracing::info!(node = one, "leaving only connections to one node");
            // This node reaches all others, but they do not reach each other.
            let all = others.clone();
            all.flat_map(|a| others.clone().filter(move |b| *b != a).map(move |b| (a, b))).collect()
        }
    };
    cluster.net.block(pairs);
}

/// Makes a node lose the last synced entries, which only one other node has. That node reports the
/// loss, but may end before it has sent the entries again, while the third node returns.
async fn lose_tail(cluster: &mut Cluster<'_>, rng: &mut Rng) -> Result<Duration, Violation> {
    cluster.net.block(Vec::new());
    let Some(leader) = cluster.wait_until_replicated(TIMEOUT).await? else {
        return Ok(Duration::ZERO);
    };
    let nodes = cluster.nodes();
    let follower = others(nodes, leader).nth(rng.below(2) as usize).unwrap_or(leader);
    let third = 3 - leader - follower;
    let (loser, knows) = if rng.chance(40) { (leader, follower) } else { (follower, leader) };
    let pairs = others(nodes, third).flat_map(|other| [(third, other), (other, third)]);
    cluster.net.block(pairs.collect());
    cluster.run_until(Instant::now() + Duration::from_millis(50 + rng.below(250))).await?;
    cluster.lose_tail(loser, 1 + rng.below(1500), Duration::from_millis(20 + rng.below(400)));
    let begun = Instant::now();
    while !cluster.has_reported(loser, knows) && begun.elapsed() < TIMEOUT {
        cluster.run_until(Instant::now() + Duration::from_millis(1)).await?;
    }
    if rng.chance(80) {
        cluster.end(knows, rng.chance(70), Duration::from_millis(200 + rng.below(2500)));
    }
    cluster.net.block(Vec::new());
    Ok(Duration::from_millis(rng.below(1500)))
}
