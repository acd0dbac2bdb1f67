//! Whether a member has everything that its cluster has committed.
//!
//! Readiness does not tell: a standby that falls behind still serves clients through the leader, and
//! a node with a failing disk is worth a backup.

use std::time::Duration;

use isthmus_cluster::member::{Member, Role};
use isthmus_storage::LogId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::driver::Driver;
use crate::engine::Input;

/// Long enough for an election, and for the normal lag of a replica.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// Why a node's data may be stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stale {
    /// It cannot learn what is committed.
    #[error("it is not in contact with a leader that has a majority")]
    NoLeader,
    /// It has not applied so many committed entries.
    #[error("it is at least {0} log entries behind the leader")]
    Behind(u64),
    /// Clients use another cluster now.
    #[error("its cluster is fenced, and node {0} has formed a new one")]
    Fenced(u16),
}

/// Waits until the engine has applied all that was committed when this was called.
pub(super) async fn catch_up(member: &Member, driver: &dyn Driver) -> Result<(), Stale> {
    let (started, mut target) = (Instant::now(), None);
    loop {
        if let Some(successor) = member.fenced_by() {
            return Err(Stale::Fenced(successor.node()));
        }
        target = target.or_else(|| committed(member, started));
        let stale = match target.zip(applied(driver).await) {
            // A new leader's commit index is current only once an entry of its term is committed.
            Some((target, at)) if at.index >= target.index && at.term >= target.term => {
                return Ok(());
            }
            Some((target, at)) => Stale::Behind(target.index.saturating_sub(at.index).max(1)),
            None => Stale::NoLeader,
        };
        if started.elapsed() >= TIMEOUT {
            return Err(stale);
        }
        sleep(POLL_EVERY).await;
    }
}

/// The leader's term and commit index, if this node has learned them after `since`.
fn committed(member: &Member, since: Instant) -> Option<LogId> {
    let (waited, status) = (since.elapsed(), member.status());
    let index = if status.role == Role::Leader {
        member.lease().holds().then_some(status.committed)?
    } else {
        status.leader_silent.filter(|silent| *silent < waited)?;
        // A leader without a majority still sends heartbeats.
        let report = member.health().of(status.leader?);
        let has_majority = report.is_none_or(|report| report.condition.progress.is_in_sync);
        member.leader_commit().filter(|_| has_majority)?
    };
    Some(LogId { term: status.term, index })
}

async fn applied(driver: &dyn Driver) -> Option<LogId> {
    let (tell, told) = oneshot::channel();
    driver.submit(Input::Inspect(Box::new(move |engine| {
        tell.send(engine.applied_id()).ok();
    })));
    told.await.ok()
}
