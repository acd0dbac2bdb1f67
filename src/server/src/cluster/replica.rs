//! A disaster-recovery replica: its role, its refusal of clients, and its promotion.
//!
//! A promotion takes effect when the new identity is on disk. The process then restarts, and
//! converts the data before it starts the broker. So a crash at any point leaves either a replica
//! or a node that finishes its promotion.

use futures_util::future::join_all;
use isthmus_api::cluster::OldSiteDrained;
use isthmus_broker::cluster::member::{ClusterStatus, Drain};
use isthmus_broker::cluster::raft::RaftLogOptions;
use isthmus_broker::storage::SharedStorage;
use isthmus_broker::{Membership, Promoted, RecoveryError};

use super::ClusterError;
use super::control::{Answer, Hello, Question};
use super::forming::Forming;
use super::identity::{self, Kind, Known};
use crate::config::NodeRole;

/// Why clients are refused here, if that lasts until an operator changes it.
pub(super) fn refusal(is_replica: bool, drain: Drain) -> Option<&'static str> {
    match (is_replica, drain) {
        (true, _) => Some(
            "this node is a disaster-recovery replica and serves no clients: connect to the \
             primary site",
        ),
        (false, Drain::Off) => None,
        (false, Drain::Fenced) => Some(
            "this cluster is drained and fenced, because a promoted or recovered node has replaced \
             it: connect to the new cluster",
        ),
        (false, _) => Some("this cluster is drained for a switchover to another site"),
    }
}

/// Checks that the data directory fits `cluster.role`.
pub(super) fn check_role(role: NodeRole, known: &Known) -> Result<(), ClusterError> {
    match (role, known.kind) {
        (NodeRole::Voter, Kind::Replica) => Err(ClusterError::ReplicasData),
        (NodeRole::Replica, Kind::OneOfSeveral | Kind::Alone) => Err(ClusterError::NotReplicasData),
        (NodeRole::Replica, Kind::Promoting | Kind::Promoted | Kind::Recovering) => {
            tracing::warn!(
                "this node was promoted and is a voter; cluster.role = \"replica\" applies again \
                 only if its data directory is emptied"
            );
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Refuses a clock that is known to be ahead, because the only voter of a new cluster trusts it.
pub(super) async fn check_clock(membership: &Membership) -> Result<(), String> {
    let Some(ahead) = membership.clock_ahead().await else { return Ok(()) };
    Err(format!(
        "this node's clock was {} s ahead of its cluster's when last compared, so messages would \
         expire early: synchronise it. If it is right now, add --trust-clock (in the API, \
         \"trust_clock\": true)",
        ahead.as_secs()
    ))
}

/// Checks that this node may be promoted. With `force`, the old site may still be running.
///
/// # Errors
/// Why it may not, as text.
pub(super) async fn check_promotion(
    forming: &Forming,
    status: &ClusterStatus,
    force: bool,
) -> Result<OldSiteDrained, String> {
    if !forming.is_replica() {
        return Err("this node is not a replica: give the replica's URL with --url".to_owned());
    }
    if !status.peers.iter().any(|peer| peer.peer.id == status.id) {
        return Err("this replica has not received a complete copy of the data yet".to_owned());
    }
    if status.drain == Drain::Fenced && !force {
        return Err("another node has already replaced this cluster: with --force both serve \
                    clients"
            .to_owned());
    }
    // The last entry may be the drain itself, whose commit is still on its way.
    let ends_drained = status.drain == Drain::Complete && status.committed + 1 >= status.last;
    let voters = status.peers.iter().filter(|peer| peer.is_voter).map(|peer| &peer.peer);
    let answers = join_all(voters.map(|voter| async move {
        // A resume is a later entry, which this replica may not have received.
        let agrees = match forming.ask(&voter.addr, &Question::Hello).await.ok()? {
            Answer::Hello(Hello { last: Some(last), .. }) => ends_drained && last <= status.last,
            _ => false,
        };
        Some((voter.id.node(), agrees))
    }))
    .await;
    let responding = || answers.iter().flatten();
    match responding().find(|(_, agrees)| !agrees) {
        Some(_) if force => Ok(OldSiteDrained::No),
        Some((node, _)) => Err(format!(
            "node {node} of the old site is still running, and is not drained or has data that \
             this replica lacks: run `isthmus cluster drain` there, or stop it; with --force both \
             sites may serve clients"
        )),
        None if !ends_drained => Ok(OldSiteDrained::No),
        None if responding().count() * 2 > answers.len() => Ok(OldSiteDrained::Confirmed),
        None => Ok(OldSiteDrained::Unconfirmed),
    }
}

/// Converts the data if a promotion or recovery has begun. Blocks.
pub(super) fn finish_promotion(
    forming: &Forming,
    storage: &SharedStorage,
    log: &RaftLogOptions,
) -> Result<(), RecoveryError> {
    let Some(Known { identity, kind }) = forming.known() else { return Ok(()) };
    let (log, member) = (log.clone(), identity.member);
    let (Promoted { index, time_ms }, what) = match kind {
        Kind::Promoting => (isthmus_broker::promote(storage, log, member)?, "replica was promoted"),
        Kind::Recovering => (isthmus_broker::detach(storage, log, member)?, "node was recovered"),
        _ => return Ok(()),
    };
    identity::save(&**storage, &Known { identity, kind: Kind::Promoted })?;
    tracing::warn!(
        cluster = %identity.cluster,
        last_entry = index,
        last_entry_unix_ms = time_ms,
        "this {what}, and is the only node of a new cluster"
    );
    Ok(())
}
