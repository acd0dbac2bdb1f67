//! Keeps the health checks up to date with the broker's readiness.

use std::sync::Arc;
use std::time::Duration;

use isthmus_admin::{Outage, Status};
use isthmus_broker::{Broker, NotReady};
use tokio::time::Instant;

use crate::cluster::Clients;
use crate::config::ANY;
use crate::connections::Connections;

const INTERVAL: Duration = Duration::from_millis(100);

/// Shorter outages, such as elections, are not logged.
const LOG_AFTER: Duration = Duration::from_secs(3);

/// How long forwarded clients wait for a lost leader. A tunnel gives up after the same time.
const DISCONNECT_AFTER: Duration = Duration::from_secs(10);

/// Runs until it is dropped.
pub(super) async fn report(
    broker: Broker,
    clients: Clients,
    connections: Connections,
    status: Arc<Status>,
) {
    let leads = broker.leads();
    let (mut ready_at, mut logged) = (Instant::now(), None);
    let mut contact_at = ready_at;
    loop {
        let changed = clients.changed();
        // Two statements: `readiness` borrows `leads` too, which deadlocks behind a waiting writer.
        let is_leader = *leads.borrow();
        let problem = broker.readiness().err();
        let is_preparing = is_leader && !clients.is_serving();
        let reason = clients.refusal_as(is_leader).map(str::to_owned).or_else(|| {
            problem.or(is_preparing.then_some(NotReady::TakingOver)).map(|it| it.to_string())
        });
        // The leader stays ready at its limits, so that a load balancer still reaches the API.
        let reason = reason.or_else(|| (!is_leader).then(|| exhausted_limit(&connections))?);
        // A replica or a drained cluster would not serve clients with a majority either.
        let lacks_majority = problem.is_some_and(is_caused_by_other_nodes)
            && clients.refusal().is_none()
            && broker.progress().is_isolated;
        let outage =
            if lacks_majority { Some(Outage::NoMajority) } else { reason.map(Outage::Other) };
        status.set_service(is_leader, outage);
        if !matches!(problem, Some(NotReady::NoLeader | NotReady::LeaderUnreachable(_))) {
            contact_at = Instant::now();
        } else if contact_at.elapsed() >= DISCONNECT_AFTER {
            clients.disconnect_forwarded();
        }
        match problem {
            None => {
                ready_at = Instant::now();
                if logged.take().is_some() {
                    tracing::info!("this node is available again");
                }
            }
            Some(reason) if logged != problem && ready_at.elapsed() >= LOG_AFTER => {
                tracing::warn!("unavailable: {reason}");
                logged = problem;
            }
            Some(_) => {}
        }
        tokio::time::timeout(INTERVAL, changed).await.ok();
    }
}

/// Whether a lost majority explains the problem. It must not hide a fault of this node.
fn is_caused_by_other_nodes(problem: NotReady) -> bool {
    matches!(
        problem,
        NotReady::NoLeader
            | NotReady::NoMajority
            | NotReady::Stalled
            | NotReady::LeaderUnreachable(_)
            | NotReady::LeaderNotReady(_)
    )
}

/// The limit that makes this node refuse new clients, if any.
fn exhausted_limit(connections: &Connections) -> Option<String> {
    if connections.is_full() {
        return Some("this node has reached limits.connections_max".to_owned());
    }
    let has_files = crate::descriptors::are_available(ANY.plain.name);
    (!has_files).then(|| "this node has reached its open file limit".to_owned())
}
