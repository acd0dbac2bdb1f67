//! Transferring leadership to another node.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use isthmus_broker::cluster::peer::MemberId;
use isthmus_broker::{HandOverError, Membership};

use super::nodes::select;
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::audit_log::Action;

/// How long handing over leadership may take.
const HAND_OVER: Duration = Duration::from_secs(5);

impl Api {
    /// Makes `to` the leader, or else the healthy member with the least lag.
    ///
    /// # Errors
    /// As [`Membership::hand_over`].
    pub async fn transfer_leadership(
        &self,
        membership: &Membership,
        to: Option<MemberId>,
    ) -> Result<MemberId, HandOverError> {
        self.flush_audit_log().await;
        membership.hand_over(to, HAND_OVER).await
    }
}

pub(super) async fn transfer(
    State(api): ApiState,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    // In its own task: a client that disconnects must not end the term for nothing.
    let transferring = request::spawn(async move {
        let alone = || ApiError::Invalid("this broker is not in a cluster".to_owned());
        let membership = api.broker()?.membership().ok_or_else(alone)?;
        // A node that lost its data is listed twice, and its new member has the higher ID.
        let members = select(&name.into(), api.all_node_names()?)?.into_iter();
        let node = members.max_by_key(|node| node.remote).ok_or(ApiError::NotFound)?;
        // The outcome is known only after this node's term, when it can no longer be stored.
        api.audit(Action::Requested, "leadership_transfer", "", &node.name);
        let to = node.remote.map_or_else(|| membership.status().id, MemberId);
        match api.transfer_leadership(membership, Some(to)).await {
            Ok(_) => Ok(StatusCode::NO_CONTENT),
            Err(HandOverError::NotLeader) => Err(ApiError::Unavailable),
            Err(error) => Err(ApiError::Precondition(error.to_string())),
        }
    });
    transferring.await.map_err(|_| ApiError::Unavailable)?
}
