//! Amazon SQS in front of the broker's queues, SNS in front of its topics, and Kinesis and Firehose
//! in front of its streams.
//!
//! An [`Endpoint`] speaks HTTP with AWS' SDKs. A request passes these steps:
//!
//! 1. `http` or `http2` reads it, and passes it to the `handler` in the types of `transport`.
//! 2. `signature` verifies it, and `connection` knows whose it is.
//! 3. `service` decodes its parameters (`protocol`, `value`), and looks the operation up in the
//!    table of services.
//! 4. `sqs`, `sns`, `sts`, `kinesis` or `firehose` executes it as a client within the process, which
//!    has the user's permissions. `access` applies IAM policies first.
//! 5. `answer` writes JSON, CBOR or XML, and `events` an event stream.
//!
//! Large requests and responses share a `budget` of memory. All services follow the same rules for
//! their `encryption` attributes.
//!
//! SQS and SNS store a `message` in the same way: `head` is the format, and `convert` shows it to
//! other protocols.

mod access;
mod address;
mod answer;
mod attributes;
mod batch;
mod blob;
mod body_md5;
mod budget;
mod call;
mod cbor;
mod connection;
mod convert;
mod encryption;
mod endpoint;
mod error;
mod events;
mod firehose;
mod form;
#[doc(hidden)]
pub mod fuzzing;
mod handler;
mod head;
mod http;
mod http2;
mod keys;
mod kinesis;
mod managed;
mod management;
mod message;
mod policy;
mod protocol;
mod service;
mod session;
mod signature;
mod sns;
mod sqs;
mod stats;
mod sts;
mod throttle;
mod transport;
mod value;

pub use address::is_account;
pub use convert::{AwsEncoding, KinesisEncoding};
pub use encryption::EncryptionRequests;
pub use endpoint::{Endpoint, Options};
pub use firehose::FirehoseOptions;
pub use firehose::definitions::{FirehoseErrors, FirehoseSections, preview_firehose_definitions};
pub use isthmus_firehose as sinks;
pub use isthmus_iam::{Deployment, Organization, VpcEndpoint};
pub use isthmus_notify as notify;
pub use keys::{AccessKey, AccessKeys, HandleKeys};
pub use kinesis::KinesisOptions;
pub use kinesis::definitions::preview_kinesis_definitions;
pub use sns::mobile::{
    Grant, MobileErrors, MobileOptions, MobileSections, preview_mobile_definitions,
};
pub use sns::{ImportErrors, SnsOptions, compile_filter_policy, preview_definitions};
pub use stats::Stats;
