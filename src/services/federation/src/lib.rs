//! Federation: links that pull messages from other brokers over AMQP 0-9-1, as RabbitMQ's do (ADR 32).
//!
//! `rules` says which queues and exchanges have which `upstream`s, by policies and by `[mesh]`. While
//! this node leads, the `supervisor` keeps one `link` for each such pair. Links to the same upstream
//! share the connections in `amqp`, with one channel each.

mod amqp;
mod link;
mod mesh;
mod rules;
mod scope;
mod service;
mod status;
mod supervisor;
mod upstream;

pub use isthmus_api::federation::{FederationLink, LinkState};
#[doc(hidden)]
pub use link::fuzzing;
pub use mesh::MeshConfig;
pub use service::{Federation, Options};
pub use upstream::{UPSTREAM, UPSTREAM_SET};
