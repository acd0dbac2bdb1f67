//! Bridges: they move messages between this broker, other brokers, SQS and SNS.
//!
//! [`Bridges`] keeps one `worker` for each `definition` while this node leads. A worker's `pump` takes
//! messages from a source, sorts them into `lanes`, and sends them to a destination in batches. It
//! settles a message at the source only after the destination has accepted that message.
//!
//! Each protocol implements the two traits in `end`: `local` (this broker), `amqp091`, `amqp10`,
//! `mqtt`, `aws`.

mod amqp091;
mod amqp10;
mod aws;
mod backoff;
mod config;
mod context;
mod definition;
mod end;
mod expiry;
#[doc(hidden)]
pub mod fuzzing;
mod lanes;
mod local;
mod manage;
mod message;
mod meter;
mod mqtt;
mod pump;
mod random;
mod status;
mod stored;
mod stream;
mod supervisor;
mod transform;
mod wire;
mod worker;

pub use config::{AwsGrant, Config, Configured, Secret};
pub use manage::Action;
pub use supervisor::{Bridges, Users};
