//! Publishes this node's progress, and leaves leadership to fitter nodes (ADR 38).
//!
//! It never waits for the engine or the disk, and for consensus only with a timeout.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use isthmus_cluster::member::{ClusterStatus, Member, MemberId, Role};
use isthmus_cluster::peer::{Condition, Fitness, Problem};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::readiness::Readiness;
use super::succession::{
    best, can_hand_over, fitness, is_in_sync, is_near, other_voters, others_can_elect,
    others_have_majority,
};
use crate::barrier::Barrier;
use crate::clock::{Clocks, distance};
use crate::formats::WaitingInput;
use crate::progress::STALL_TIMEOUT;

/// The time between checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// In how many consecutive checks another node must be fitter. This gives the others time to report
/// a shared problem. Checks are counted, not timed, because the whole host may have been paused.
const CONFIRMATIONS: u32 = 12;

/// The same for a node with release 0.5. Input waits meanwhile.
const OLD_CONFIRMATIONS: u32 = 6;

/// Log time ignores a wrong clock. Only a larger error fails valid tokens and signatures.
const HARMLESS_SKEW: Duration = Duration::from_secs(60);

/// How many times faster the disk of a slow leader's successor must be.
const SPEEDUP_MIN: u32 = 4;

/// How long another node's disk latency and disk alarm are remembered.
const DISK_MEMORY: Duration = Duration::from_secs(20);

/// How long its stalled commits are remembered. Only leading again would show whether the cause is
/// gone.
const STALL_MEMORY: Duration = Duration::from_secs(300);

/// For how many election timeouts a node leaves an election to fitter ones. Then it campaigns,
/// because it may have the only complete log.
const DEFERRAL: u32 = 6;
const DEFERRAL_IF_FAILED: u32 = 20;

pub(super) async fn supervise(
    member: Member,
    readiness: Arc<Readiness>,
    election_timeout: Duration,
    is_leaving: Arc<AtomicBool>,
    clocks: Arc<Clocks>,
    input: Arc<WaitingInput>,
    (barrier, engine_runtime): (Barrier, Handle),
) {
    let mut supervisor = Supervisor {
        member: member.clone(),
        election_timeout,
        barrier,
        engine_runtime,
        histories: BTreeMap::new(),
        led_at: Instant::now(),
        confirmations: 0,
        old_confirmations: 0,
    };
    let role_state = member.role_state();
    while role_state.borrow().ended.is_none() {
        sleep(INTERVAL).await;
        let status = member.status();
        let (mut progress, _) = readiness.assess(&status);
        progress.is_in_sync &= !is_leaving.load(Ordering::Relaxed);
        member.health().update(|condition| condition.progress = progress);
        #[cfg(debug_assertions)]
        if crate::planted::keeps_unfit_leaders() {
            continue;
        }
        let mut own = member.health().own();
        supervisor.observe(&status);
        member.allow_campaigns(supervisor.may_campaign(&status, own.fitness()));
        let skew = clocks.agreed_time().map(|agreed| distance(agreed, clocks.system_time()));
        own.has_wrong_clock &= skew.is_some_and(|skew| skew > HARMLESS_SKEW);
        if let Some((successor, problem)) = supervisor.successor(&status, &own) {
            supervisor.step_down(status.term, successor, problem).await;
        } else if let Some(successor) = supervisor.old_successor(&status, &input) {
            let why = "the upgrade pauses queries or delivery streams, so a node with release 0.5 \
                       leads for as long as it can";
            supervisor.step_down(status.term, successor, why).await;
        }
    }
}

struct Supervisor {
    member: Member,
    election_timeout: Duration,
    barrier: Barrier,
    /// A long turn must not run on the thread of consensus.
    engine_runtime: Handle,
    histories: BTreeMap<MemberId, History>,
    /// When this node last led, or when it started.
    led_at: Instant,
    confirmations: u32,
    old_confirmations: u32,
}

impl Supervisor {
    fn observe(&mut self, status: &ClusterStatus) {
        if status.role == Role::Leader {
            self.led_at = Instant::now();
        }
        self.histories.retain(|id, _| other_voters(status).any(|peer| peer.peer.id == *id));
        for id in other_voters(status).map(|peer| peer.peer.id) {
            if let Some(condition) = self.member.condition_of(id) {
                self.histories.entry(id).or_default().observe(&condition);
            }
        }
    }

    fn may_campaign(&self, status: &ClusterStatus, own: Fitness) -> bool {
        let leaderless = self.led_at.elapsed().min(status.leader_silent.unwrap_or(Duration::MAX));
        let deferral = if own == Fitness::Failed { DEFERRAL_IF_FAILED } else { DEFERRAL };
        leaderless >= self.election_timeout * deferral
            || other_voters(status).all(|peer| fitness(&self.member, peer.peer.id) <= own)
    }

    /// The node that should replace this leader now, and why.
    fn successor(
        &mut self,
        status: &ClusterStatus,
        own: &Condition,
    ) -> Option<(MemberId, Problem)> {
        let (member, confirmations) = (&self.member, std::mem::take(&mut self.confirmations));
        let problem = own.problems().next().filter(|_| status.role == Role::Leader)?;
        // A failed node may be unable to vote. Lagging voters can be the cause of a stall, but they
        // never catch up from a leader whose disk or network has failed.
        let suffice =
            if problem == Problem::Stalled { others_have_majority } else { others_can_elect };
        if own.fitness() == Fitness::Failed && !suffice(member, status) {
            return None;
        }
        let candidates = other_voters(status).filter(|peer| {
            fitness(member, peer.peer.id) > own.fitness()
                && is_in_sync(member, status, peer)
                && !self.histories.get(&peer.peer.id).is_some_and(|history| history.shares(own))
        });
        let successor = best(member, status, candidates)?;
        self.confirmations = confirmations.saturating_add(1);
        // A damaged leader serves nobody meanwhile.
        let is_certain = self.confirmations >= CONFIRMATIONS || own.is_damaged;
        let is_due = is_certain && is_near(successor, status.committed);
        is_due.then_some((successor.peer.id, problem))
    }

    /// The node with release 0.5 that should lead now. One that has just handed over in order to
    /// stop still looks healthy for a moment.
    fn old_successor(&mut self, status: &ClusterStatus, input: &WaitingInput) -> Option<MemberId> {
        let (member, confirmations) = (&self.member, std::mem::take(&mut self.old_confirmations));
        let preferred = input.preferred_leaders(member);
        let candidates = other_voters(status).filter(|peer| {
            preferred.contains(&peer.peer.id)
                && fitness(member, peer.peer.id) >= fitness(member, status.id)
                && is_in_sync(member, status, peer)
        });
        let successor = best(member, status, candidates).filter(|_| status.role == Role::Leader)?;
        self.old_confirmations = confirmations.saturating_add(1);
        let is_due = confirmations >= OLD_CONFIRMATIONS && is_near(successor, status.committed);
        is_due.then_some(successor.peer.id)
    }

    async fn step_down(&mut self, term: u64, successor: MemberId, why: impl Display) {
        let own = self.member.health().own();
        let can_hand_over = can_hand_over(&self.member);
        if can_hand_over && self.barrier.is_closed() {
            return;
        }
        tracing::warn!(successor = successor.node(), "this node is stepping down: {why}");
        (self.confirmations, self.old_confirmations) = (0, 0);
        if can_hand_over {
            // In the background, so that this node still escapes at once if it fails meanwhile.
            let (barrier, member) = (self.barrier.clone(), self.member.clone());
            let handover = async move {
                let _closed = barrier.close(true).await;
                if member.status().term == term {
                    drop(timeout(STALL_TIMEOUT, member.transfer(successor)).await);
                }
            };
            isthmus_tasks::reported("leader-transfer", handover).spawn_on(&self.engine_runtime);
            return;
        }
        if own.fitness() == Fitness::Failed {
            let pause = self.election_timeout * DEFERRAL_IF_FAILED;
            self.member.suspend_replication(term, self.election_timeout, pause);
        }
        self.transfer(successor).await;
    }

    async fn transfer(&self, successor: MemberId) {
        // The lease ends at once. If consensus is stuck, it sends no heartbeats either, and the
        // others elect a leader without being asked.
        let member = self.member.clone();
        let transfer =
            isthmus_tasks::reported(
                "leader-transfer",
                async move { member.transfer(successor).await },
            )
            .spawn();
        drop(timeout(INTERVAL, transfer).await);
    }
}

/// The recent problems of another node.
#[derive(Default)]
struct History {
    peak_latency: Duration,
    peak_at: Option<Instant>,
    alarm_at: Option<Instant>,
    full_at: Option<Instant>,
    stalled_at: Option<Instant>,
}

fn is_within(at: Option<Instant>, time: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

impl History {
    fn observe(&mut self, condition: &Condition) {
        let (now, latency) = (Some(Instant::now()), condition.progress.disk_latency);
        if latency >= self.peak_latency || !is_within(self.peak_at, DISK_MEMORY) {
            (self.peak_latency, self.peak_at) = (latency, now);
        }
        if condition.is_disk_full {
            self.full_at = now;
        }
        if condition.has_disk_alarm {
            self.alarm_at = now;
        }
        if condition.problems().next() == Some(Problem::Stalled) {
            self.stalled_at = now;
        }
    }

    /// Whether the node is likely to have the same problem as `leader` once it leads.
    fn shares(&self, leader: &Condition) -> bool {
        let is_comparable = |delay: Duration| self.peak_latency > delay / SPEEDUP_MIN;
        match leader.problems().next() {
            Some(Problem::HangingDisk | Problem::SlowDisk) => {
                is_comparable(leader.progress.disk_latency)
            }
            Some(Problem::Stalled) => {
                // A slow or full follower may be the cause.
                is_comparable(STALL_TIMEOUT)
                    || is_within(self.full_at, DISK_MEMORY)
                    || is_within(self.stalled_at, STALL_MEMORY)
            }
            Some(Problem::DiskAlarm) => is_within(self.alarm_at, DISK_MEMORY),
            Some(Problem::FullDisk) => is_within(self.full_at, DISK_MEMORY),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use isthmus_cluster::peer::Progress;

    use super::*;

    fn disk(latency_ms: u64) -> Condition {
        let progress = Progress {
            disk_latency: Duration::from_millis(latency_ms),
            has_slow_disk: latency_ms >= 1_000,
            ..Progress::default()
        };
        Condition { progress, ..Condition::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_just_below_the_threshold_is_not_better() {
        let mut history = History::default();
        history.observe(&disk(900));
        history.observe(&disk(1));
        assert!(history.shares(&disk(1_100)));
        assert!(!history.shares(&disk(4_000)));
        tokio::time::advance(DISK_MEMORY).await;
        history.observe(&disk(1));
        assert!(!history.shares(&disk(1_100)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_recent_alarm_matters_only_to_a_leader_with_an_alarm() {
        let (mut history, full) =
            (History::default(), Condition { has_disk_alarm: true, ..disk(0) });
        history.observe(&full);
        history.observe(&disk(0));
        assert!(history.shares(&full) && !history.shares(&disk(2_000)));
        tokio::time::advance(DISK_MEMORY).await;
        assert!(!history.shares(&full));
    }
}
