//! Bridges: they move messages between this broker, other brokers, SQS, SNS and Kinesis.
//!
//! [`Bridges`] keeps one `worker` for each `definition` while this node leads. A worker's `pump` takes
//! messages from a source, sorts them into `lanes`, and sends them to a destination in batches. It
//! settles a message at the source only after the destination has accepted that message.
//!
//! Each kind of end implements [`Source`] and [`Destination`]. Built in are `local` (this broker),
//! `amqp091`, `amqp10`, `mqtt`, `openwire`, `aws` and `http`. Sources with shards share `sharded`.
//! `migration` defines and watches the bridges that move queues from another broker.
//!
//! Another crate adds a kind by implementing [`EndKind`] and registering it in [`Config::kinds`].
//! Definitions then name it as `src-protocol` or `dest-protocol`, and its bridges get what all have:
//! retries, dead letters, filters, status and failover. `tests/main.rs` has an example.

mod amqp091;
mod amqp10;
mod aws;
mod backoff;
mod config;
mod context;
mod definition;
mod discard;
mod end;
mod existence;
mod expiry;
mod extension;
#[doc(hidden)]
pub mod fuzzing;
mod http;
mod index;
mod lanes;
mod link;
mod local;
mod manage;
mod message;
mod meter;
mod migration;
mod mqtt;
mod open;
mod openwire;
mod outline;
mod pump;
mod rabbitmq;
mod recent;
pub mod remote;
mod sample;
mod secrets;
mod sharded;
#[cfg(test)]
mod simulation;
mod status;
mod stored;
mod stream;
mod supervisor;
mod transform;
mod uplink;
mod wire;
mod worker;

pub use config::{AwsGrant, Config, Configured};
pub use definition::{EndKinds, Keys};
pub use discard::Discard;
pub use end::{Cause, Destination, Failure, LeaseTerms, Received, Source, Verdict, Window, Work};
pub use extension::{DestinationFactory, EndContext, EndKind, SourceFactory};
pub use manage::Action;
pub use message::{Id, Message, Receipt};
pub use meter::State;
pub use migration::import::{FindOwner, MqttRules};
pub use migration::old_broker;
pub use outline::End;
pub use secrets::Secrets;
pub use supervisor::{Bridges, Users};
