//! The log level at run time. Nodes are asked directly, so it also works without a majority.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use futures_util::future::join_all;
use isthmus_api::diagnostics::{LogLevelStatus, NodeLogLevel, SetLogLevel};
use isthmus_api::units::TimeSpan;
use serde::{Deserialize, Serialize};

use crate::api::body::{Body, NoBody};
use crate::api::{Api, ApiError, ApiState, request};
use crate::resources::audit_log::Action;
use crate::resources::cluster::nodes::{NodeName, select};

/// What a node is asked to do. It is sent between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevelOperation {
    /// Report its level.
    Status,
    /// Change it.
    Set(SetLogLevel),
    /// Restore the configured level.
    Reset,
}

/// A node's level after an operation, or why that failed.
pub type LogLevelResult = Result<LogLevelStatus, String>;

/// The log filter of this process.
pub trait LogFilter: Send + Sync + 'static {
    /// Validates a level.
    ///
    /// # Errors
    /// How to write it.
    fn check(&self, level: &str) -> Result<(), String>;

    /// Carries out an operation.
    ///
    /// # Errors
    /// If the level is invalid.
    fn apply(&self, operation: &LogLevelOperation) -> LogLevelResult;
}

impl Api {
    /// Connects the log filter. Only the first call has an effect.
    pub fn set_log_filter(&self, filter: Box<dyn LogFilter>) {
        self.log_filter.set(filter).ok();
    }
}

/// Unknown names are refused: a misspelt one would select all nodes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Selection {
    /// A name or a number.
    node: Option<String>,
}

/// A leader that cannot commit is a reason to change the level, so that does not wait for long.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

type Levels = Result<Json<Vec<NodeLogLevel>>, ApiError>;

async fn run_on(api: &Api, node: &NodeName, operation: &LogLevelOperation) -> NodeLogLevel {
    let result = match (node.remote, api.log_filter.get(), api.others.get()) {
        (None, Some(filter), _) => filter.apply(operation),
        (Some(member), _, Some(others)) => others.log_level(member, operation.clone()).await,
        _ => Err(ApiError::Unavailable.to_string()),
    };
    NodeLogLevel { name: node.name.clone(), error: result.clone().err(), log: result.ok() }
}

async fn run(api: &Api, selection: Selection, operation: &LogLevelOperation) -> Levels {
    let nodes = select(&selection.node.into(), api.all_node_names()?)?;
    Ok(Json(join_all(nodes.iter().map(|node| run_on(api, node, operation))).await))
}

pub(super) async fn get(State(api): ApiState, Query(selection): Query<Selection>) -> Levels {
    run(&api, selection, &LogLevelOperation::Status).await
}

pub(super) async fn put(
    State(api): ApiState,
    Query(selection): Query<Selection>,
    body: Body<SetLogLevel>,
) -> Levels {
    let (wanted, filter) = (body.0?, api.log_filter.get().ok_or(ApiError::Unavailable)?);
    filter.check(&wanted.level).map_err(ApiError::Invalid)?;
    if wanted.duration_seconds == Some(0) {
        return Err(ApiError::Invalid("duration_seconds must be at least 1".to_owned()));
    }
    change(api, selection, LogLevelOperation::Set(wanted)).await
}

pub(super) async fn reset(
    State(api): ApiState,
    Query(selection): Query<Selection>,
    _: NoBody,
) -> Levels {
    change(api, selection, LogLevelOperation::Reset).await
}

async fn change(api: Arc<Api>, selection: Selection, operation: LogLevelOperation) -> Levels {
    // In its own task, so that the audit log is complete even if the client disconnects.
    let changing = request::spawn(async move {
        let intent =
            api.audit_intent("log_level", "", selection.node.as_deref().unwrap_or("all nodes"));
        tokio::time::timeout(AUDIT_TIMEOUT, intent).await.ok();
        let Json(nodes) = run(&api, selection, &operation).await?;
        let duration = match operation {
            LogLevelOperation::Set(SetLogLevel { duration_seconds: Some(seconds), .. }) => {
                format!(" for {}", TimeSpan::secs(seconds.into()))
            }
            _ => String::new(),
        };
        let mut failures = Vec::new();
        for NodeLogLevel { name, log, error } in &nodes {
            if let Some(LogLevelStatus { level, .. }) = log {
                api.audit(Action::Changed, "log_level", "", &format!("{name}: {level}{duration}"));
            }
            failures.extend(error.iter().map(|error| format!("{name}: {error}")));
        }
        if failures.is_empty() {
            return Ok(Json(nodes));
        }
        let (changed, all) = (nodes.len() - failures.len(), nodes.len());
        let failures = failures.join("; ");
        Err(ApiError::Upstream(format!("changed on {changed} of {all} nodes; {failures}")))
    });
    changing.await.map_err(|_| ApiError::Unavailable)?
}
