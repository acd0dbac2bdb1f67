//! Authentication and authorization by an HTTP service, in the protocol of RabbitMQ's
//! `rabbitmq_auth_backend_http`.
//!
//! Each question is a request with form parameters to one of four URLs. The service responds with
//! `allow` or `deny`; after a login, `allow` may be followed by the user's tags.

mod config;
mod service;

pub use config::{Config, ConfigError, Method};
pub use service::{Endpoint, Service, Unavailable, Verdict};
