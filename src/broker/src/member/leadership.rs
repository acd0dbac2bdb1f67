//! Starts and ends the engine's terms as the leader.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use isthmus_cluster::member::{Drain, Lease, Member, Role, RoleState};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::LOOK_EVERY;
use crate::barrier::Barrier;
use crate::clock::ClockComparer;
use crate::driver::Driver;
use crate::engine::{Election, Input};

/// How soon a node leads again in the same term after a proposal was refused.
const LEAD_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// How long a drain waits for the last proposals to be committed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Notifies the engine when the node gains or loses leadership.
pub(super) async fn lead(
    member: Member,
    driver: Weak<dyn Driver>,
    hold: Duration,
    is_leaving: Arc<AtomicBool>,
    clocks: ClockComparer,
    barrier: Barrier,
) {
    member.check_for_successor().await;
    let mut role_state = member.role_state();
    loop {
        if role_state.wait_for(|role_state| role_state.role == Role::Leader).await.is_err() {
            return;
        }
        clocks.wait_for_reports().await;
        // Until a majority has acknowledged it, what it proposes is refused.
        if role_state.borrow().role != Role::Leader
            || !member.lease().holds()
            || barrier.is_closed()
        {
            tokio::time::sleep(LOOK_EVERY).await;
            continue;
        }
        let RoleState { term, drain, .. } = *role_state.borrow_and_update();
        if drain != Drain::Off {
            stay_drained(&member, drain).await;
            continue;
        }
        let Some(engine) = driver.upgrade() else { return };
        let (tell, mut refused) = oneshot::channel();
        // Nobody listens any more where the term has ended meanwhile.
        let proposer = member.proposer(move || tell.send(()).unwrap_or_default());
        let lease = Arc::clone(member.lease());
        let readable_format = crate::formats::readable(&member);
        engine.submit(Input::Lead(Election { term, proposer, lease, readable_format }));
        drop(engine);
        tracing::info!(term, "this node was elected");
        let why =
            watch_over(&mut role_state, term, member.lease(), &mut refused, &driver, hold).await;
        let Some(engine) = driver.upgrade() else { return };
        if role_state.borrow().drain != Drain::Off {
            // Proposes the acknowledgements that are still gathered.
            engine.submit(Input::Inspect(Box::new(|engine| drop(engine.stop()))));
            engine.submit(Input::Follow);
            drop(engine);
            if !refused.is_terminated() {
                // No client was told of what is still in flight after the timeout.
                drop(tokio::time::timeout(FLUSH_TIMEOUT, refused).await);
            }
            continue;
        }
        engine.submit(Input::Follow);
        if is_leaving.load(Ordering::Relaxed) {
            tracing::info!(term, "this node is no longer the leader: it is about to stop");
        } else if barrier.is_closed() {
            tracing::info!(term, "this node is no longer the leader: it is handing over");
        } else {
            tracing::warn!(
                term,
                "this node is no longer the leader: {why}. Non-durable queues and transient \
                 messages that were not stored are lost"
            );
        }
        drop(engine);
        let is_over =
            |role_state: &RoleState| role_state.role != Role::Leader || role_state.term != term;
        // Consensus refuses while it hands over, and goes on calling itself the leader for a while.
        if tokio::time::timeout(LEAD_AGAIN_AFTER, role_state.wait_for(is_over)).await.is_err() {
            tracing::debug!(term, "consensus still names this node as the leader");
        }
    }
}

/// One step of a leader whose engine does not lead because the cluster is drained.
async fn stay_drained(member: &Member, drain: Drain) {
    if drain == Drain::Requested {
        match member.set_drain(Drain::Complete).await {
            Ok(()) => tracing::info!("the cluster is drained and serves no clients"),
            Err(error) => tracing::debug!(%error, "cannot complete the drain yet"),
        }
    }
    tokio::time::sleep(LOOK_EVERY).await;
}

/// Waits until the node leads no more; says why.
async fn watch_over(
    role_state: &mut watch::Receiver<RoleState>,
    term: u64,
    lease: &Lease,
    refused: &mut oneshot::Receiver<()>,
    driver: &Weak<dyn Driver>,
    hold: Duration,
) -> &'static str {
    let mut lost_at: Option<Instant> = None;
    let leads = |role_state: &RoleState| role_state.role == Role::Leader && role_state.term == term;
    loop {
        tokio::select! {
            // In this order, so that a simulation replays.
            biased;
            changed = role_state.changed() => {
                if changed.is_err() {
                    return "consensus has ended";
                }
                if !leads(&role_state.borrow_and_update()) {
                    return "another term has begun";
                }
                if role_state.borrow().drain != Drain::Off {
                    return "the cluster is drained";
                }
            }
            // The sender is dropped without a word when all that was proposed is through, which is
            // never before the engine has ceased to lead.
            refused = &mut *refused => return match refused {
                Ok(()) => "a proposal was refused",
                Err(_) => "what it proposed did not follow on what was committed",
            },
            () = tokio::time::sleep(LOOK_EVERY) => {
                match lost_at {
                    None if !lease.holds() => lost_at = Some(Instant::now()),
                    Some(_) if lease.holds() => {
                        lost_at = None;
                        // What was held may go on.
                        if let Some(driver) = driver.upgrade() {
                            driver.submit(Input::Tick);
                        }
                    }
                    // Repeated, because the engine ignores it if the lease has held for a moment.
                    Some(at) if at.elapsed() >= hold => {
                        lost_at = Some(Instant::now());
                        if let Some(driver) = driver.upgrade() {
                            driver.submit(Input::NoMajority);
                        }
                    }
                    _ => {}
                }
            }
        }
    }
}
