//! Encryption at rest. Every node has its own keys and files, so the node that handles a request
//! asks all of them.

pub(crate) mod findings;
mod local;
mod metrics;
mod status;

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
pub use isthmus_api::encryption::KeyProblems;
use isthmus_api::encryption::{
    EncryptionReport, EncryptionRotation, EncryptionState, NodeEncryption, NodeEncryptionStatus,
    NodeKeyRotation, RotateEncryptionKey,
};
use serde::{Deserialize, Serialize};

pub(crate) use self::local::Local;
use crate::api::body::Body;
use crate::api::routes::{Route, table};
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::audit_log::Action;
use crate::resources::cluster::nodes::{NodeName, select};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/encryption" monitoring get "Encryption at rest: each node's state, data keys and progress";
    get    "/api/encryption/check" monitoring check "Test the master key of every node, and return the encryption status";
    post   "/api/encryption/rotate-data-key" administrator rotate_data_key "Create a new data key on all nodes or one, and re-encrypt existing files";
    post   "/api/encryption/rotate-master-key" administrator rotate_master_key "Re-encrypt the data keys of all nodes or one with the current master key";
};

/// What a node is asked to do. It is sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionOperation {
    /// Report its keys and files.
    Status,
    /// Test its master key, then report as for `Status`.
    Check,
    /// Create a new data key.
    RotateDataKey,
    /// Wrap its data keys with the current master key.
    RotateMasterKey,
}

/// Why a node did not do it. It is sent between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum EncryptionFailure {
    /// The node is plain, or the master key is wrong or disabled.
    #[error("{0}")]
    Refused(String),
    /// The node or the key service does not respond.
    #[error("{0}")]
    Unavailable(String),
    /// The node's disk failed.
    #[error("{0}")]
    Failed(String),
}

impl EncryptionFailure {
    /// The status and `error` of the response.
    fn http(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Refused(_) => (StatusCode::PRECONDITION_FAILED, "precondition_failed"),
            Self::Unavailable(_) => (StatusCode::BAD_GATEWAY, "bad_gateway"),
            Self::Failed(_) => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        }
    }
}

/// The response to an operation. It is sent between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum EncryptionResponse {
    /// The node's keys and files.
    Status(Box<NodeEncryptionStatus>),
    /// The name of the key that is in use after a rotation.
    Key(String),
}

/// The result of an operation on one node.
pub type EncryptionResult = Result<EncryptionResponse, EncryptionFailure>;

async fn run_on(api: &Api, node: &NodeName, operation: EncryptionOperation) -> EncryptionResult {
    match (node.remote, api.others.get()) {
        (None, _) => api.encryption_operation(operation).await,
        (Some(member), Some(others)) => others.encryption(member, operation).await,
        (Some(_), None) => Err(EncryptionFailure::Unavailable(ApiError::Unavailable.to_string())),
    }
}

async fn get(State(api): ApiState) -> Result<Json<EncryptionReport>, ApiError> {
    report(&api, EncryptionOperation::Status).await
}

async fn check(State(api): ApiState) -> Result<Json<EncryptionReport>, ApiError> {
    let report = report(&api, EncryptionOperation::Check).await;
    api.findings.reset().await;
    report
}

async fn report(
    api: &Api,
    operation: EncryptionOperation,
) -> Result<Json<EncryptionReport>, ApiError> {
    let nodes = api.all_node_names()?;
    let results = join_all(nodes.iter().map(|node| run_on(api, node, operation)));
    let show = |(node, result): (&NodeName, EncryptionResult)| {
        let bare = |state, error| NodeEncryptionStatus { state, error, details: None };
        let status = match result {
            Ok(EncryptionResponse::Status(status)) => *status,
            Ok(_) => bare(EncryptionState::Unreachable, Some("malformed response".to_owned())),
            Err(error) => bare(EncryptionState::Unreachable, Some(error.to_string())),
        };
        NodeEncryption { name: node.name.clone(), node: node.number, status }
    };
    let shown = nodes.iter().zip(results.await).map(show).collect();
    Ok(Json(EncryptionReport { nodes: shown }))
}

async fn rotate_data_key(
    State(api): ApiState,
    body: Body<RotateEncryptionKey>,
) -> Result<(StatusCode, Json<EncryptionRotation>), ApiError> {
    rotate(api, body.0?, EncryptionOperation::RotateDataKey, "data_key").await
}

async fn rotate_master_key(
    State(api): ApiState,
    body: Body<RotateEncryptionKey>,
) -> Result<(StatusCode, Json<EncryptionRotation>), ApiError> {
    rotate(api, body.0?, EncryptionOperation::RotateMasterKey, "master_key").await
}

/// `kind` names the key in the audit log.
async fn rotate(
    api: Arc<Api>,
    rotation: RotateEncryptionKey,
    operation: EncryptionOperation,
    kind: &'static str,
) -> Result<(StatusCode, Json<EncryptionRotation>), ApiError> {
    let nodes = select(&rotation.node, api.all_node_names()?)?;
    let names = Vec::from_iter(nodes.iter().map(|node| node.name.as_str())).join(", ");
    api.audit_intent(kind, "", &names).await?;
    // In its own task, so that the audit log is complete even if the client disconnects.
    let rotating = request::spawn(async move {
        let results = join_all(nodes.iter().map(|node| run_on(&api, node, operation))).await;
        let results: Vec<_> = nodes.into_iter().zip(results).collect();
        for (node, _) in results.iter().filter(|(_, result)| result.is_ok()) {
            api.audit(Action::Changed, kind, "", &node.name);
        }
        api.findings.reset().await;
        results
    });
    let (status, body) = outcome(&rotating.await.map_err(|_| ApiError::Unavailable)?, operation);
    Ok((status, Json(body)))
}

/// The response to a rotation. It is an error if any node failed, and always lists every node.
fn outcome(
    results: &[(NodeName, EncryptionResult)],
    operation: EncryptionOperation,
) -> (StatusCode, EncryptionRotation) {
    let show = |(node, result): &(NodeName, EncryptionResult)| {
        let key = || match result {
            Ok(EncryptionResponse::Key(key)) => Some(key.clone()),
            _ => None,
        };
        NodeKeyRotation {
            name: node.name.clone(),
            node: node.number,
            rotated: result.is_ok(),
            data_key: (operation == EncryptionOperation::RotateDataKey).then(key),
            master_key: (operation == EncryptionOperation::RotateMasterKey).then(key),
            error: result.as_ref().err().map(ToString::to_string),
        }
    };
    let body =
        EncryptionRotation { nodes: results.iter().map(show).collect(), error: None, reason: None };
    let failures: Vec<_> =
        results.iter().filter_map(|(node, result)| Some((node, result.as_ref().err()?))).collect();
    let Some((_, first)) = failures.first() else { return (StatusCode::OK, body) };
    let (status, error) = first.http();
    let reason = if results.len() == 1 {
        first.to_string()
    } else {
        let each: Vec<_> = failures.iter().map(|(at, why)| format!("{}: {why}", at.name)).collect();
        let (rotated, all) = (results.len() - failures.len(), results.len());
        format!("rotated on {rotated} of {all} nodes; {}", each.join("; "))
    };
    (status, EncryptionRotation { error: Some(error.to_owned()), reason: Some(reason), ..body })
}
