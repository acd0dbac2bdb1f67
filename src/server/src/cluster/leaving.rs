//! A standby that takes the majority with it lets the leader store its memory first (ADR 50).
//!
//! Without a majority the leader could commit nothing, so its own stop would lose its transient
//! messages and non-durable queues.

use std::time::Duration;

use futures_util::future::join_all;
use isthmus_broker::Membership;
use isthmus_broker::cluster::peer::Dialer;
use tokio::time::timeout;

use super::control::{Answer, Question, ask};

/// A node that has not answered by then does not count towards the majority.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the node itself, because health reports are too late for nodes that stop together.
async fn keeps_running(dialer: &Dialer, addr: &str) -> bool {
    let answer = timeout(TIMEOUT, ask(dialer, addr, &Question::Hello)).await;
    matches!(answer, Ok(Ok((_, Answer::Hello(hello)))) if !hello.is_leaving)
}

/// Returns when this node may stop voting.
pub(super) async fn announce(membership: &Membership, dialer: &Dialer) {
    let status = membership.status();
    let voters = status.peers.iter().filter(|it| it.is_voter).map(|it| &it.peer);
    let (own, others): (Vec<_>, Vec<_>) = voters.partition(|peer| peer.id == status.id);
    let leader = others.iter().find(|peer| Some(peer.id) == status.leader);
    let Some(leader) = leader.filter(|_| !own.is_empty()) else { return };
    let answers = join_all(others.iter().map(|peer| keeps_running(dialer, &peer.addr))).await;
    let running = answers.into_iter().filter(|runs| *runs).count();
    if 2 * running > others.len() + 1 {
        return;
    }
    tracing::info!(
        "stopping this node leaves the cluster without a majority; asking the leader to store its \
         transient messages and non-durable queues first"
    );
    let answer = ask(dialer, &leader.addr, &Question::StoreMemory).await;
    if let Err(error) | Ok((_, Answer::Refused { reason: error, .. })) = answer {
        tracing::info!(
            node = leader.id.node(),
            %error,
            "the leader did not confirm that it has stored its transient messages and non-durable \
             queues; to keep them, restore the majority before you stop the leader"
        );
    }
}
