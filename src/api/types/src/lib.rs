//! The request and response types of the management API, with one module per resource.
//!
//! The services, the HTTP handlers and the CLI share them. The OpenAPI document and the console's
//! types are generated from them (`make generate`), so type names must be unique in this crate.
//!
//! A response field that is added after a release needs `#[serde(default)]` or an `Option`: during
//! an upgrade, the CLI and the other nodes also read responses of the previous release.

#![allow(missing_docs, reason = "a field is documented only where its name does not explain it")]

pub mod alerts;
pub mod audit_log;
pub mod aws;
pub mod backup;
pub mod blocks;
pub mod bridges;
pub mod clock;
pub mod cluster;
pub mod common;
pub mod connections;
pub mod definitions;
pub mod diagnostics;
pub mod drift;
pub mod encryption;
pub mod exchanges;
pub mod federation;
pub mod firehose;
pub mod flow;
pub mod frameworks;
pub mod health;
pub mod iam;
pub mod jobs;
pub mod json_size;
pub mod kinesis;
pub mod lenient;
pub mod login;
pub mod losses;
pub mod message_search;
pub mod messages;
pub mod migrations;
pub mod mobile;
pub mod mqtt_import;
pub mod nodes;
pub mod overview;
pub mod policies;
pub mod previews;
pub mod pruning;
pub mod queries;
pub mod queues;
pub mod rehearsals;
pub mod routing;
pub mod search;
pub mod sessions;
pub mod sns;
pub mod sqs;
pub mod stats;
pub mod streams;
pub mod traces;
pub mod trash;
pub mod units;
pub mod users;
pub mod vhosts;

/// The name of a field, for sorting and filtering. It stops compiling when the field is renamed.
#[macro_export]
macro_rules! field {
    ($type:ty, $field:ident) => {{
        let _ = ::core::mem::offset_of!($type, $field);
        stringify!($field)
    }};
}
