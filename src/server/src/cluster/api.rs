//! `/api/cluster`: operating a cluster, also while it is being formed and has no users.
//!
//! Every node answers. Requests that only the leader can handle have been passed to it before (see
//! [`super::http`]).
//!
//! Requests need the local credential, or the cluster's token (`Authorization: Bearer …`). If there
//! is no token, they are allowed from this machine only.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use isthmus_admin::{Api, LocalRequest, Status};
use isthmus_api::cluster::{
    ClusterDrain, ClusterMember, ClusterMemberRole, ClusterRecovery, ClusterRefusal, ClusterState,
    ClusterView, JoinCluster, PromoteReplica, RecoverCluster, RemoveMember, ReplicaPromotion,
    ResumeCluster, TransferLeadership,
};
use isthmus_broker::cluster::member::{ChangeError, Drain, PeerStatus, Role};
use isthmus_broker::cluster::peer::MemberId;
use isthmus_broker::{Broker, HandOverError, Membership, Peer};
use isthmus_ldap::Secret;

use super::clients::Clients;
use super::forming::Forming;
use super::replica::{check_clock, check_promotion};
use super::survivor::check_recovery;
use super::takeover;
use crate::local_credential::is_same;

/// A replica that has not answered for this long may have been promoted.
const PROMOTED_IF_SILENT: Duration = Duration::from_secs(2);

/// A cluster is drained only if a replica has answered within this time.
const REPLICA_SILENT_MAX: Duration = Duration::from_secs(10);

/// The state of the routes.
pub(crate) struct Operations {
    tokens: Vec<Secret>,
    forming: Arc<Forming>,
    pub(super) api: Arc<Api>,
    pub(super) status: Arc<Status>,
    broker: OnceLock<Broker>,
    clients: OnceLock<Clients>,
}

/// Why a request is refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "cluster.token is required, as `Authorization: Bearer …` or in the configuration of `isthmus cluster`"
    )]
    Token,
    #[error("without cluster.token only clients on localhost are allowed")]
    Elsewhere,
    #[error("this node is not a member of a cluster yet")]
    NoMember,
    #[error("the cluster has no leader at the moment, or it has just changed: try again")]
    NobodyLeads,
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Change(ChangeError),
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Refusal {
        match error {
            ChangeError::NotLeader => Refusal::NobodyLeads,
            error => Refusal::Change(error),
        }
    }
}

impl From<HandOverError> for Refusal {
    fn from(error: HandOverError) -> Refusal {
        match error {
            HandOverError::NotLeader => Refusal::NobodyLeads,
            error => Refusal::Conflict(error.to_string()),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = match &self {
            Refusal::Token | Refusal::Elsewhere => StatusCode::UNAUTHORIZED,
            Refusal::NoMember
            | Refusal::NobodyLeads
            | Refusal::Change(ChangeError::Busy | ChangeError::NoMajority | ChangeError::Ended) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Refusal::Conflict(_) | Refusal::Change(_) => StatusCode::CONFLICT,
        };
        (status, Json(ClusterRefusal { error: self.to_string() })).into_response()
    }
}

impl Operations {
    pub(crate) fn new(
        tokens: Vec<Secret>,
        forming: Arc<Forming>,
        api: Arc<Api>,
        status: Arc<Status>,
    ) -> Operations {
        Operations {
            tokens,
            forming,
            api,
            status,
            broker: OnceLock::new(),
            clients: OnceLock::new(),
        }
    }

    pub(crate) fn set_broker(&self, broker: Broker) {
        if let Some(own) = self.forming.identity()
            && let Err(error) = takeover::audit(self.forming.storage(), own, &self.api)
        {
            tracing::warn!(%error, "the audit log may lack the last promotion or recovery; check the file `takeover` in the data directory");
        }
        // Set once, when the broker has started.
        self.broker.set(broker).ok();
    }

    fn audit_end_of_fence(&self, operator: SocketAddr, successor: u16, is_done: bool) {
        let (Some(own), storage) = (self.forming.identity(), self.forming.storage()) else {
            return;
        };
        let operation = takeover::Operation::EndFence { successor, is_done };
        let record = takeover::Takeover { cluster: own.cluster.to_string(), operation, operator };
        let mut result = record.save(&**storage);
        if is_done {
            result = result.and_then(|()| takeover::audit(storage, own, &self.api));
        }
        if let Err(error) = result {
            tracing::warn!(%error, successor, "cannot record the removal of the fence in the audit log; check that the data directory is writable and has free space");
        }
    }

    pub(crate) fn set_clients(&self, clients: Clients) {
        // Set once, when clients are served.
        self.clients.set(clients).ok();
    }

    /// Where clients are served; `None` until this node accepts them.
    pub(super) fn clients(&self) -> Option<&Clients> {
        self.clients.get()
    }

    async fn check_clock(&self) -> Result<(), Refusal> {
        check_clock(self.membership()?).await.map_err(Refusal::Conflict)
    }

    fn membership(&self) -> Result<&Membership, Refusal> {
        self.broker.get().and_then(Broker::membership).ok_or(Refusal::NoMember)
    }
}

/// The routes.
pub(crate) fn router(operations: Arc<Operations>) -> Router {
    Router::new()
        .route("/api/cluster", get(status))
        // The same, as the leader sees it.
        .route("/api/cluster/leader", get(status))
        .route("/api/cluster/init", post(init))
        .route("/api/cluster/join", post(join))
        .route("/api/cluster/transfer", post(transfer))
        .route("/api/cluster/remove", post(remove))
        .route("/api/cluster/drain", post(drain))
        .route("/api/cluster/resume", post(resume))
        .route("/api/cluster/promote", post(promote))
        .route("/api/cluster/recover", post(recover))
        .layer(middleware::from_fn_with_state(Arc::clone(&operations), authorize))
        .with_state(operations)
}

async fn authorize(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let tokens = &operations.tokens;
    let is_valid =
        |given: &str| tokens.iter().any(|it| is_same(given.as_bytes(), it.reveal().as_bytes()));
    let given = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let given = given.and_then(|value| value.strip_prefix("Bearer "));
    if request.extensions().get::<LocalRequest>().is_some() {
        return next.run(request).await;
    }
    if tokens.is_empty() {
        if !peer.address.ip().to_canonical().is_loopback() {
            return Refusal::Elsewhere.into_response();
        }
    } else if !given.is_some_and(is_valid) {
        return Refusal::Token.into_response();
    }
    next.run(request).await
}

async fn status(State(operations): State<Arc<Operations>>) -> Json<ClusterState> {
    let identity = operations.forming.identity();
    let Ok(membership) = operations.membership() else {
        let nodes = operations.forming.nodes().iter().map(|(_, addr)| addr.clone()).collect();
        return Json(match identity {
            Some(_) => ClusterState::Starting { nodes },
            None => ClusterState::Forming { nodes },
        });
    };
    let status = membership.status();
    let format = operations.broker.get().map(Broker::format);
    let waits = format.iter().flat_map(|format| &format.waits_for);
    let waits: Vec<u64> = waits.map(|member| member.0).collect();
    let member = |peer: &PeerStatus| ClusterMember {
        member: peer.peer.id.0,
        node: peer.peer.id.node(),
        address: peer.peer.addr.clone(),
        voter: peer.is_established_voter,
        replica: peer.is_replica,
        leader: Some(peer.peer.id) == status.leader,
        problems: membership.problems_of(peer.peer.id).map(|it| it.to_string()).collect(),
        matched: peer.matched,
        lag: peer.matched.map(|matched| status.last.saturating_sub(matched)),
        lag_seconds: peer.lag.map(|lag| lag.time.as_secs_f64()),
        lag_bytes: peer.lag.map(|lag| lag.bytes),
        silent_ms: peer.silent.map(|silent| silent.as_millis() as u64),
    };
    let is_joining =
        status.peers.iter().any(|it| it.peer.id == status.id && !it.is_established_voter);
    Json(ClusterState::Member(ClusterView {
        cluster: identity.map(|identity| identity.cluster.to_string()),
        member: status.id.0,
        node: status.id.node(),
        role: match status.role {
            _ if operations.forming.is_replica() => ClusterMemberRole::Replica,
            Role::Leader => ClusterMemberRole::Leader,
            Role::Follower if !is_joining => ClusterMemberRole::Standby,
            Role::Follower | Role::Learner => ClusterMemberRole::Learner,
        },
        term: status.term,
        leader: status.leader.map(|leader| leader.0),
        leader_silent_ms: status.leader_silent.map(|silent| silent.as_millis() as u64),
        serving: operations.clients().is_some_and(Clients::is_serving),
        no_majority: operations.status.no_majority(),
        drain: match status.drain {
            Drain::Off => ClusterDrain::Off,
            Drain::Requested => ClusterDrain::Requested,
            Drain::Complete | Drain::Fenced => ClusterDrain::Complete,
        },
        fenced_by: membership.member().fenced_by().map(MemberId::node),
        fenced_nodes: membership.member().fenced_nodes(),
        last: status.last,
        committed: status.committed,
        format: format.as_ref().map(|format| format.in_use),
        newest_format: format.as_ref().map(|format| format.newest),
        format_waits_for: waits,
        members: status.peers.iter().map(member).collect(),
    }))
}

async fn init(State(operations): State<Arc<Operations>>) -> Result<StatusCode, Refusal> {
    if operations.forming.identity().is_none() && !operations.forming.is_replica() {
        operations.forming.check_no_cluster().await.map_err(Refusal::Conflict)?;
    }
    operations.forming.begin_alone().map_err(Refusal::Conflict)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn join(
    State(operations): State<Arc<Operations>>,
    Json(join): Json<JoinCluster>,
) -> Result<StatusCode, Refusal> {
    operations.forming.also_ask(join.address).map_err(Refusal::Conflict)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn transfer(
    State(operations): State<Arc<Operations>>,
    Json(transfer): Json<TransferLeadership>,
) -> Result<StatusCode, Refusal> {
    let membership = operations.membership()?;
    operations.api.transfer_leadership(membership, transfer.member.map(MemberId)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(operations): State<Arc<Operations>>,
    Json(remove): Json<RemoveMember>,
) -> Result<StatusCode, Refusal> {
    operations.membership()?.member().remove(MemberId(remove.member)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn drain(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
) -> Result<StatusCode, Refusal> {
    let membership = operations.membership()?;
    let status = membership.status();
    if status.role != Role::Leader {
        return Err(Refusal::NobodyLeads);
    }
    if let Some(successor) = membership.member().fenced_by() {
        return Err(ChangeError::Fenced(successor.node()).into());
    }
    if status.drain == Drain::Off {
        let is_following = |peer: &PeerStatus| {
            peer.lag.is_some() && peer.silent.is_some_and(|silent| silent < REPLICA_SILENT_MAX)
        };
        if !status.peers.iter().any(is_following) {
            let reason = "no replica is following the leader: see `isthmus cluster status`";
            return Err(Refusal::Conflict(reason.to_owned()));
        }
        tracing::warn!(address = %peer.address, "an operator is draining the cluster: clients are refused until `isthmus cluster resume`");
        operations.api.flush_audit_log().await;
        let operations = Arc::clone(&operations);
        // In its own task: a client that disconnects must not end the term for nothing.
        let draining = isthmus_tasks::reported("api-request", async move {
            Ok::<(), Refusal>(operations.membership()?.drain().await??)
        });
        draining.spawn().await.unwrap_or(Err(Refusal::NobodyLeads))?;
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn resume(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
    Json(ResumeCluster { force }): Json<ResumeCluster>,
) -> Result<StatusCode, Refusal> {
    let membership = operations.membership()?;
    let status = membership.status();
    if let Some(successor) = membership.member().fenced_by() {
        if !force {
            return Err(ChangeError::Fenced(successor.node()).into());
        }
        let (member, operations) = (membership.member().clone(), Arc::clone(&operations));
        let address = peer.address;
        // In its own task, so that the audit log is complete even if the client disconnects.
        let ending = isthmus_tasks::reported("api-request", async move {
            operations.audit_end_of_fence(address, successor.node(), false);
            member.unfence().await?;
            operations.audit_end_of_fence(address, successor.node(), true);
            Ok(())
        })
        .spawn();
        ending.await.unwrap_or(Err(ChangeError::Ended))?;
        tracing::warn!(address = %peer.address, node = successor.node(), "an operator has ended the fence: this cluster serves clients beside its successor");
    } else if status.drain != Drain::Off {
        let is_silent = |peer: &PeerStatus| {
            peer.is_replica && peer.silent.is_none_or(|silent| silent >= PROMOTED_IF_SILENT)
        };
        if !force && status.role == Role::Leader && status.peers.iter().any(is_silent) {
            let reason = "a replica does not respond, and may have been promoted: both sites would then \
                          serve clients. If it was not, resume with --force";
            return Err(Refusal::Conflict(reason.to_owned()));
        }
        membership.member().set_drain(Drain::Off).await?;
        tracing::warn!(address = %peer.address, "an operator has resumed the cluster: clients can connect again");
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn promote(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
    Json(PromoteReplica { confirm, force, trust_clock }): Json<PromoteReplica>,
) -> Result<Json<ReplicaPromotion>, Refusal> {
    if !confirm {
        let reason = r#"confirm that the old site is off or drained: {"confirm": true}"#;
        return Err(Refusal::Conflict(reason.to_owned()));
    }
    let (forming, status) = (&operations.forming, operations.membership()?.status());
    let replica = forming.identity().ok_or(Refusal::NoMember)?;
    if operations.membership()?.is_damaged() {
        let reason = "this node's data is damaged: wait until it is repaired. If the primary is \
                      lost, stop the node and run `isthmus storage salvage`";
        return Err(Refusal::Conflict(reason.to_owned()));
    }
    let drained = check_promotion(forming, &status, force).await.map_err(Refusal::Conflict)?;
    if !force && !trust_clock {
        operations.check_clock().await?;
    }
    // A drill must never stop the primary, even if the link is down at this moment.
    let fences = !force;
    let cluster = forming
        .promote(replica, fences, peer.address)
        .map_err(|error| Refusal::Conflict(error.to_string()))?;
    tracing::warn!(
        address = %peer.address, old_cluster = %replica.cluster, %cluster, ?drained, force,
        "an operator is promoting this replica"
    );
    Ok(Json(ReplicaPromotion { cluster: cluster.to_string(), drained, fences }))
}

async fn recover(
    State(operations): State<Arc<Operations>>,
    Extension(peer): Extension<Peer>,
    Json(RecoverCluster { confirm, trust_clock }): Json<RecoverCluster>,
) -> Result<Json<ClusterRecovery>, Refusal> {
    let (forming, member) = (&operations.forming, operations.membership()?.member());
    let old = forming.identity().ok_or(Refusal::NoMember)?;
    let warning = check_recovery(forming, member).await?;
    if !trust_clock {
        operations.check_clock().await?;
    }
    if !confirm {
        return Err(Refusal::Conflict(format!(
            "a recovery cannot be undone. If the other nodes are permanently lost, confirm it with \
             --yes (in the API, \"confirm\": true)\n{warning}"
        )));
    }
    let cluster = forming
        .promote(old, true, peer.address)
        .map_err(|error| Refusal::Conflict(error.to_string()))?;
    tracing::warn!(
        address = %peer.address, old_cluster = %old.cluster, %cluster,
        "an operator is recovering the cluster from this node"
    );
    Ok(Json(ClusterRecovery { cluster: cluster.to_string(), warning }))
}

#[cfg(test)]
mod tests {
    use super::is_same;

    #[test]
    fn tokens_are_compared() {
        assert!(is_same(b"secret", b"secret"));
        assert!(!is_same(b"secret", b"secres") && !is_same(b"secret", b"secre"));
    }
}
