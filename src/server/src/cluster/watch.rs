//! Reacting to changes of leadership and membership.

use std::sync::Arc;
use std::time::Duration;

use isthmus_broker::cluster::member::{
    ClusterStatus, Drain, Member, MemberAddress, PeerStatus, Role,
};
use isthmus_broker::cluster::peer::{Dialer, MemberId};
use isthmus_broker::{Broker, NotReady};
use tokio::time::Instant;

use super::control::{Answer, Question, ask};
use super::forming::Forming;
use super::{ClusterError, Peers};

/// How often the membership is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A new member becomes a voter once it has received all data. If it has not after this time, it
/// asks again: the leader that was adding it may have been replaced, perhaps before any other node
/// knew of it.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// How soon after its start, and how often, a node that does not lead asks whether it is still a
/// member.
const BELONGS_AFTER: Duration = Duration::from_secs(2);
const BELONGS_EVERY: Duration = Duration::from_secs(10);

/// After how long without a leader, or without an answer of a member, this is logged, and how
/// often.
const SAY_AFTER: Duration = Duration::from_secs(3);
const SAY_EVERY: Duration = Duration::from_secs(30);

/// How long another node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Follows the cluster as long as it is polled. It starts consensus on the founding node, learns of
/// new members, and asks to be added while this node has not joined.
pub(crate) async fn follow(peers: Arc<Peers>, broker: Broker) {
    let Some(membership) = broker.membership() else { return std::future::pending().await };
    let member = membership.member().clone();
    begin(&peers, &member).await;
    let (mut leads, mut role_state) = (broker.leads(), member.role_state());
    let mut asked_at = Instant::now();
    let mut say_at = Instant::now() + SAY_AFTER;
    let mut has_voted = false;
    let (is_replica, mut was_added) = (peers.forming().is_replica(), false);
    loop {
        let is_leading = *leads.borrow_and_update();
        let now = role_state.borrow_and_update().clone();
        // A node remembers its last leader, also if the others now refuse it.
        let has_contact = membership.readiness() != Err(NotReady::NoLeader);
        let is_led =
            is_leading || (now.leader.is_some() && now.role != Role::Leader && has_contact);
        let status = member.status();
        // A drained leader still replicates.
        let replicates = is_leading || (now.role == Role::Leader && now.drain != Drain::Off);
        let is_led = is_led || replicates;
        let missed = missed(&status, replicates, is_led);
        if missed.is_empty() {
            say_at = Instant::now() + SAY_AFTER;
        } else if Instant::now() >= say_at {
            say_at = Instant::now() + SAY_EVERY;
            let what = match (is_led, &now.leader) {
                (true, _) => "a member is not following the leader",
                (false, Some(_)) if !has_contact => {
                    "the cluster has no leader that this node can reach"
                }
                (false, _) => "the cluster has no leader",
            };
            // In the background: changes of leadership must be reported at once.
            isthmus_tasks::reported("peer-request", say_why(peers.dialer.clone(), missed, what))
                .spawn();
        }
        for peer in &status.peers {
            peers.dialer.local().directory.learn(peer.peer.id);
        }
        let own = status.peers.iter().find(|peer| peer.peer.id == member.id());
        let votes = own.is_some_and(|own| own.is_voter);
        was_added |= own.is_some_and(|own| own.is_replica);
        has_voted |= votes;
        let is_removed = has_voted && own.is_none();
        if !votes && !was_added && !is_removed && asked_at.elapsed() >= ASK_AGAIN_AFTER {
            asked_at = Instant::now();
            let leader = now.leader.map(|(_, addr)| addr).filter(|_| !is_replica);
            // In the background as well. A node that was removed has a log: see `removed`.
            if leader.is_some() || status.last == 0 || is_replica {
                isthmus_tasks::reported(
                    "peer-request",
                    ask_again(Arc::clone(peers.forming()), member.id(), leader),
                )
                .spawn();
            }
        }
        tokio::select! {
            biased;
            _ = leads.changed() => {}
            changed = role_state.changed() => {
                if changed.is_err() {
                    return std::future::pending().await;
                }
            }
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
    }
}

/// Returns once this node has been removed from its cluster. Nobody tells it, so it asks the
/// leader.
pub(crate) async fn removed(peers: Option<&Peers>, broker: &Broker) {
    let own = peers.and_then(|peers| peers.forming().identity());
    let (Some(peers), Some(own), Some(membership)) = (peers, own, broker.membership()) else {
        return std::future::pending().await;
    };
    let member = membership.member();
    let question = Question::Belongs { cluster: own.cluster.to_string(), member: own.member.0 };
    let mut wait = BELONGS_AFTER;
    // A node that never was a voter or a replica is still joining. Founding members are voters from
    // the start.
    let mut has_joined = member.id().incarnation() == 0;
    // Asked twice: a change of membership may still be undone while it is not committed.
    let mut was_denied = false;
    loop {
        tokio::time::sleep(wait).await;
        let role_state = member.role_state().borrow().clone();
        let mut known = member.status().peers.into_iter();
        has_joined |=
            known.any(|peer| (peer.is_voter || peer.is_replica) && peer.peer.id == member.id());
        let leader = match role_state.leader {
            _ if !has_joined || role_state.role == Role::Leader => None,
            Some((_, addr)) => Some(addr),
            None => peers.forming().find().await,
        };
        let is_denied = match leader {
            Some(leader) => {
                matches!(peers.forming().ask(&leader, &question).await, Ok(Answer::Belongs(false)))
            }
            None => false,
        };
        if is_denied && was_denied {
            tracing::error!(
                "this node was removed from its cluster; stopping. To join again, empty its data \
                 directory"
            );
            return;
        }
        was_denied = is_denied;
        wait = if is_denied { BELONGS_AFTER } else { BELONGS_EVERY };
    }
}

/// Returns once this node has been promoted or recovered, and must restart.
pub(crate) async fn promoted(peers: Option<&Peers>) {
    match peers {
        Some(peers) => peers.forming().promoted().await,
        None => std::future::pending().await,
    }
}

/// Returns once the leader has contradicted a committed entry of this node.
pub(crate) async fn diverged(peers: Option<&Peers>, broker: &Broker) -> ClusterError {
    let Some(peers) = peers else { return std::future::pending().await };
    let divergence = peers.server.diverged().await;
    tracing::error!("{divergence}; stopping");
    let members = broker.membership().map(|it| it.status().peers).unwrap_or_default();
    let leader = members.iter().find(|it| it.peer.id == divergence.leader);
    if let Some(leader) = leader.filter(|_| peers.is_replica()) {
        // A leader that has just started may have to refuse at first.
        let report = async {
            let send = || ask(&peers.dialer, &leader.peer.addr, &Question::Diverged);
            while !matches!(send().await, Ok((_, Answer::Drained))) {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        if tokio::time::timeout(ASK_AGAIN_AFTER, report).await.is_err() {
            tracing::error!("the primary may still serve clients with its reverted data; stop it");
        }
    }
    ClusterError::Diverged(divergence)
}

/// Starts consensus on the founding node if its log is empty. A single voter is elected at once.
async fn begin(peers: &Peers, member: &Member) {
    if let Some(founders) = peers.forming().founders()
        && !member.is_initialized().await
    {
        match member.initialize(&founders).await {
            Ok(()) => tracing::info!(nodes = founders.len(), "the cluster has been formed"),
            Err(error) => tracing::error!(%error, "the cluster cannot be formed"),
        }
    }
    let status = member.status();
    let mut voters = status.peers.iter().filter(|peer| peer.is_voter);
    if let (Some(only), None) = (voters.next(), voters.next())
        && only.peer.id == member.id()
        && let Err(error) = member.elect().await
    {
        tracing::error!(%error, "this node cannot start an election");
    }
}

/// The nodes that do not answer: those that are silent if this node leads, and all but replicas if
/// there is no leader.
fn missed(status: &ClusterStatus, is_leading: bool, is_led: bool) -> Vec<MemberAddress> {
    let others = status.peers.iter().filter(|peer| peer.peer.id != status.id);
    let is_missed = |peer: &&PeerStatus| match is_leading {
        true => peer.silent.is_none_or(|silent| silent > SAY_AFTER),
        false => !is_led && !peer.is_replica,
    };
    others.filter(is_missed).map(|peer| peer.peer.clone()).collect()
}

/// Logs why members are missing, by their answers.
async fn say_why(dialer: Dialer, missed: Vec<MemberAddress>, what: &'static str) {
    let own = dialer.local().directory.own();
    for MemberAddress { id, addr } in missed {
        let asked = tokio::time::timeout(TIMEOUT, ask(&dialer, &addr, &Question::Hello)).await;
        let says = match asked {
            Err(_) => "it does not respond".to_owned(),
            Ok(Err(error)) => error,
            Ok(Ok((other, _))) if other.cluster != own.cluster => {
                format!("it belongs to cluster {}, and this node to {}", other.cluster, own.cluster)
            }
            Ok(Ok((other, _))) if other.member != id => format!("it is member {}", other.member),
            Ok(Ok((_, Answer::Refused { reason, .. }))) => reason,
            Ok(Ok(_)) => "the node is reachable; if this persists, check the disks".to_owned(),
        };
        tracing::warn!(node = id.node(), addr, "{what}: {says}");
    }
}

/// Asks the leader to add this node. If this node knows no leader, it asks the others for one.
async fn ask_again(forming: Arc<Forming>, member: MemberId, leader: Option<String>) {
    if forming.refusal().is_some() {
        return;
    }
    let leader = match leader {
        Some(leader) => leader,
        None => match forming.find().await {
            Some(leader) => leader,
            None => return,
        },
    };
    match forming.ask(&leader, &forming.join_request(Some(member.0))).await {
        Ok(Answer::Refused { reason, is_duplicate: true, .. }) => forming.stop_joining(&reason),
        Ok(Answer::Refused { reason, .. }) => {
            tracing::debug!(reason, "this node has not joined yet");
        }
        Ok(_) => {}
        Err(error) => tracing::debug!(error, "this node has not joined yet"),
    }
}
