//! Amazon SQS in front of the broker's queues, SNS in front of its topics, and Kinesis and Firehose
//! in front of its streams.
//!
//! An [`Endpoint`] speaks HTTP with AWS's SDKs. The crate has three layers, and each uses only those
//! below it:
//!
//! 1. The `handler` authenticates a request and looks up its operation in the table of `services`.
//!    In `test_mode` it also serves requests without verifying them.
//!    The server calls the `endpoint`, and the management API calls `management`.
//! 2. `sts`, `sqs`, `sns`, `firehose` and `kinesis` execute operations as clients within the process,
//!    with the user's permissions. SQS uses SNS to show notifications, SNS delivers to Firehose, and
//!    Firehose reads from Kinesis.
//! 3. `common` has HTTP, signatures, encodings, access checks, and the stored messages and queues.

#![cfg_attr(test, allow(clippy::disallowed_methods))] // tests need no supervision

mod common;
mod definitions;
mod encryption_requests;
mod endpoint;
mod firehose;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
mod kinesis;
mod management;
mod services;
mod sns;
mod sqs;
mod sts;
mod test_mode;

pub use common::address::is_account;
pub use common::connection::ANY_KEY;
pub use common::convert::{AwsEncoding, KinesisEncoding};
pub use common::error::{ImportErrors, Previews};
pub use common::keys::{AccessKey, AccessKeys, HandleKeys};
pub use common::shared::{KinesisOptions, Options, TestMode};
pub use common::stats::Stats;
pub use encryption_requests::EncryptionRequests;
pub use endpoint::Endpoint;
pub use firehose::FirehoseOptions;
pub use firehose::definitions::{FirehoseErrors, FirehoseSections, preview_firehose_definitions};
pub use isthmus_firehose as sinks;
pub use isthmus_iam::{Deployment, Organization, VpcEndpoint};
pub use isthmus_notify as notify;
pub use kinesis::definitions::preview_kinesis_definitions;
pub use sns::mobile::{
    Grant, MobileErrors, MobileOptions, MobileSections, preview_mobile_definitions,
};
pub use sns::{SnsOptions, compile_filter_policy, preview_definitions};
pub use sqs::definitions::preview_queue_definition;
pub use test_mode::health::ScriptState;
