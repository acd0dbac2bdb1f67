//! Health, metrics and the management API.
//!
//! [`router`] serves `/health/live`, `/health/ready` and `/metrics`, which need no login and show
//! only totals, and the management API ([`Api`]), which needs one. [`serve_connection`] runs it on
//! an accepted socket, with limits on time and size.

#![cfg_attr(test, allow(clippy::disallowed_methods))] // tests need no supervision

mod api;
mod console;
pub mod decoding;
mod erased;
mod health;
mod http;
mod internal;
pub mod jolokia_syntax;
mod metrics;
mod mirror;
mod names;
mod origin;
mod pace;
mod process;
mod prometheus;
mod resources;
mod traffic;

pub use api::caller::LocalRequest;
pub use api::{Api, ApiError, openapi};
pub use axum::Router;
pub use console::Console;
pub use health::{Outage, Status};
pub use http::{Admin, HEAD_TIMEOUT, REQUEST_BODY_BYTES_MAX, router, serve_connection};
pub use isthmus_api::health::NodeRole as Role;
pub use metrics::{
    Alarms, CloudWatchExport, Cluster, Count, Expiry, Histogram, Metrics, ReplicaState, Snapshot,
    Traces,
};
pub use mirror::{BridgeEnd, BridgeSource};
pub use prometheus::{PrometheusOptions, prometheus_router};
pub use resources::audit_log::{AUDIT_LOG_TARGETS, AuditRetention};
pub use resources::backups::BackupS3;
pub use resources::bridges::cutover::Migration;
pub use resources::bridges::{BridgeAction, Bridges};
pub use resources::cluster::nodes::OtherNodes;
pub use resources::cluster::report_findings::open_files_needed;
pub use resources::definitions::file::{DefinitionsFile, FileOptions, FileOutcome, FileRole};
pub use resources::definitions::open_items::OpenItems;
pub use resources::diagnostics::bundle::with_support_bundle;
pub use resources::diagnostics::log_level::{LogFilter, LogLevelOperation, LogLevelResult};
pub use resources::encryption::findings::{EncryptionRequest, EncryptionRequests, RequestedFor};
pub use resources::encryption::{
    EncryptionFailure, EncryptionOperation, EncryptionResult, KeyProblems,
};
pub use resources::federation::{Federation, Mesh};
pub use resources::mqtt::MqttMapping;
pub use resources::queries::workers::local_worker_router;
pub use resources::trash::TrashLimits;
pub use traffic::ProtocolTraffic;
